// SPDX-License-Identifier: AGPL-3.0-or-later
// What is known of the thing that is chosen, and where to go from there.

import {html, nothing, svg} from './vendor/lit-html.js';
import {link} from './address.js';
import {cableState, share} from './fabric.js';
import {answered, facts, named, planning, prose, table} from './parts.js';
import {STATES, clock, parted, plural, rate, serving} from './words.js';

const VERDICTS = {keep: 'It stays', leave: 'It leaves once others serve', gone: 'It is gone'};
const HISTORY_SECONDS = 300, GAP_SECONDS = 15;

export function details(state, act, cards) {
  const [kind, name] = parted(state.at.pick), kinds = {node, network, host: station, border: station, switch: aSwitch};
  return html`
    <section id="chosen" aria-labelledby="the-chosen">
      <h2 id="the-chosen">${name} <small>${kind}</small> <a class="aside" href=${link(state.at, 'now')}>close</a></h2>
      ${(Object.hasOwn(kinds, kind) && kinds[kind](state, act, name, cards)) || html`<p>There is no such ${kind} in this view.</p>`}
    </section>`;
}

const ways = ({at, me}, name, {path} = {}) => html`
  ${path && me.all ? html`<a class="button" href=${link(at, 'path', {from: name})}>Path from here</a>` : nothing}
  <a class="button" href=${link(at, 'events', {words: name})}>Events</a>`;

function node(state, act, name) {
  const {at, view, answers} = state, one = view.nodes.find(each => each.node === name);
  const verdict = answered(answers.explain, told => html`<p>${VERDICTS[told.verdict]}: ${prose(told.reason)}.</p>`);
  if (!one) return html`${verdict} <p class="buttons">${ways(state, name)}</p>`;
  const [platform] = parted(one.network);
  return html`
    ${facts({
      State: html`<i class="cell ${one.state}"></i> ${prose(one.reason || STATES[one.state])}`,
      Network: named(at, `network/${one.network}`), Host: named(at, `host/${one.host}`), Address: one.address,
    })}
    ${one.state === 'prepared' ? nothing : verdict}
    <p class="buttons"><a class="button" href=${link(at, 'change', {of: platform})}>Change ${platform}</a>
      ${ways(state, name, {path: true})}
      ${planning(state, `Remove ${name} …`, () => act.planCall(`removing ${name}`, 'removeNode', one.network, {Node: {name}}))}</p>`;
}

/** How a rollout stands, and what a person can do about it. */
export function rollout(state, act, {network: key, rollout: {state: stands, wanted, have, nodes, reason, by}}) {
  const button = (label, doing, service) => planning(state, `${label} …`, () => act.planCall(`${doing} the rollout of ${key}`, service, key));
  return html`
    ${stands === 'failed' ? 'undone' : stands}; ${have} of ${plural(nodes, 'node')} have revision ${wanted}
    ${stands === 'done' || stands === 'failed' ? nothing : html`<progress max=${nodes} value=${have} aria-label="Nodes that have it"></progress>`}
    ${reason ? html`<p class="reason">${reason}</p>` : nothing} ${by && stands !== 'done' ? html`<p class="soft">Wished for by ${by}.</p>` : nothing}
    ${['running', 'canary', 'paused'].includes(stands) ? html`
      <p class="buttons">${stands === 'paused' ? button('Resume', 'resuming', 'resumeRollout') : button('Pause', 'pausing', 'pauseRollout')}
        ${button('Undo', 'undoing', 'undoRollout')}</p>` : nothing}`;
}

/** Why a network has as many nodes as it has. */
export function held(state, act, {network: key, automatic, reason, limit, waits, hold}) {
  const reasons = [...new Set([automatic && !hold && reason, limit, waits])].filter(Boolean);
  return html`
    ${hold ? html`<p class="soft">Held by ${hold.by} until ${hold.until ? clock(hold.until) : 'somebody ends it'}.</p>` : nothing}
    ${reasons.map(one => html`<p class="soft">${prose(one)}</p>`)}
    ${hold ? html`
      <p class="buttons">${planning(state, 'End the hold …', () => act.planCall(`ending the hold of ${key}`, 'scaleNetwork', key, {hold: 0}))}</p>` : nothing}`;
}

