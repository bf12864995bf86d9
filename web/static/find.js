// SPDX-License-Identifier: AGPL-3.0-or-later
// The field that finds anything by its name or address (WAI-ARIA Authoring Practices, combobox).

import {html, nothing} from './vendor/lit-html.js';
import {choosing} from './address.js';
import {found} from './layout.js';
import {soft} from './parts.js';

const SHOWN = 10;

export function find({at, view, find: typed}, act) {
  const all = typed && view ? found(view, typed.text) : [], shown = all.slice(0, SHOWN);
  const marked = Math.min(typed?.marked ?? 0, shown.length - 1), open = Boolean(typed?.text.trim());
  const choose = one => {
    act.update({find: null});
    act.go(choosing(at, one.pick), `[data-key="${CSS.escape(one.pick)}"]`);
  };
  const pressed = event => {
    const step = {ArrowDown: 1, ArrowUp: shown.length - 1}[event.key];
    if (!shown.length || (step === undefined && event.key !== 'Enter')) return;
    event.preventDefault();
    if (event.key === 'Enter') choose(shown[marked]);
    else act.update({find: {...typed, marked: (marked + step) % shown.length}});
  };
  return html`
    <div class="find">
      <input id="find" role="combobox" aria-label="Find" aria-controls="found" aria-expanded=${open} autocomplete="off"
        aria-activedescendant=${shown.length ? `found-${marked}` : nothing} .value=${typed?.text ?? ''}
        placeholder="Find a name or address  ( / )" @keydown=${pressed} @blur=${() => act.update({find: null})}
        spellcheck="false" @input=${({target}) => act.update({find: {text: target.value}})}>
      <div class="found" ?hidden=${!open} @mousedown=${event => event.preventDefault()}>
        <ul id="found" role="listbox" aria-label="Found">${shown.map((one, place) => html`
          <li id="found-${place}" role="option" aria-selected=${place === marked} @click=${() => choose(one)}>
            <b>${one.name}</b> <span class="soft">${one.kind} ${one.about}</span></li>`)}
        </ul>
        ${soft(all.length > SHOWN && `and ${all.length - SHOWN} more; type on`)}
        ${soft(!all.length && 'Nothing has this name or address.')}
      </div>
    </div>`;
}
