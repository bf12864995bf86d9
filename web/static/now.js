// SPDX-License-Identifier: AGPL-3.0-or-later
// Now: the two pictures; beside them what is wrong, what is going on, and what happened.

import {html, nothing} from './vendor/lit-html.js';
import {repeat} from './vendor/directives/repeat.js';
import {choosing, link} from './address.js';
import {details, held, rollout} from './details.js';
import {fabric} from './fabric.js';
import * as layout from './layout.js';
import {named, prose, sign, steps, took, transaction} from './parts.js';
import {tiers} from './tiers.js';
import {clock, plural, serving, some} from './words.js';

const HAPPENED = 6, FAULTS = 6, FEW = 3;

export function now(state, act) {
  const marks = layout.marks(state.view.faults), cards = layout.fabric(state.view);
  return html`
    <div class="two">
      <div class="stack">${tiers(state, marks)} ${fabric(state, cards, marks)}</div>
      <div class="stack side">
        ${state.at.pick ? details(state, act, cards) : nothing} ${wrong(state)} ${going(state, act)} ${happened(state)}
      </div>
    </div>`;
}

function wrong({at, view: {faults}}) {
  const fault = one => {
    const pick = layout.pickOfFault(one.subject);
    return html`
      <li>${sign(one.severity)} ${pick ? html`<a href=${choosing(at, pick)}>${one.text}</a>` : one.text}
        <p class="soft">${one.severity}${one.since ? `, since ${clock(one.since)}` : ''}${
          one.affects.length ? `; the cause of ${some(one.affects)}` : ''}</p>
        <p><b>To do:</b> ${prose(one.remedy)}</p></li>`;
  };
  const more = faults?.slice(FAULTS) ?? [];
  const title = !faults ? 'Asking all what is wrong …' : faults.length ? plural(faults.length, 'fault') : 'Nothing is wrong';
  return html`
    <section id="faults" aria-labelledby="wrong">
      <h2 id="wrong" aria-live="polite">${faults?.length === 0 ? html`<span class="sign good" aria-hidden="true">✓</span>` : nothing} ${title}</h2>
      <ul class="list">${faults?.slice(0, FAULTS).map(fault)}</ul>
      ${folded(more.length, `${more.length} more`, more.map(fault))}
    </section>`;
}

/** What needs a look stands open; what is only routine is folded, and counted. */
function going(state, act) {
  const {at, view} = state, failed = view.calls.filter(one => !['running', 'done'].includes(one.state));
  const calls = [...view.calls.filter(one => one.state === 'running'), ...failed.slice(0, FEW)];
  const rolling = view.networks.filter(one => one.rollout.state !== 'done');
  const scaling = view.networks.filter(one => one.automatic || one.waits);
  const quiet = scaling.length > FEW ? scaling.filter(one => !one.hold && !one.limit && !one.waits) : [];
  const ended = view.calls.filter(one => !calls.includes(one)), key = one => one.id;
  const call = one => html`
    <li><details ?open=${one.state === 'running'}>
      <summary><b>${one.service}</b>${one.on && ` ${one.on}`}: ${one.state}
        <span class="soft block">${one.by}, ${took(one, view)}</span></summary>
      ${steps(state, one)} <p class="soft">Call ${one.id}</p></details>
      ${one.reason ? html`<p class="reason">${prose(one.reason)}</p>` : nothing}</li>`;
  const network = one => named(at, `network/${one.network}`);
  const scales = one => html`<li><b>Scaling</b> of ${network(one)}: ${serving(one)} ${held(state, act, one)}</li>`;
  if (!view.calls.length && !rolling.length && !scaling.length) return nothing;
  return html`
    <section id="going" aria-labelledby="going-on"><h2 id="going-on">What is going on</h2>
      <ul class="list">
        ${rolling.map(one => html`<li><b>Rollout</b> of ${network(one)}: ${rollout(state, act, one)}</li>`)}
        ${scaling.filter(one => !quiet.includes(one)).map(scales)} ${repeat(calls, key, call)}
      </ul>
      ${folded(quiet.length, `${plural(quiet.length, 'network')} that scale by themselves`, quiet.map(scales))}
      ${folded(ended.length, `${plural(ended.length, 'call')} of the last 10 minutes`, repeat(ended, key, call))}
    </section>`;
}

const folded = (count, title, items) =>
  (count > 0 ? html`<details><summary>${title}</summary><ul class="list">${items}</ul></details>` : nothing);

const happened = state => html`
  <section id="happened" aria-labelledby="what-happened">
    <h2 id="what-happened">What happened <a class="aside" href=${link(state.at, 'events')}>all events</a></h2>
    <ul class="list timed">${repeat(state.view.events.slice(0, HAPPENED), one => one.index, one => html`
      <li><time class="soft">${clock(one.time)}</time><span>${transaction(state, one.tx, one.text)}</span></li>`)}
    </ul>
    ${state.view.events.length ? nothing : html`<p class="soft">Nothing so far.</p>`}
  </section>`;
