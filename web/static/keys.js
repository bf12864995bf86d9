// SPDX-License-Identifier: AGPL-3.0-or-later
// The keyboard. No key changes anything in the cluster: they lead, choose and find.

import {PLACES, back, link} from './address.js';

export const KEYS = [
  ['/', 'find a node, host, switch, network or address'],
  ['← → ↑ ↓', 'from cell to cell, and from box to box'],
  ['Enter', 'choose; in a form: plan, or ask'],
  ['Esc', 'back'],
  ['g, then n e c p', 'go to Now, Events, Change, Path'],
  ['?', 'this list'],
];
const SECOND_KEY_MS = 2000;

/** Left and right follow the order of reading; up and down take what is nearest to the eye. */
function neighbour(from, key) {
  const all = [...from.closest('[data-roving]').querySelectorAll('[data-key]')];
  if (key === 'ArrowLeft' || key === 'ArrowRight') return all[all.indexOf(from) + (key === 'ArrowLeft' ? -1 : 1)];
  const here = from.getBoundingClientRect();
  const distance = one => {
    const there = one.getBoundingClientRect();
    const ahead = key === 'ArrowDown' ? there.top - here.bottom : here.top - there.bottom;
    const aside = Math.max(0, there.left - here.right, here.left - there.right);
    return ahead < -1 ? Infinity : ahead + aside + Math.abs(there.left - here.left) / 100;
  };
  const [nearest] = all.map(one => [distance(one), one]).filter(([far]) => far < Infinity).sort((a, b) => a[0] - b[0]);
  return nearest?.[1];
}

export function listen(now, act) {
  let went = -Infinity;

  function pressed({key, target, timeStamp}) {
    const {at, help} = now(), typing = target.matches('input, textarea, select');
    const place = timeStamp - went < SECOND_KEY_MS && Object.keys(PLACES).find(name => name[0] === key);
    went = key === 'g' && !typing ? timeStamp : -Infinity;
    if (key === 'Escape') {
      if (help) act.update({help: false});
      else if (typing) act.focus('main');
      else act.go(back(at), at.pick ? `[data-key="${CSS.escape(at.pick)}"]` : 'main');
    } else if (typing) return false;
    else if (place) act.go(link(at, place), 'main');
    else if (key === '/') act.focus('#find');
    else if (key === '?') act.update({help: !help});
    else if (key.startsWith('Arrow') && target.dataset.key) neighbour(target, key)?.focus();
    else return false;
    return true;
  }

  addEventListener('keydown', event => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.defaultPrevented || event.isComposing) return;
    if (pressed(event)) event.preventDefault();
  });
  // Each picture is one stop for Tab, at the cell where it was left.
  addEventListener('focusin', ({target}) => {
    const picture = target.closest?.('[data-roving]')?.dataset.roving;
    if (picture && target.dataset.key) act.update({focus: {...now().focus, [picture]: target.dataset.key}});
  });
}
