// SPDX-License-Identifier: AGPL-3.0-or-later
// Where things stand. It follows from names and dependencies alone, so no rate ever moves anything. Pure.

import {natural, parted, sum} from './words.js';

export const NAMED_HOSTS = 12;
export const LINED_SWITCHES = 4;

export function grouped(items, keyOf) {
  const groups = new Map();
  for (const item of items) groups.get(keyOf(item))?.push(item) ?? groups.set(keyOf(item), [item]);
  return groups;
}

/** The lines that close a circle, for whoever begins to walk at the first of `boxes`. */
function backwards(boxes, outOf) {
  const found = new Set(), onTheWay = new Map();
  const walk = box => {
    if (onTheWay.has(box)) return;
    onTheWay.set(box, true);
    for (const line of outOf.get(box) ?? []) onTheWay.get(line.b) ? found.add(line) : walk(line.b);
    onTheWay.set(box, false);
  };
  boxes.forEach(walk);
  return found;
}

/**
 * Boxes with `column` and `row`, and the lines between them. Each platform has a band of rows, and in it boxes of its
 * own for borders: with one for all, their lines would cross every band.
 */
export function tiers(view) {
  const boxes = new Map(view.networks.map(({network: id}) => [id, {id, name: id, band: parted(id)[0]}]));
  const end = (name, other, side) => {
    const band = parted(other)[0], id = boxes.has(name) ? name : `${band} ${side} ${name}`;
    if (!boxes.has(id)) boxes.set(id, {id, name, band, side});
    return boxes.get(id);
  };
  const lines = view.tiers.map(one => ({...one, a: end(one.from, one.to, 'from'), b: end(one.to, one.from, 'to')}));
  const into = grouped(lines, line => line.b), outOf = grouped(lines, line => line.a);
  const first = [...boxes.values()].some(box => box.side === 'from') ? 1 : 0;
  const back = backwards([...boxes.values()].sort((a, b) => into.has(a) - into.has(b)), outOf);
  const column = box => (box.column ??= box.side === 'from' ? 0 : Math.max(
    first, ...(into.get(box) ?? []).filter(line => !back.has(line)).map(line => column(line.a) + 1)));
  let rows = 0;
  const sorted = [...boxes.values()]
    .sort((a, b) => natural(a.band, b.band) || !!a.side - !!b.side || natural(a.id, b.id));
  for (const band of grouped(sorted, box => box.band).values()) {
    const columns = [...grouped(band, column).values()];
    for (const these of columns) these.forEach((box, row) => (box.row = rows + row));
    rows += Math.max(...columns.map(these => these.length));
  }
  const counted = box => (box.side === 'from' ? outOf : into).get(box) ?? [];
  for (const box of sorted) box.bits = sum(counted(box).map(line => line.bits));
  const columns = Math.max(0, ...sorted.map(box => box.column)) + 1;
  return {boxes: sorted, lines: lines.filter(line => line.a !== line.b), rows, columns};
}

/** What is chosen for a box; null for what the view has nothing of. */
export const pickOf = box => (!box.side ? `network/${box.name}` : box.name.startsWith('border/') ? box.name : null);

/**
 * Cards: switches that share a host or a border, with those below them. Cards without a host are `spines`.
 * A few switches are one card, so that their links can be drawn.
 */
export function fabric(view) {
  const {switches, hosts, borders} = view.fabric, names = Object.keys(switches).sort(natural);
  const stations = new Map([
    ...Object.keys(hosts).sort(natural).map(name => [`host/${name}`, {kind: 'host', name, ...hosts[name]}]),
    ...Object.keys(borders).sort(natural).map(name => [`border/${name}`, {kind: 'border', name, ...borders[name]}]),
  ].map(([pick, station]) => [pick, {...station, pick, cables: []}]));
  for (const name of names) {
    for (const port of switches[name].ports) {
      stations.get(`${port.attached.kind}/${port.attached.name}`)?.cables.push({...port, switch: name});
    }
  }
  const joined = new Map(names.map(name => [name, names.length <= LINED_SWITCHES ? names[0] : name]));
  const root = name => (joined.get(name) === name || !joined.has(name) ? name : root(joined.get(name)));
  for (const {cables} of stations.values()) {
    for (const one of cables) joined.set(root(one.switch), root(cables[0].switch));
  }
  const nodes = grouped(view.nodes, node => `host/${node.host}`);
  for (const station of stations.values()) {
    station.nodes = (nodes.get(station.pick) ?? []).sort((a, b) => natural(a.node, b.node));
  }
  const below = grouped(stations.values(), station => root(station.cables[0]?.switch)), above = grouped(names, root);
  const cards = [...new Set([...above.keys(), ...below.keys()])].map(key => ({
    key: above.get(key)?.[0] ?? '', switches: above.get(key) ?? [], stations: below.get(key) ?? [],
  }));
  const hasHost = card => card.stations.some(station => station.kind === 'host');
  return {spines: cards.filter(card => !hasHost(card)), racks: cards.filter(hasHost), stations};
}

/** What to choose to see the subject of a fault; null if the picture has nothing of it. */
export function pickOfFault(subject) {
  const [kind, name] = parted(subject), owner = name.split(':')[0];
  const shown = {
    port: 'switch', netconf: 'switch', nic: 'host', journal: 'host', twin: 'host', rollout: 'network',
    scaling: 'network',
  };
  if (shown[kind] && name) return `${shown[kind]}/${owner}`;
  return ['node', 'network', 'host', 'switch', 'border'].includes(kind) ? subject : null;
}

/**
 * The worst severity of each thing that a fault is about. A port is about the host or border on it; a network also has
 * those of its nodes, and of what leaves it without one.
 */
export function marks({faults, nodes, fabric: {switches}}) {
  const found = new Map(), networks = new Map(nodes.map(one => [`node/${one.node}`, `network/${one.network}`]));
  const about = subject => {
    const [, name, number] = /^port\/(.+):(\d+)$/.exec(subject) ?? [];
    const far = switches[name]?.ports?.find(one => one.port === Number(number))?.attached;
    return far && far.kind !== 'switch' ? `${far.kind}/${far.name}` : pickOfFault(subject);
  };
  for (const {subject, severity, affects} of (faults ?? []).toReversed()) { // they come worst first
    const behind = affects.filter(one => one.startsWith('network/'));
    for (const pick of [about(subject), networks.get(subject), ...behind]) if (pick) found.set(pick, severity);
  }
  return found;
}

/** Everything with a name or an address that has all words of `text`; whole names first, nodes last. */
export function found(view, text) {
  const words = text.toLowerCase().split(/\s+/).filter(Boolean), {switches, hosts, borders} = view.fabric;
  if (!words.length) return [];
  const all = [
    ...view.networks.map(one => ['network', one.network, [one.subnet, one.service].filter(Boolean).join(' ')]),
    ...Object.keys(switches).map(name => ['switch', name, '']),
    ...Object.keys(hosts).map(name => ['host', name, '']),
    ...Object.entries(borders).map(([name, one]) => ['border', name, one.prefix]),
    ...view.nodes.map(one => ['node', one.node, `${one.address} on ${one.host} ${one.state}`]),
  ].filter(parts => words.every(word => parts.join(' ').toLowerCase().includes(word)));
  const whole = ([, name, about]) => name.toLowerCase() === words[0] || about.startsWith(`${words[0]} `);
  return all.sort((a, b) => whole(b) - whole(a) || (a[0] === 'node') - (b[0] === 'node') || natural(a[1], b[1]))
    .map(([kind, name, about]) => ({pick: `${kind}/${name}`, kind, name, about}));
}
