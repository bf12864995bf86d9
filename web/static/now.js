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
import {clock, plural, some} from './words.js';

const HAPPENED = 8, ENDED = 3, FAULTS = 6;
const MEANING = {
  critical: 'A service is lost, or nothing can be changed.',
  major: 'Something is lost that another stands in for.',
  minor: 'Nothing is lost yet.',
};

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
        <p class="soft">${MEANING[one.severity]} ${one.since ? `Since ${clock(one.since)}.` : ''}
          ${one.affects.length ? `It explains ${some(one.affects)}.` : ''}</p>
        <p><b>To do:</b> ${prose(one.remedy)}</p></li>`;
  };
  const title = !faults ? 'Asking all what is wrong …' : faults.length ? plural(faults.length, 'fault') : 'Nothing is wrong';
  return html`
    <section id="faults" aria-labelledby="wrong">
      <h2 id="wrong" aria-live="polite">${faults?.length === 0 ? html`<span class="sign good" aria-hidden="true">✓</span>` : nothing} ${title}</h2>
      <ul class="list">${faults?.slice(0, FAULTS).map(fault)}</ul>
      ${faults?.length > FAULTS ? html`
        <details><summary>${faults.length - FAULTS} more</summary><ul class="list">${faults.slice(FAULTS).map(fault)}</ul></details>` : nothing}
    </section>`;
}

function going(state, act) {
  const {at, view} = state, ended = view.calls.filter(call => call.state !== 'running');
  const calls = [...view.calls.filter(call => call.state === 'running'), ...ended.slice(0, ENDED)];
  const rolling = view.networks.filter(one => one.rollout.state !== 'done');
  const scaling = view.networks.filter(one => one.automatic || one.waits);
  const call = one => html`
    <li><details ?open=${one.state === 'running'}>
      <summary><b>${one.service}</b>${one.on && ` ${one.on}`}: ${one.state}<span class="soft block">${one.by}, ${took(one, view)}</span></summary>
      ${steps(state, one)} <p class="soft">Call ${one.id}</p></details>
      ${one.reason ? html`<p class="reason">${prose(one.reason)}</p>` : nothing}</li>`;
  if (!view.calls.length && !rolling.length && !scaling.length) return nothing;
  return html`
    <section id="going" aria-labelledby="going-on"><h2 id="going-on">What is going on</h2>
      <ul class="list">
        ${rolling.map(one => html`<li><b>Rollout</b> of ${named(at, `network/${one.network}`)}: ${rollout(state, act, one)}</li>`)}
        ${repeat(calls, one => one.id, call)}
        ${scaling.map(one => html`
          <li><b>Scaling</b> of ${named(at, `network/${one.network}`)}: ${one.admitted} of ${plural(one.count, 'node')}
            ${held(state, act, one)}</li>`)}
      </ul>
      ${ended.length > ENDED ? html`
        <details><summary>${plural(ended.length - ENDED, 'earlier call')}</summary>
          <ul class="list">${repeat(ended.slice(ENDED), one => one.id, call)}</ul></details>` : nothing}
    </section>`;
}

const happened = state => html`
  <section id="happened" aria-labelledby="what-happened">
    <h2 id="what-happened">What happened <a class="aside" href=${link(state.at, 'events')}>all events</a></h2>
    <ul class="list timed">${repeat(state.view.events.slice(0, HAPPENED), one => one.index, one => html`
      <li><time class="soft">${clock(one.time)}</time><span>${transaction(state, one.tx, one.text)}</span></li>`)}
    </ul>
    ${state.view.events.length ? nothing : html`<p class="soft">Nothing so far.</p>`}
  </section>`;
