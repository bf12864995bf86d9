// SPDX-License-Identifier: AGPL-3.0-or-later
// Now: the two pictures; beside them what is wrong, what is going on, and what happened.

import {html} from './vendor/lit-html.js';
import {repeat} from './vendor/directives/repeat.js';
import {choosing, link} from './address.js';
import {details, held, rollout} from './details.js';
import {fabric} from './fabric.js';
import * as layout from './layout.js';
import {named, prose, sign, soft, steps, transaction, when} from './parts.js';
import {tiers} from './tiers.js';
import {clock, lasted, parted, plural, serving, some, unmended} from './words.js';

const HAPPENED = 6, FAULTS = 6, FEW = 3, FAILED_SECONDS = 120;

export function now(state, act) {
  const marks = layout.marks(state.view), cards = layout.fabric(state.view);
  return html`
    <div class="two">
      <div class="stack">${tiers(state, marks)} ${fabric(state, cards, marks)}</div>
      <div class="stack side">
        ${when(state.at.pick, () => details(state, act, cards))} ${wrong(state)} ${going(state, act)} ${happened(state)}
      </div>
    </div>`;
}

const folded = (items, title, template) => when(items.length, () => html`
  <details><summary>${title}</summary><ul class="list">${template}</ul></details>`);

function wrong({at, lost, view: {faults}}) {
  const fault = ({severity, subject, text, remedy, since, affects}) => {
    const pick = layout.pickOfFault(subject), follows = some(affects.map(one => parted(one)[1] || one));
    const about = [severity, since && `since ${clock(since)}`, follows && `it also affects ${follows}`];
    return html`
      <li><b>${sign(severity)} ${pick ? html`<a href=${choosing(at, pick)}>${text}</a>` : text}</b>
        <span class="soft">(${about.filter(Boolean).join('; ')})</span>
        <p><b>To do:</b> ${prose(remedy)}</p></li>`;
  };
  const well = lost ? `Nothing was wrong at ${clock(lost.since)}` : html`${sign('good')} Nothing is wrong`;
  const title = !faults ? 'Looking for faults …' : faults.length ? plural(faults.length, 'fault') : well;
  const more = faults?.slice(FAULTS) ?? [];
  return html`
    <section id="faults" aria-labelledby="wrong"><h2 id="wrong" aria-live="polite">${title}</h2>
      <ul class="list">${faults?.slice(0, FAULTS).map(fault)}</ul>
      ${folded(more, `${more.length} more`, more.map(fault))}
    </section>`;
}

function calls(state, all) {
  const call = one => {
    const [reason, ...more] = one.reason.split('\n'), took = lasted((one.ended ?? state.view.time) - one.began);
    return html`
      <li><details ?open=${one.state === 'running'}>
        <summary><b>${one.service}</b>${one.on && ` ${one.on}`}: ${one.state}
          <span class="soft block">${one.by}, ${clock(one.began)}, ${took}</span>
          <span class="block">${prose(reason)}</span></summary>
        <p class="reason">${prose(more.join('\n'))}</p> ${steps(state, one)} ${soft(`Call ${one.id}`)}
      </details></li>`;
  };
  return repeat(all, one => one.id, call);
}

/** What needs a look stands open; what is over or routine is folded, and counted. */
function going(state, act) {
  const {at, view} = state;
  const failed = unmended(view.calls).filter(one => one.ended > view.time - FAILED_SECONDS);
  const open = [...view.calls.filter(one => one.state === 'running'), ...failed.slice(0, FEW)];
  const ended = view.calls.filter(one => !open.includes(one));
  const rolling = view.networks.filter(one => !['done', 'failed'].includes(one.rollout.state));
  const scaling = view.networks.filter(one => one.automatic || one.waits);
  const quiet = scaling.length > FEW ? scaling.filter(one => !one.hold && !one.limit && !one.waits) : [];
  const network = one => named(at, `network/${one.network}`);
  const scales = one => html`<li><b>Scaling</b> of ${network(one)}: ${serving(one)} ${held(state, act, one)}</li>`;
  return when(view.calls.length + rolling.length + scaling.length, () => html`
    <section id="going" aria-labelledby="going-on"><h2 id="going-on">What is going on</h2>
      <ul class="list">
        ${rolling.map(one => html`<li><b>Rollout</b> of ${network(one)}: ${rollout(state, act, one)}</li>`)}
        ${scaling.filter(one => !quiet.includes(one)).map(scales)} ${calls(state, open)}
      </ul>
      ${folded(quiet, `Scaling of ${plural(quiet.length, 'network')}`, quiet.map(scales))}
      ${folded(ended, `${plural(ended.length, 'call')} of the last 10 minutes`, calls(state, ended))}
    </section>`);
}

const happened = state => html`
  <section id="happened" aria-labelledby="what-happened">
    <h2 id="what-happened">What happened <a class="aside" href=${link(state.at, 'events')}>all events</a></h2>
    <ul class="list timed">${repeat(state.view.events.slice(0, HAPPENED), one => one.index, one => html`
      <li><time class="soft">${clock(one.time)}</time><span>${transaction(state, one.tx, one.text)}</span></li>`)}
    </ul>
    ${soft(!state.view.events.length && 'Nothing so far.')}
  </section>`;
