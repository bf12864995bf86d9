// SPDX-License-Identifier: AGPL-3.0-or-later
// The way of one connection, hop by hop there and back; where it stops, why, and the change that would open it.

import {html, nothing} from './vendor/lit-html.js';
import {link} from './address.js';
import {fabric} from './fabric.js';
import * as layout from './layout.js';
import {answered, planning, prose, sign} from './parts.js';
import {clock, natural, plural} from './words.js';

export function path(state, act) {
  const {at, view, answers} = state, answer = at.from && at.to ? answers.path : null;
  const names = [...view.networks.map(one => one.network), ...Object.keys(view.fabric.borders), ...view.nodes.map(one => one.node)];
  const asked = event => {
    event.preventDefault();
    act.update({pathAsked: Date.now()});
    act.go(link(at, 'path', Object.fromEntries([...new FormData(event.target)].map(([name, value]) => [name, value.trim()]))));
  };
  const end = (name, label) => html`
    <label class="grow">${label} <input name=${name} list="ends" required .value=${at[name] ?? ''} spellcheck="false" autocomplete="off"></label>`;
  return html`
    <div class="stack">
      <section id="path" aria-labelledby="a-path">
        <h2 id="a-path">Path <small>between nodes, networks, borders or addresses, by what the switches hold</small></h2>
        <form class="row" @submit=${asked}>
          ${end('from', 'From')} ${end('to', 'To')}
          <label>Port <input name="port" type="number" min="1" max="65535" .value=${at.port ?? ''} placeholder="declared"></label>
          <label>Protocol <select name="protocol">${['', 'tcp', 'udp'].map(one => html`
            <option value=${one} .selected=${one === (at.protocol ?? '')}>${one || 'declared'}</option>`)}</select></label>
          <button class="main" ?disabled=${state.lost}>Follow it</button>
          <datalist id="ends">${names.sort(natural).map(name => html`<option value=${name}></option>`)}</datalist>
        </form>
        ${at.from && at.to ? answered(answer, value => told(state, act, value, answer)) : nothing}
      </section>
      ${answer?.value && !view.platform ? fabric(state, layout.fabric(view), layout.marks(view.faults), way(answer.value)) : nothing}
    </div>`;
}

const way = ({there, back}) => [...there.hops, ...(back?.hops ?? [])].flatMap(hop =>
  ['switch', 'node', 'border'].filter(kind => hop[kind]).map(kind => `${kind}/${hop[kind]}`));

function told(state, act, one, {index, time}) {
  const name = end => (end.service ? `${end.service} (${end.network}, here ${end.name})` : end.name);
  const title = `${name(one.from)} → ${name(one.to)}, ${one.protocol} ${one.port}`;
  const leg = (heading, {hops, stop}) => html`
    <h4>${heading}</h4>
    <ol class="way">${places(hops).map(place => (place[0].switch ? inSwitch(place) : atEnd(place[0])))}
      ${stop ? html`
        <li class="stop"><b>${sign('critical')} Stops here${stop.switch ? `, in ${stop.switch}` : ''}</b> <p>${stop.text}</p>
          ${stop.remedy ? html`<p class="soft">To open it: ${prose(stop.remedy)}</p>` : nothing}
          ${stop.declare ? planning(state, 'Plan this change', () => act.planOpening(`opening ${title}`, stop)) : nothing}</li>` : nothing}
    </ol>`;
  return html`
    <h3 role="status">${title}: <span class="sign ${one.open ? 'good' : 'critical'}">${one.open ? '✓ open' : '✕ closed'}</span></h3>
    <p class="soft">${[`As of ${clock(time)}`, ...one.notes].join('; ')}.</p>
    ${index === state.view.index ? nothing : html`<p class="banner">The cluster has changed since: follow it again.</p>`}
    ${leg('There', one.there)} ${one.back ? leg('Back', one.back) : nothing}
    ${one.members ? html`
      <h4>Members of the service</h4>
      <ul class="list">${one.members.map(each => html`<li>${each.node}: ${plural(each.slots, 'slot')}, ${each.open ? 'open' : 'closed'}</li>`)}</ul>` : nothing}`;
}

/** Hops that follow each other in one switch stand in one box. */
function places(hops) {
  const found = [];
  for (const hop of hops) {
    if (hop.switch && hop.switch === found.at(-1)?.[0].switch && hop.direction !== 'in') found.at(-1).push(hop);
    else found.push([hop]);
  }
  return found;
}

const vlan = hop => (hop.vlan ? `, VLAN ${hop.vlan}` : '');

const atEnd = hop => html`
  <li class="end"><b>${hop.node ?? hop.border}</b> <p>${hop.what}</p>
    <p class="soft">${[hop.host, hop.nic].filter(Boolean).join(' ')}${hop.host ? ', ' : ''}${hop.address}${vlan(hop)}</p></li>`;

const inSwitch = hops => html`
  <li><b>${hops[0].switch}</b>${hops.map(hop => (hop.kind === 'port' ? html`
    <p class="soft">${hop.direction} port ${hop.port}${hop.name ? ` (${hop.name})` : ''}${hop.up ? '' : ', down'}${vlan(hop)}</p>` : html`
    <details><summary><span class="meaning">${hop.meaning}</span> <span class="soft">T${hop.table}</span></summary>
      <code>table ${hop.table} ${hop.tableName}, priority ${hop.priority}: ${hop.match || 'everything'} → ${hop.actions}</code>
      <p class="soft">${hop.owner}${hop.packets == null ? '' : `, ${plural(hop.packets, 'packet')}`}</p></details>`))}
  </li>`;
