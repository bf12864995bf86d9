// SPDX-License-Identifier: AGPL-3.0-or-later
// A plan as `odysseyctl platform plan` shows it, the button that applies exactly that, and what came of it.

import {html} from './vendor/lit-html.js';
import {link} from './address.js';
import {banner, barred, classes, failure, leading, planning, prose, sign, soft, steps, table, when} from './parts.js';
import {plural, some} from './words.js';

const KINDS = {'+': 'add', '~': 'change', '-': 'remove'};
/** What odysseyd refuses until somebody says so, by the option of odysseyctl that it names. */
const CONSENTS = [
  ['--again', 'again', 'Plan to try it again'], ['--new-volume', 'newVolume', 'Plan with an empty volume'],
];
const ANEW = {
  moved: ['Nothing was changed.', 'The cluster has moved since that plan was made.'],
  interrupted: ['The call was cut off.', 'odysseyd ended meanwhile; what was done stays, and this is what is left.'],
  lost: ['Nothing was changed.', 'The call did not arrive.'],
};
const ENDS = {
  done: '✓ Done', pending: 'Decided; it goes on by itself', failed: '✕ Failed',
  refused: '✕ Refused; nothing was changed',
};

export function proposal(state, act) {
  const one = state.proposal, none = 'Here you see what would change, and in which steps, before anything happens.';
  return html`
    <section id="proposal" tabindex="-1" aria-labelledby="the-plan">
      <h2 id="the-plan">Plan <small>${one && `for ${one.title}`}</small></h2>
      ${one ? planned(state, act, one) : soft(none)}
      ${when(one && (state.at.plan || one.sent), () => html`
        <p class="buttons">${leading(one.back ?? link(state.at, 'now'), 'Back')}</p>`)}
    </section>`;
}

function planned(state, act, one) {
  const {plan, error, sent, note} = one, old = !sent && one.old;
  const same = old && plan && JSON.stringify(old.plan.changes) === JSON.stringify(plan.plan.changes);
  const consents = CONSENTS.filter(([option]) => error?.faults?.some(fault => fault.message.includes(option)));
  const beside = (name, {plan: its}) => html`
    <div class=${name}>${when(old, () => html`<h3>The ${name} plan, at index ${its.index}</h3>`)} ${lines(its)}</div>`;
  return html`
    ${when(old, ({why}) => html`
      <p class="banner" role="alert"><b>${ANEW[why][0]}</b> ${ANEW[why][1]}
        ${same ? 'The new plan has the same lines.' : ''}</p>`)}
    ${when(note, banner)}
    <div class=${classes({halves: old})}>
      ${when(old, () => beside('old', old))} ${when(plan, () => beside('new', plan))}</div>
    ${when(error, failure)}
    ${consents.map(([, option, label]) => html`
      <p class="buttons">${planning(state, label, () => act.planAgain({[option]: true}))}</p>`)}
    ${when(sent, () => outcome(state, one))}
    ${when(!sent && plan?.plan.changes.length, () => html`${consequences(plan)} ${applying(state, act, plan)}`)}
    ${soft(!plan && !error && 'Planning …')}`;
}

const remark = text => html`<p>${sign('minor')} ${prose(text)}.</p>`;

function lines({changes, index, notes}) {
  const line = ({op, kind, name, detail}) => html`
    <li class=${KINDS[op]}><b>${op}</b> <span class="soft">${kind}</span> <span><b>${name}</b> ${detail}</span></li>`;
  if (!changes.length) return html`<p>No change. The state is at index ${index}.</p> ${notes.map(remark)}`;
  return html`<ul class="changes">${changes.map(line)}</ul>`;
}

function consequences({plan, switches, settings, notes, controller, netconf}) {
  const told = [
    ...plan.notes, ...Object.entries(notes).flatMap(([name, all]) => all.map(one => `${name}: ${one}`)),
    !controller && 'The controller is not connected, so the plan does not show what the switches get',
    !netconf && 'odyssey-netconf is not connected, so the plan does not show what it sets on the switches',
  ];
  const step = ({title, participants = []}) => html`
    <li>${title} <span class="soft">${participants.length ? `(${some(participants.toSorted(), 6)})` : ''}</span></li>`;
  const bySwitch = (title, all, columns) => when(Object.keys(all).length, count => html`
    <details><summary>${title} of ${plural(count, 'switch')}</summary>
      ${table(title, ['switch', ...columns], Object.entries(all).map(([name, one]) => [
        name, ...columns.map(column => one[column]),
      ]))}
    </details>`);
  return html`
    ${told.filter(Boolean).map(remark)}
    <h3>${plural(plan.steps.length, 'step')}</h3> <ol class="numbered">${plan.steps.map(step)}</ol>
    ${plan.afterwards.map(one => html`<p>Afterwards, by odysseyd: ${one.title}</p>`)}
    ${bySwitch('Entries', switches, ['before', 'after', 'add', 'remove', 'capacity'])}
    ${bySwitch('Settings', settings, ['add', 'change', 'remove'])}`;
}

function applying(state, act, {plan, refusals}) {
  if (refusals.length) {
    const faults = refusals.map(one => ({message: `${one.path ?? one.switch}: ${one.message ?? one.reason}`}));
    return failure({message: 'The switches cannot carry this', faults});
  }
  const counts = Object.entries(KINDS).map(([op, what]) => [plan.changes.filter(one => one.op === op).length, what]);
  const going = plan.changes.filter(one => one.op === '-').map(one => one.name);
  // The second click of a double one may land on a button that has just appeared.
  const click = event => event.detail > 1 || act.apply();
  return html`
    <p class="buttons">
      <button class=${classes({main: true, danger: going.length})} ?disabled=${barred(state)} @click=${click}>
        Apply${going.length ? `, and remove ${some(going)}` : ''}</button>
      <span class="soft">${counts.map(one => one.join(' to ')).join(', ')}: this plan, or nothing.</span></p>`;
}

const outcome = (state, {id, sent, call, over}) => html`
  <h3 role="status">${over ? ENDS[call.state] : sent.lost ? 'Not known yet' : 'Applying …'}</h3>
  ${when(sent.lost && !over, () => html`<p>${sent.lost}. The page finds out whether the call has arrived.</p>`)}
  ${when(call, () => html`${steps(state, call)} <p class="reason">${prose(call.reason ?? '')}</p>`)}
  ${soft(`Call ${id}${call && !over && !sent.lost ? '; it goes on if you leave' : ''}.`)}`;
