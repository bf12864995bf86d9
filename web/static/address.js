// SPDX-License-Identifier: AGPL-3.0-or-later
// What is shown stands in the address, behind `#`: a link shows a colleague the same. Pure.

export const PLACES = {now: 'Now', events: 'Events', change: 'Change', path: 'Path'};

/** `{place: 'path', from: 'a'}` of `#/path?from=a`. */
export function parse(hash) {
  const [, place = '', query = ''] = /^#\/([a-z]*)\??(.*)$/s.exec(hash) ?? [];
  const given = [...new URLSearchParams(query)].filter(([, value]) => value);
  return {...Object.fromEntries(given), place: Object.hasOwn(PLACES, place) ? place : 'now'};
}

/** The inverse. Unless `more` says otherwise, the platform stays, and Change opens that of a chosen network. */
export function link(at, place, more = {}) {
  const of = place === 'change' && /^network\/([^/]+)/.exec(at.pick ?? '')?.[1];
  const pairs = Object.entries({platform: at.platform, of, ...more}).filter(([key, value]) => value && key !== 'place');
  const query = pairs.map(([key, value]) => `${key}=${encodeURIComponent(value).replaceAll('%2F', '/')}`).join('&');
  return `#/${place}${query && `?${query}`}`;
}

/** Where `node/shop-app-1`, `network/shop/app`, `host/h1`, `switch/sw1` or `border/edge` is chosen. */
export const choosing = (at, pick) => link(at, 'now', {pick});

/** Where Esc leads: first the choice goes, then the place. */
export function back(at) {
  if (at.tx) return link(at, at.place, {...at, tx: ''});
  return link(at, 'now');
}
