// SPDX-License-Identifier: AGPL-3.0-or-later
// What every place has around it: the head, whether the picture is live, and the way in.

import {html, nothing} from './vendor/lit-html.js';
import {PLACES, link} from './address.js';
import {change} from './change.js';
import {events} from './events.js';
import {find} from './find.js';
import {KEYS} from './keys.js';
import {now} from './now.js';
import {classes, options, prose, sign, soft, when} from './parts.js';
import {path} from './path.js';
import {clock} from './words.js';

export function page(state, act) {
  const {at, me, view, lost, signedOut, notice, help} = state, within = me && (view || !signedOut);
  const place = {now, events, change, path}[at.place];
  return html`
    <header>
      <h1>Odyssey <span class="soft">${me?.cluster}</span></h1>
      ${when(within, () => html`${places(state)} ${scope(state, act)} ${find(state, act)}`)} ${who(state, act, within)}
    </header>
    <main tabindex="-1">
      ${when(lost && view, () => html`
        <p class="banner" role="alert"><b>NOT LIVE since ${clock(lost.since)}:</b> ${prose(lost.why)}.
          ${signedOut ? '' : 'This is the last picture; the page goes on by itself.'}</p>`)}
      ${when(notice, () => html`
        <p class="banner" role="alert">${sign('critical')} ${prose(notice)}
          <button @click=${() => act.update({notice: null})}>Close</button></p>`)}
      ${when(help, () => keys(act))}
      ${view ? html`<div class=${classes({stale: lost})}>${place(state, act)}</div>` : door(state)}
    </main>`;
}

const places = ({at}) => html`
  <nav aria-label="Places">${Object.entries(PLACES).map(([place, name]) => html`
    <a href=${link(at, place)} aria-current=${place === at.place ? 'page' : nothing}>${name}</a>`)}
  </nav>`;

function scope({at, me}, act) {
  const names = [...new Set([...(me.all ? [''] : []), ...me.platforms, at.platform ?? ''])];
  return html`
    <select aria-label="Platform to look at" @change=${({target}) => act.go(link({platform: target.value}, at.place))}>
      ${options(names, at.platform ?? '', name => name || 'all platforms')}
    </select>`;
}

const who = ({me, view, lost, help}, act, within) => html`
  <div class="who">
    ${when(view, () => html`
      <span class=${classes({live: true, off: lost})}>${lost ? 'not live' : `live ${clock(view.time)}`}</span>`)}
    ${when(within, () => html`
      <span class="subject soft" title="${me.subject}, until ${clock(me.until)}">
        ${me.readOnly ? 'read-only, ' : ''}${me.subject}</span>`)}
    <button class="plain" aria-label="Dark or light" title="Dark or light" @click=${act.theme}>◐</button>
    <button class="plain" aria-label="Keys" title="Keys" @click=${() => act.update({help: !help})}>?</button>
    ${when(within, () => html`<button class="plain" @click=${act.signOut}>Sign out</button>`)}
  </div>`;

const keys = act => html`
  <section aria-labelledby="keys">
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
        ${soft('The link works once, and for a minute. Open it in another tab, and this one goes on by itself.')}
      </section>`;
  }
  return html`
    <section class="door" role="status"><h2>${lost ? 'No picture yet' : 'Looking …'}</h2>
      ${when(lost, () => html`<p>${prose(lost.why)}.</p> ${soft('The page goes on trying.')}`)}
    </section>`;
}
