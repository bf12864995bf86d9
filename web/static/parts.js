// SPDX-License-Identifier: AGPL-3.0-or-later
// Small templates that several places have. Pure, as all that follow: a state goes in, a template comes out.

import {html, nothing} from './vendor/lit-html.js';
import {choosing, link} from './address.js';
import {COMMAND, parted, spoken} from './words.js';

const SIGNS = {critical: '✕', major: '▲', minor: '●', good: '✓'};
const STEPS = {finished: '✓', aborted: '✕', waiting: '○'};

/** What `make` gives for a value that is there. */
export const when = (value, make) => (value ? make(value) : nothing);

/** The names whose value is true, for the attribute `class`. */
export const classes = all => Object.keys(all).filter(name => all[name]).join(' ');

export const soft = text => when(text, () => html`<p class="soft">${text}</p>`);
export const banner = text => html`<p class="banner">${text}</p>`;
export const leading = (address, label) => html`<a class="button" href=${address}>${label}</a>`;
export const named = (at, pick) => html`<a href=${choosing(at, pick)}>${parted(pick)[1]}</a>`;

/** By its shape first, for whoever sees no colour. */
export const sign = severity => when(severity, () =>
  html`<span class="sign ${severity}" role="img" aria-label=${severity}>${SIGNS[severity]}</span>`);

/** A name that loses its beginning where it is too long: the end tells things apart. */
export const marked = (severity, name) => html`${sign(severity)}<span class="tail"><bdi>${name}</bdi></span>`;

/** A sentence with its commands set apart; each reaches to the end of its clause. */
export const prose = text =>
  spoken(text).split(COMMAND).map((part, place) => (part && place % 3 ? html`<code>${part}</code>` : part));

export const failure = ({message, faults = []}) => html`
  <div class="failure" role="alert">${sign('critical')} ${prose(message)}
    <ul>${faults.map(one => html`<li>${prose(one.message)}</li>`)}</ul>
  </div>`;

/** An answer that was asked for: `show` makes the template of its value. */
export function answered(answer, show) {
  if (answer?.error) return failure(answer.error);
  return answer?.value ? show(answer.value) : soft('Asking …');
}

/** Pairs of a name and a value; those without a value are left out. */
export const facts = pairs => html`
  <dl>${Object.entries(pairs).map(([name, value]) => when(value, () => html`<dt>${name}</dt><dd>${value}</dd>`))}</dl>`;

export const table = (label, headings, rows) => when(rows.length, () => html`
  <div class="scroll" tabindex="0" role="group" aria-label=${label}><table>
    <thead><tr>${headings.map(one => html`<th scope="col">${one}</th>`)}</tr></thead>
    <tbody>${rows.map(row => html`<tr>${row.map(one => html`<td>${one}</td>`)}</tr>`)}</tbody>
  </table></div>`);

/** The options of a list; `label` words a value. */
export const options = (values, chosen, label) =>
  values.map(value => html`<option value=${value} .selected=${value === chosen}>${label(value)}</option>`);

/** Why no button that changes something may be pressed; empty if they may. */
export const barred = ({me, lost}) => (lost ? 'the page is not live' : me.readOnly ? 'this session is read-only' : '');

/** A button that leads to a plan. */
export const planning = (state, label, click) =>
  html`<button type="button" ?disabled=${barred(state)} title=${barred(state)} @click=${click}>${label}</button>`;

/** Only who may see all may read transactions. */
export const transaction = ({at, me}, tx, label = tx) =>
  (tx && me.all ? html`<a href=${link(at, 'events', {...(at.place === 'events' && at), tx})}>${label}</a>` : label);

export function steps(state, call) {
  const stands = ({state: word, waitsFor, note}) =>
    [word, waitsFor.length && `waits for ${waitsFor.join(', ')}`, note].filter(Boolean).join('; ');
  return html`
    <ol class="steps">${call.steps.map(one => html`
      <li><span aria-hidden="true">${STEPS[one.state] ?? '▸'}</span>
        <span>${transaction(state, one.tx, one.title)} <span class="soft">${stands(one)}</span></span></li>`)}
    </ol>
    ${soft(call.of > call.steps.length && `and ${call.of - call.steps.length} more steps`)}`;
}