function network(state, act, name) {
  const {at, view} = state, one = view.networks.find(each => each.network === name), [platform] = parted(name);
  if (!one) return null;
  const lines = view.tiers.filter(line => line.from === name || line.to === name);
  const other = line => (line.from === line.to ? 'its peers' : line.to === name ? `from ${line.from}` : `to ${line.to}`);
  return html`
    ${facts({
      Nodes: html`${serving(one)}, ${one.standby} standby; scale ${one.min} to ${one.max} ${held(state, act, one)}`,
      Image: one.image, Rollout: rollout(state, act, one), Subnet: one.subnet, Service: one.service,
    })}
    ${history(state, name)}
    ${lines.length ? table('Its traffic', ['Connections', 'Rate', 'Packets'], lines.map(line => [other(line), rate(line.bits), rate(line.packets, '/s').replace(' ', '')])) : nothing}
    <p class="buttons"><a class="button" href=${link(at, 'change', {of: platform})}>Change ${platform}</a> ${ways(state, name, {path: true})}</p>`;
}

/** What this page has seen of the last five minutes; where it saw nothing, the line has a gap. */
function history({view, history: all}, name) {
  const points = all.map(one => [one.time - view.time + HISTORY_SECONDS, one.bits.get(name)]).filter(([, bits]) => bits != null);
  if (points.length < 2) return nothing;
  const most = Math.max(...points.map(([, bits]) => bits));
  const course = points.map(([x, bits], place) =>
    `${x - points[place - 1]?.[0] < GAP_SECONDS ? 'L' : 'M'}${x.toFixed(1)} ${(38 - (36 * bits) / (most || 1)).toFixed(1)}`);
  return html`
    <figure><svg viewBox="0 0 ${HISTORY_SECONDS} 40" preserveAspectRatio="none" aria-hidden="true">${svg`<path d=${course.join('')}/>`}</svg>
      <figcaption class="soft">Its rate in the last 5 minutes; at most ${rate(most)}</figcaption></figure>`;
}

const load = port => html`${rate(port.rxRate)} in<br>${rate(port.txRate)} out${share(port) >= 0.01 ? `, ${Math.round(share(port) * 100)} %` : ''}`;
const stands = port => html`<i class="cable ${cableState(port)}">${port.wrongCable ?? cableState(port)}</i>`;

function station(state, act, name, {stations}) {
  const {at} = state, one = stations.get(at.pick);
  return one && html`
    ${facts(one.kind === 'border' ? {Prefix: one.prefix} : {
      Agent: one.connected ? 'is connected' : 'is not connected', Use: one.reason,
      Nodes: one.nodes.length ? one.nodes.map((each, place) => html`${place ? ', ' : ''}${named(at, `node/${each.node}`)}`) : 'none',
    })}
    ${one.cables.length ? table('Its cables', ['Cable', 'State', 'At the switch'], one.cables.map(port => [
      html`${port.attached.at} ${named(at, `switch/${port.switch}`)}:${port.port}`, stands(port), load(port),
    ])) : nothing}
    <p class="buttons">${ways(state, name, {path: one.kind === 'border'})}</p>`;
}

function aSwitch(state, act, name) {
  const {at, view: {fabric: {switches}}} = state, one = Object.hasOwn(switches, name) && switches[name];
  return one && html`
    ${facts({
      Controller: {true: 'is connected', false: 'is not connected', null: 'is away'}[one.connected], Profile: one.profile,
      Use: one.maintenance && 'in maintenance', Entries: one.entries != null && `${one.entries}${one.capacity ? ` of ${one.capacity}` : ''}`,
    })}
    ${table('Its ports', ['Port', 'To', 'State', 'Load'], one.ports.map(port => [
      html`<span title=${port.name ?? nothing}>${port.port}</span>`,
      html`${named(at, `${port.attached.kind}/${port.attached.name}`)} ${port.attached.at}`, stands(port), load(port),
    ]))}
    <p class="buttons">${ways(state, name)}</p>`;
}
