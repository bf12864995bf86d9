// SPDX-License-Identifier: AGPL-3.0-or-later
// The fabric: spines in a row, below them a card for all hosts on the same switches. A node is a cell.

import {html, nothing, svg} from './vendor/lit-html.js';
import {repeat} from './vendor/directives/repeat.js';
import {choosing} from './address.js';
import {LINED_SWITCHES, NAMED_HOSTS} from './layout.js';
import {sign} from './parts.js';
import {STATES, parted, plural, rate, sum} from './words.js';

const HOT = 0.7, NAME_LETTERS = 20;
const CABLES = {true: 'up', false: 'down', null: 'unknown'};

export const cableState = port => (port.wrongCable ? 'wrong' : CABLES[port.up]);
/** Of the port's speed, which is in kbit/s and 0 where the switch does not say. */
export const share = port => (port.speed ? Math.max(port.rxRate, port.txRate) / (port.speed * 1000) : 0);

/** `way` are the picks along a path, in their order: then all else is dimmed. */
export function fabric({at, view, focus}, {spines, racks}, marks, way) {
  const {switches, hosts, controller} = view.fabric, [kind, chosen] = parted(at.pick);
  const counts = {switch: Object.keys(switches).length, host: Object.keys(hosts).length, node: view.nodes.length};
  const named = counts.host <= NAMED_HOSTS, lined = counts.switch <= LINED_SWITCHES, cards = [...spines, ...racks];
  const exists = pick => {
    const [what, name] = parted(pick);
    return what === 'node' ? view.nodes.some(one => one.node === name) : name in ({switch: switches, host: hosts, border: view.fabric.borders}[what] ?? {});
  };
  const first = cards[0]?.switches.length ? `switch/${cards[0].switches[0]}` : cards[0]?.stations[0].pick;
  const drawn = {
    named, lined, marks, switches, base: choosing(at, '-').slice(0, -1), pick: at.pick, way,
    stop: [focus.fabric, at.pick].find(exists) ?? first,
    lit: node => (way ? way.includes(`node/${node.node}`) : kind !== 'network' || node.network === chosen),
  };
  const longest = Math.max(0, ...cards.flatMap(one => one.stations).map(one => one.name.length));
  const sizes = Object.entries(counts).filter(([what]) => what !== 'switch' || !view.platform);
  return html`
    <section id="fabric" aria-labelledby="the-fabric">
      <h2 id="the-fabric">${view.platform ? `Hosts of ${view.platform}` : 'Fabric'}
        <small>${sizes.map(([what, count]) => plural(count, what)).join(', ')}${named ? '' : '; names: point at a cell, or press /'}</small></h2>
      ${!controller && counts.switch && view.faults ? html`
        <p class="banner">No controller tells how switches and cables are. This is what the inventory says.</p>` : nothing}
      ${cards.length ? html`
        <div class="fabric ${named ? 'named' : ''} ${lined ? 'lined' : ''} ${controller || view.platform ? '' : 'stale'}"
          data-roving="fabric" .style=${`--name:${Math.min(longest, NAME_LETTERS)}`}>
          <div class="spines">${repeat(spines, one => one.key, one => card(drawn, one))}</div>
          <div class="racks">${repeat(racks, one => one.key, one => card(drawn, one))}</div>
        </div>
        <p class="legend">${Object.entries(STATES).map(([state, words]) => html`
          <span><i class="cell ${state}"></i>${words.replace(/^(is|has) /, '')}</span>`)}
          ${named || view.platform ? nothing : html`
            <span><span aria-hidden="true"><i class="cable up"></i><i class="cable down"></i></span>cables of a host; one is down</span>`}
          ${lined ? nothing : html`<span><i class="bars"><i .style=${'--load:60%'}></i><i class="down"></i></i>load of each link; one is down</span>`}
        </p>` : html`<p class="soft">${view.platform ? 'No node runs.' : html`There is no inventory yet: <code>odysseyctl inventory apply FILE</code>.`}</p>`}
    </section>`;
}

const card = (drawn, {switches, stations}) => html`
  <div class="card">
    ${drawn.lined ? links(drawn, switches) : nothing}
    <div class="switches">${switches.map(name => aSwitch(drawn, name, drawn.switches[name]))}</div>
    ${repeat(stations, one => one.pick, one => station(drawn, one))}
  </div>`;

