// SPDX-License-Identifier: AGPL-3.0-or-later
// Small templates that several places have. Pure, as all that follow: a state goes in, a template comes out.

import {html, nothing} from './vendor/lit-html.js';
import {choosing, link} from './address.js';
import {clock, lasted, parted} from './words.js';

const SIGNS = {critical: '✕', major: '▲', minor: '●'};

/** By its shape first, for whoever sees no colour. */
export const sign = severity =>
  severity ? html`<span class="sign ${severity}" role="img" aria-label=${severity}>${SIGNS[severity]}</span>` : nothing;

export const named = (at, pick) => html`<a href=${choosing(at, pick)}>${parted(pick)[1]}</a>`;

/** A sentence with its commands set apart; each reaches to the end of its clause. */
export const prose = text =>
  text.split(/`([^`]+)`|((?:odysseyctl|systemctl|journalctl|docker restart|df -h)\s.*?)(?=$|[;,)]|\s(?:tells|shows|says|puts|has|prints)\s)/)
    .map((part, at) => (part && at % 3 ? html`<code>${part}</code>` : part));

export const failure = error => html`
  <div class="failure" role="alert">${sign('critical')} ${prose(error.message)}
    ${error.faults?.length ? html`<ul>${error.faults.map(one => html`<li>${one.message}</li>`)}</ul>` : nothing}
  </div>`;

/** An answer that was asked for: `show` makes the template of its value. */
export const answered = (answer, show) =>
  answer?.error ? failure(answer.error) : answer?.value ? show(answer.value) : html`<p class="soft">Asking …</p>`;

/** Pairs of a name and a value; those without a value are left out. */
export const facts = pairs =>
  html`<dl>${Object.entries(pairs).map(([name, value]) => (value ? html`<dt>${name}</dt><dd>${value}</dd>` : nothing))}</dl>`;

export const table = (label, headings, rows) => html`
  <div class="scroll" tabindex="0" role="group" aria-label=${label}><table>
    <thead><tr>${headings.map(one => html`<th scope="col">${one}</th>`)}</tr></thead>
    <tbody>${rows.map(row => html`<tr>${row.map(one => html`<td>${one}</td>`)}</tr>`)}</tbody>
  </table></div>`;

/** Why no button that changes something may be pressed; empty if they may. */
export const barred = ({me, lost}) => (lost ? 'the page is not live' : me.readOnly ? 'this session is read-only' : '');

/** A button that leads to a plan. */
export const planning = (state, label, click) =>
  html`<button type="button" ?disabled=${barred(state)} title=${barred(state)} @click=${click}>${label}</button>`;

/** Only who may see all may read transactions. */
export const transaction = ({at, me}, tx, label = tx) =>
  tx && me.all ? html`<a href=${link(at, 'events', {...(at.place === 'events' && at), tx})}>${label}</a>` : label;

const STEPS = {finished: '✓', aborted: '✕', waiting: '○'};

export const steps = (state, call) => html`
  <ol class="steps">${call.steps.map(one => html`
    <li><span aria-hidden="true">${STEPS[one.state] ?? '▸'}</span>
      <span>${transaction(state, one.tx, one.title)} <span class="soft">${one.state}${
        one.waitsFor.length ? `, waits for ${one.waitsFor.join(', ')}` : ''}${one.note && `: ${one.note}`}</span></span></li>`)}
    ${call.of > call.steps.length ? html`<li class="soft">${call.of - call.steps.length} more steps</li>` : nothing}
  </ol>`;

export const took = (call, view) => `${clock(call.began)}, ${lasted((call.ended ?? view.time) - call.began)}`;
