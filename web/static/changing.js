// SPDX-License-Identifier: AGPL-3.0-or-later
// Every change goes one way: it is planned, a person reads the plan, and exactly that plan is applied.

import {link} from './address.js';
import * as api from './api.js';
import {edited, read} from './draft.js';
import {parted} from './words.js';

const newId = () => `web-${crypto.randomUUID().replaceAll('-', '').slice(0, 10)}`;
const epoch = view => view.tag.split('.')[0];

/**
 * The acts that change `state.proposal`: `{title, make, request, plan, old, error, sent, call}`. `make` gives
 * `{service, system, note}` from the state as it is then, for each plan anew.
 */
export function changing(now, act) {
  const set = (proposal, part) => now().proposal?.id === proposal.id && act.update({proposal: {...now().proposal, ...part}});

  async function plan({title, make, after, options}, old) {
    const proposal = {id: newId(), title, make, after, options, old};
    act.update({proposal});
    try {
      const {service, system, note} = await make();
      const request = {SYSServiceID: service, id: proposal.id, data: [{System: system}]};
      set(proposal, {request, note, plan: await api.call('service.call', {...request, options: {...options, dryRun: true}})});
    } catch (error) {
      set(proposal, {error});
    }
    if (now().proposal?.id === proposal.id) act.focus('#proposal');
  }

  /** With the same id it is the same call, however often it is sent. */
  async function send(proposal) {
    const options = {...proposal.options, index: proposal.plan.plan.index};
    set(proposal, {sent: {epoch: epoch(now().view), waiting: true}, error: null});
    try {
      const answer = await api.call('service.call', {...proposal.request, options});
      set(proposal, {sent: {epoch: epoch(now().view)}});
      if (answer.state !== 'running') end(proposal, {state: answer.state, reason: answer.error?.message, steps: []});
    } catch (error) {
      if (error.unsure) set(proposal, {sent: {lost: error.message}});
      else if (error.code === 'index_changed') end(proposal, error);
      else set(proposal, {sent: null, error});
    }
  }

  function end(proposal, call) {
    if (now().proposal?.id !== proposal.id || now().proposal.over) return;
    if (call.code === 'index_changed') return void plan(proposal, proposal.plan);
    set(proposal, {call, over: true});
    if (call.state !== 'done') return;
    if (now().draft.of && proposal.request.SYSServiceID === 'addPlatform' && !proposal.after) {
      act.update({draft: {mode: now().draft.mode}});
    }
    if (proposal.after && now().at.place === 'change') act.go(proposal.after, 'main');
  }

  async function fromDraft(of, {text, base, edits}, declare) {
    const shown = of === '+' ? null : await api.call('platform.show', {platform: of});
    const document = text === undefined ? edited(shown, edits, declare) : read(text);
    const stale = text !== undefined && shown && JSON.stringify(shown.document) !== base;
    const note = stale && `Somebody has applied another document of ${of} since you began to write. This one replaces it.`;
    return {service: 'addPlatform', system: {document}, note};
  }

  function propose(platform, proposal) {
    act.go(link(now().at, 'change', {of: platform}));
    plan(proposal);
  }

  return {
    /** A plan is of what stood in the form when it was made, so it goes when that changes. */
    edit(of, part) {
      const {draft, proposal} = now();
      const kept = proposal?.sent && !proposal.over ? proposal : null;
      act.update({draft: {...(draft.of === of ? draft : {mode: draft.mode}), of, ...part}, proposal: kept});
    },
    discard: () => act.update({draft: {mode: now().draft.mode}, proposal: null}),
    planDraft(of) {
      const draft = now().draft.of === of ? now().draft : {};
      plan({title: of === '+' ? 'a new platform' : `platform ${of}`, make: () => fromDraft(of, of === '+' ? {text: '', ...draft} : draft)});
    },
    planOpening(title, {platform, declare}) {
      propose(platform, {title, make: () => fromDraft(platform, {}, declare), after: location.hash});
    },
    /** A call on the network `key`; `more` is what it says beside the name. */
    planCall(title, service, key, more = {}) {
      const [platform, name] = parted(key);
      propose(platform, {title, make: () => ({service, system: {platform, Network: {name, ...more}}})});
    },
    planAgain: options => plan({...now().proposal, options: {...now().proposal.options, ...options}}),
    apply() {
      if (!now().proposal.sent) send(now().proposal);
      act.focus('#proposal');
    },
    /** Follow the call in a view. One that no odysseyd knows of is sent again: it never arrived, or was cut off. */
    follow(view) {
      const {proposal} = now(), call = view.calls.find(one => one.id === proposal?.id);
      if (!proposal?.sent || proposal.sent.waiting || proposal.over) return;
      if (call?.state === 'running') set(proposal, {call, sent: {epoch: epoch(view)}});
      else if (call) end(proposal, call);
      else if (proposal.sent.lost || proposal.sent.epoch !== epoch(view)) send(proposal);
    },
  };
}
