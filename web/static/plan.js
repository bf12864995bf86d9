// SPDX-License-Identifier: AGPL-3.0-or-later
// A plan as `odysseyctl platform plan` shows it, the button that applies exactly that, and what came of it.

import {html, nothing} from './vendor/lit-html.js';
import {link} from './address.js';
import {barred, failure, planning, prose, sign, steps, table} from './parts.js';
import {plural, some} from './words.js';

const KINDS = {'+': 'add', '~': 'change', '-': 'remove'};
/** What odysseyd refuses until somebody says so, by the option of odysseyctl that it names. */
const CONSENTS = [
  ['--again', 'again', 'Plan to try it again'], ['--new-volume', 'newVolume', 'Plan with an empty volume'],
];

export function proposal(state, act) {
  const one = state.proposal;
  return html`
    <section id="proposal" tabindex="-1" aria-labelledby="the-plan" aria-busy=${Boolean(one && !one.plan && !one.error)}>
      <h2 id="the-plan">Plan <small>${one && `for ${one.title}`}</small></h2>
      ${one ? planned(state, act, one) : html`<p class="soft">Plan shows here what would change, and in which steps. Nothing happens before you apply it.</p>`}
    </section>`;
}

function planned(state, act, one) {
  const {plan, old, error, sent, note} = one;
  const same = old && plan && JSON.stringify(old.plan.changes) === JSON.stringify(plan.plan.changes);
  const consents = CONSENTS.filter(([option]) => error?.faults?.some(fault => fault.message.includes(option)));
  return html`
    ${old && !sent ? html`
      <p class="banner" role="alert"><b>Nothing was changed.</b> The cluster has moved since that plan was made.
        ${same ? 'The new one has the same lines.' : ''}</p>` : nothing}
    ${note ? html`<p class="banner">${note}</p>` : nothing}
    <div class=${old && !sent ? 'halves' : ''}>
      ${old && !sent ? html`<div class="old"><h3>The old plan, at index ${old.plan.index}</h3>${lines(old.plan)}</div>` : nothing}
      ${plan ? html`<div class="new">${old && !sent ? html`<h3>The new plan, at index ${plan.plan.index}</h3>` : nothing}${lines(plan.plan)}</div>` : nothing}
    </div>
    ${error ? failure(error) : nothing}
    ${consents.map(([, option, label]) => html`<p class="buttons">${planning(state, label, () => act.planAgain({[option]: true}))}</p>`)}
    ${sent ? outcome(state, one) : plan?.plan.changes.length ? html`${consequences(plan)} ${applying(state, act, plan)}` : nothing}
    ${plan || error ? nothing : html`<p class="soft">Planning …</p>`}`;
}

const lines = ({changes, index}) => (changes.length ? html`
  <ul class="changes">${changes.map(one => html`
    <li class=${KINDS[one.op]}><b>${one.op}</b> <span class="soft">${one.kind}</span> <span><b>${one.name}</b> ${one.detail}</span></li>`)}
  </ul>` : html`<p>No change. The state is at index ${index}.</p>`);

const who = (names = []) => (names.length ? `(${some([...names].sort(), 6)})` : '');

function consequences({plan, switches, settings, notes, controller, netconf}) {
  const told = [
    ...plan.notes, ...Object.entries(notes).flatMap(([name, all]) => all.map(one => `${name}: ${one}`)),
    ...(controller ? [] : ['The controller is not connected, so the plan does not show what the switches get']),
    ...(netconf ? [] : ['odyssey-netconf is not connected, so the plan does not show what it sets on the switches']),
  ];
  const rows = (all, keys) => Object.entries(all).map(([name, one]) => [name, ...keys.map(key => one[key])]);
  return html`
    ${told.map(one => html`<p>${sign('minor')} ${prose(one)}.</p>`)}
    <h3>${plural(plan.steps.length, 'step')}</h3>
    <ol class="numbered">${plan.steps.map(one => html`<li>${one.title} <span class="soft">${who(one.participants)}</span></li>`)}</ol>
    ${plan.afterwards.map(one => html`<p>Afterwards, by odysseyd: ${one.title}</p>`)}
    ${Object.keys(switches).length ? html`
      <details><summary>Entries of ${plural(Object.keys(switches).length, 'switch')}</summary>
        ${table('Switch entries', ['Switch', 'Before', 'After', '+', '-', 'Capacity'], rows(switches, ['before', 'after', 'add', 'remove', 'capacity']))}
      </details>` : nothing}
    ${Object.keys(settings).length ? html`
      <details><summary>Settings by NETCONF</summary>
        ${table('Switch settings', ['Switch', '+', '~', '-'], rows(settings, ['add', 'change', 'remove']))}</details>` : nothing}`;
}

function applying(state, act, {plan, refusals}) {
  if (refusals.length) {
    const faults = refusals.map(one => ({message: `${one.path ?? one.switch}: ${one.message ?? one.reason}`}));
    return failure({message: 'The switches cannot carry this', faults});
  }
  const count = op => plan.changes.filter(one => one.op === op).length;
  const going = plan.changes.filter(one => one.op === '-').map(one => one.name);
  // The second click of a double one may land on a button that has just appeared.
  return html`
    <p class="buttons">
      <button class=${going.length ? 'main danger' : 'main'} ?disabled=${barred(state)} @click=${event => event.detail > 1 || act.apply()}>
        Apply${going.length ? `, and remove ${some(going)}` : ''}</button>
      <span class="soft">${count('+')} to add, ${count('~')} to change, ${count('-')} to remove: this plan, or nothing.</span></p>`;
}

function outcome(state, {id, sent, call, over}) {
  const words = {done: '✓ Done', pending: 'Decided; it goes on by itself', failed: '✕ Failed', refused: '✕ Refused; nothing was changed'};
  return html`
    <h3 role="status">${over ? words[call.state] ?? call.state : sent.lost ? 'Not known yet' : 'Applying …'}</h3>
    ${sent.lost && !over ? html`<p>${sent.lost}. The call is sent again by itself, and is never done twice.</p>` : nothing}
    ${call ? steps(state, call) : nothing} ${call?.reason ? html`<p class="reason">${prose(call.reason)}</p>` : nothing}
    <p class="soft">Call ${id}${over ? '' : '; it goes on if you leave'}. <a href=${link(state.at, 'now')}>Back to Now</a></p>`;
}
