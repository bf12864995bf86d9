// SPDX-License-Identifier: AGPL-3.0-or-later
// Events, and the transaction behind one with the time of every step.

import {html, nothing} from './vendor/lit-html.js';
import {repeat} from './vendor/directives/repeat.js';
import {back, link} from './address.js';
import {answered, facts, transaction} from './parts.js';
import {clock, lasted} from './words.js';

export function events(state, act) {
  const {at, answers} = state, filtered = words => link(at, 'events', {words});
  const search = event => {
    event.preventDefault();
    act.go(filtered(event.target.elements.words.value.trim()));
  };
  const row = one => html`
    <li aria-current=${(one.tx && one.tx === at.tx) || nothing}>
      <time class="soft">${clock(one.time)}</time> <a class="topic" href=${filtered(one.topic)}>${one.topic}</a>
      <span>${one.text}</span> <span class="soft">${transaction(state, one.tx)}</span></li>`;
  return html`
    <div class=${at.tx ? 'two wide' : ''}>
      <section id="events" aria-labelledby="all-events">
        <h2 id="all-events">Events <small>the newest first${at.words ? '' : '; routine is left out until you ask for it: tx. or scaling.'}</small></h2>
        <form class="row" @submit=${search}>
          <label class="grow">Topic, name or transaction
            <input name="words" .value=${at.words ?? ''} placeholder="node.died h2" maxlength="255" spellcheck="false"></label>
          <button>Search</button>
        </form>
        ${answered(answers.events, ({events: all, next}) => html`
          <ul class="list events">${repeat(all, one => one.index, row)}</ul>
          ${all.length ? nothing : html`<p class="soft">${next ? `None back to event ${next}.` : 'There is none.'}</p>`}
          <p class="buttons">
            ${at.before ? html`<a class="button" href=${filtered(at.words)}>The newest</a>` : nothing}
            ${next ? html`<a class="button" href=${link(at, 'events', {words: at.words, before: next})}>Older ones</a>` : nothing}</p>`)}
      </section>
      ${at.tx ? html`
        <div class="stack side"><section id="chosen" aria-labelledby="the-transaction">
          <h2 id="the-transaction">${at.tx} <small>transaction</small> <a class="aside" href=${back(at)}>close</a></h2>
          ${answered(answers.trace, one => trace(at, one))}
        </section></div>` : nothing}
    </div>`;
}

function said({event, participant, stage, reason}) {
  const words = {
    vote: `${participant} votes ${reason === 'yes' ? 'yes' : `no: ${reason}`}`, done: `${participant} has done ${stage}`,
    stage: `${stage} is done everywhere`,
  };
  return words[event] ?? [participant, event, stage, reason].filter(Boolean).join(' ');
}

function trace(at, one) {
  const whole = one.hops.at(-1).since || 1;
  return html`
    ${facts({
      State: `${one.state}${one.finished ? '' : ', not finished'}`, Reason: one.reason, Began: clock(one.created),
      Participants: one.participants.join(', '), 'Waits for': one.finished ? '' : one.missing.join(', '),
      Degraded: Object.entries(one.degraded ?? {}).map(([name, why]) => `${name}: ${why}`).join('; '),
    })}
    <ol class="trace">${one.hops.map(hop => html`
      <li><span class="soft">${lasted(hop.since)}</span> <span>${said(hop)}</span>
        <i title="took ${lasted(hop.took)}" .style=${`--from:${(hop.since - hop.took) / whole};--took:${hop.took / whole}`}></i></li>`)}
    </ol>
    <p class="buttons"><a class="button" href=${link(at, 'events', {words: one.id, tx: one.id})}>All of its events</a></p>`;
}