/** Arcs above the switches, each from the one whose name comes first. */
function links({switches, way}, names) {
  const all = names.flatMap((name, from) => switches[name].ports
    .filter(port => port.attached.kind === 'switch' && names.indexOf(port.attached.name) > from)
    .map(port => ({port, name, from, to: names.indexOf(port.attached.name)})));
  if (!all.length) return nothing;
  const arc = ({port, name, from, to}, place) => {
    const twins = all.slice(0, place).filter(one => one.from === from && one.to === to).length;
    const top = 34 - 9 * (to - from) - 5 * (twins % 3), aside = 6 * (to - from + (twins % 3));
    const on = way?.includes(`switch/${name}`) && way.includes(`switch/${port.attached.name}`);
    return svg`
      <path class="${cableState(port)} ${on ? 'on' : ''}" d="M${from * 100 + 70 - aside} 40V${top}H${to * 100 + 30 + aside}V40">
        <title>${name}:${port.port} to ${port.attached.name} ${port.attached.at}: ${cableState(port)}, ${rate(sum([port.rxRate, port.txRate]))}</title>
      </path>`;
  };
  const cut = Math.max(0, 30 - 9 * Math.max(...all.map(one => one.to - one.from)) - (all.length > 1 ? 10 : 0));
  return html`
    <svg class="links" viewBox="0 ${cut} ${names.length * 100} ${40 - cut}" height=${40 - cut} preserveAspectRatio="none" aria-hidden="true">
      ${all.map(arc)}</svg>`;
}

function aSwitch(drawn, name, {connected, maintenance, ports}) {
  const pick = `switch/${name}`, trunks = ports.filter(port => port.attached.kind === 'switch');
  const word = maintenance ? 'maintenance' : connected === false ? 'not connected' : rate(sum(ports.map(port => port.rxRate)));
  const down = trunks.filter(port => port.up === false).length;
  return html`
    <a class="switch ${maintenance ? 'unused' : drawn.marks.get(pick) ?? ''} ${drawn.way && !drawn.way.includes(pick) ? 'dim' : ''}"
      href=${drawn.base + pick} data-key=${pick} tabindex=${pick === drawn.stop ? 0 : -1} title=${name}
      aria-current=${pick === drawn.pick || drawn.way?.includes(pick) || nothing}>
      <b>${sign(drawn.marks.get(pick))} ${name}</b>
      <span class="soft">${word}${drawn.lined && down ? `; ${plural(down, 'link')} down` : ''}</span>
      ${drawn.lined ? nothing : html`<i class="bars">${trunks.map(port => html`
        <i class="${cableState(port)} ${share(port) >= HOT ? 'hot' : ''}" .style=${`--load:${Math.min(100, Math.ceil(share(port) * 20) * 5)}%`}></i>`)}</i>`}
    </a>`;
}

function station(drawn, {pick, kind, name, cables, nodes, prefix, connected, use}) {
  const word = kind === 'border' ? `border${drawn.named ? `, ${prefix}` : ''}` : !connected ? 'agent away' : use === 'open' ? '' : use;
  const cable = port => html`
    <i class="cable ${cableState(port)}" title="${port.switch}:${port.port} is ${cableState(port)}">${drawn.named ? `${port.switch}:${port.port}` : ''}</i>`;
  return html`
    <div class="station">
      <a href=${drawn.base + pick} data-key=${pick} tabindex=${pick === drawn.stop ? 0 : -1} title=${name}
        aria-current=${pick === drawn.pick || drawn.way?.includes(pick) || nothing}>${sign(drawn.marks.get(pick))}${name}</a>
      <span class="cables">${cables.map(cable)}</span>
      <span class="cells">${repeat(nodes, node => node.node, node => cell(drawn, node))}${word ? html`<span class="soft">${word}</span>` : nothing}</span>
    </div>`;
}

function cell(drawn, node) {
  const pick = `node/${node.node}`, told = `${node.node} ${STATES[node.state]}`;
  return html`<a class="cell ${node.state} ${drawn.lit(node) ? '' : 'dim'}" href=${drawn.base + pick} data-key=${pick}
    tabindex=${pick === drawn.stop ? 0 : -1} title=${told} aria-label=${told}
    aria-current=${pick === drawn.pick || drawn.way?.includes(pick) || nothing}>${drawn.named ? node.node : ''}</a>`;
}
