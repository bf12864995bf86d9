// SPDX-License-Identifier: AGPL-3.0-or-later
// What every place has around it: the head, whether the picture is live, and the way in.

import {html, nothing} from './vendor/lit-html.js';
import {PLACES, link} from './address.js';
import {change} from './change.js';
import {events} from './events.js';
import {find} from './find.js';
import {KEYS} from './keys.js';
import {now} from './now.js';
import {prose, sign} from './parts.js';
import {path} from './path.js';
import {clock} from './words.js';

export function page(state, act) {
  const {view, lost, notice, help} = state;
  return html`
    <header>${head(state, act)}</header>
    <main tabindex="-1">
      ${lost && view ? html`
        <p class="banner" role="alert"><b>NOT LIVE since ${clock(lost.since)}:</b> ${prose(lost.why)}.
          ${state.signedOut ? '' : 'This is the last picture; the page goes on by itself.'}</p>` : nothing}
      ${notice ? html`
        <p class="banner" role="alert">${sign('critical')} ${prose(notice)}
          <button @click=${() => act.update({notice: null})}>Close</button></p>` : nothing}
      ${help ? keys(act) : nothing}
      ${view ? html`<div class="place ${lost ? 'stale' : ''}">${{now, events, change, path}[state.at.place](state, act)}</div>` : door(state)}
    </main>`;
}

function head(state, act) {
  const {at, me, view, lost} = state, within = me && (view || !state.signedOut);
  return html`
    <h1>Odyssey <span class="soft">${me?.cluster}</span></h1>
    ${within ? html`
      <nav aria-label="Places">${Object.entries(PLACES).map(([place, name]) => html`
        <a href=${link(at, place)} aria-current=${place === at.place ? 'page' : nothing}>${name}</a>`)}
      </nav>
      ${scope(state, act)} ${find(state, act)}` : nothing}
    <div class="who">
      ${view ? html`<span class="live ${lost ? 'off' : ''}">${lost ? 'not live' : `live ${clock(view.time)}`}</span>` : nothing}
      ${within ? html`<span class="soft" title="Signed in until ${clock(me.until)}">${me.subject}${me.readOnly ? ', read-only' : ''}</span>` : nothing}
      <button class="plain" aria-label="Dark or light" title="Dark or light" @click=${act.theme}>◐</button>
      <button class="plain" aria-label="Keys" title="Keys" @click=${() => act.update({help: !state.help})}>?</button>
      ${within ? html`<button class="plain" @click=${act.signOut}>Sign out</button>` : nothing}
    </div>`;
}

function scope({at, me}, act) {
  const names = [...new Set([...(me.all ? [''] : []), ...me.platforms, at.platform ?? ''])];
  return html`
    <select aria-label="Platform to look at" @change=${({target}) => act.go(link({platform: target.value}, at.place))}>
      ${names.map(name => html`<option value=${name} .selected=${name === (at.platform ?? '')}>${name || 'all platforms'}</option>`)}
    </select>`;
}

const keys = act => html`
  <section class="keys" aria-labelledby="keys">
    <h2 id="keys">Keys <small>none of them changes anything</small>
      <button class="plain" @click=${() => act.update({help: false})}>Close</button></h2>
    <dl>${KEYS.map(([key, what]) => html`<dt><kbd>${key}</kbd></dt><dd>${what}</dd>`)}</dl>
  </section>`;

function door({signedOut, lost}) {
  if (signedOut) {
    return html`
      <section class="door"><h2>Sign in</h2>
        <p>There is no password. Type this where you use Odyssey, and open the link that it prints:</p>
        <pre>odysseyctl web</pre>
        <p class="soft">The link works once, and for a minute. Open it in another tab, and this one goes on by itself.</p>
      </section>`;
  }
  return html`
    <section class="door" role="status"><h2>${lost ? 'No picture yet' : 'Looking …'}</h2>
      ${lost ? html`<p>${prose(lost.why)}.</p><p class="soft">The page goes on trying.</p>` : nothing}
    </section>`;
}
