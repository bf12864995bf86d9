// SPDX-License-Identifier: AGPL-3.0-or-later
// Traffic between tiers. Boxes are HTML, so that texts keep their size; only the lines behind them are stretched.

import {html, nothing, svg} from './vendor/lit-html.js';
import {repeat} from './vendor/directives/repeat.js';
import {choosing, link} from './address.js';
import * as layout from './layout.js';
import {sign} from './parts.js';
import {parted, rate, serving, some} from './words.js';

// In pixels and in hundredths of a column, as in pictures.css.
const ROW = 64, MIDDLE = 25, BOX = 80;

/** From box to box; a line that is longer goes between the rows, and never behind a box that it has nothing to do with. */
function course({a, b}) {
  const [x1, y1, x2, y2] = [a.column * 100 + BOX, a.row * ROW + MIDDLE, b.column * 100, b.row * ROW + MIDDLE];
  const bend = (x, y, toX, toY) => `C${(x + toX) / 2} ${y} ${(x + toX) / 2} ${toY} ${toX} ${toY}`, gap = 100 - BOX;
  if (b.column === a.column + 1) return `M${x1} ${y1}${bend(x1, y1, x2, y2)}`;
  const lane = y2 + (b.row > a.row ? -ROW : ROW) / 2;
  if (b.column > a.column) return `M${x1} ${y1}${bend(x1, y1, x1 + gap, lane)}H${x2 - gap}${bend(x2 - gap, lane, x2, y2)}`;
  return `M${x1} ${y1}C${x1 + gap / 2} ${y1} ${x1 + gap / 2} ${lane} ${x1} ${lane}H${x2}C${x2 - gap / 2} ${lane} ${x2 - gap / 2} ${y2} ${x2} ${y2}`;
}

const width = bits => 1 + 1.6 * Math.log10(1 + (bits ?? 0) / 1e6);

export function tiers({at, view, focus}, marks) {
  const {boxes, lines, rows, columns} = layout.tiers(view), networks = new Map(view.networks.map(one => [one.network, one]));
  const keyOf = box => (box.side ? box.id : `network/${box.name}`);
  const stop = keyOf(boxes.find(box => keyOf(box) === focus.tiers) ?? boxes.find(box => !box.side) ?? {});
  const isChosen = box => Boolean(at.pick) && layout.pickOf(box) === at.pick;
  const box = one => {
    const pick = layout.pickOf(one), network = networks.get(one.id), [kind, name] = parted(one.name);
    const title = !one.side ? one.name : `${one.side} ${kind === 'border' ? name : one.name}`;
    const nodes = network && serving(network);
    return html`
      <a class="tier ${one.side ? 'outside' : ''}" href=${pick ? choosing(at, isChosen(one) ? '' : pick) : link(at, 'now')}
        data-key=${keyOf(one)} tabindex=${keyOf(one) === stop ? 0 : -1} aria-current=${isChosen(one) || nothing}
        title=${title} .style=${`--column:${one.column};--row:${one.row}`}>
        <b>${sign(network && marks.get(pick))} ${title}</b>
        <span><span class="rate">${rate(one.bits ?? (network && view.seconds ? 0 : null))}</span><span class="soft">${nodes}</span></span>
      </a>`;
  };
  const over = view.seconds ? `what each gets and answers, mean of ${Math.round(view.seconds)} s` : 'no rates just now';
  return html`
    <section id="tiers" aria-labelledby="between">
      <h2 id="between">Traffic between tiers
        <small>${over}${view.seconds && view.unread.length ? `, without ${some(view.unread)}` : ''}</small></h2>
      ${boxes.length ? html`
        <div class="scroll tall"><div class="tiers" data-roving="tiers" .style=${`--columns:${columns};--rows:${rows}`}>
          <svg viewBox="0 0 ${columns * 100 - 100 + BOX} ${rows * ROW}" preserveAspectRatio="none" aria-hidden="true">${lines.map(line => svg`
            <path d=${course(line)} stroke-width=${width(line.bits).toFixed(1)}
              class="${line.bits ? '' : 'idle'} ${isChosen(line.a) || isChosen(line.b) ? 'on' : ''}"/>`)}</svg>
          ${repeat(boxes, one => one.id, box)}
        </div></div>` : html`
        <p class="soft">There is no platform ${view.platform ?? 'yet'}:
          <code>odysseyctl platform apply FILE</code>, or <a href=${link(at, 'change', {of: '+'})}>write its document here</a>.</p>`}
    </section>`;
}
