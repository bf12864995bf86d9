// SPDX-License-Identifier: AGPL-3.0-or-later
// Change: a form for scale, thresholds and image, or the whole document. Both only lead to a plan.

import {html, nothing} from './vendor/lit-html.js';
import {repeat} from './vendor/directives/repeat.js';
import {link} from './address.js';
import {edited, fields, written} from './draft.js';
import {answered, barred, planning} from './parts.js';
import {proposal} from './plan.js';
import {natural} from './words.js';

const METRICS = [
  'cpuPercent', 'cpuThrottledPercent', 'cpuPressurePercent', 'memoryPercent', 'memoryPressurePercent', 'connections',
  'inboundConnections', 'acceptedPerSecond', 'refusedPerSecond', 'receivedBytesPerSecond', 'sentBytesPerSecond',
];
const NEW = '+';
const EMPTY = written({platform: 'example', networks: {web: {image: 'nginx:1.27', scale: {min: 1, max: 4, count: 2}}}});

export function change(state, act) {
  const {at, me, answers} = state, of = at.of ?? at.platform ?? me.platforms[0] ?? NEW;
  const draft = state.draft.of === of ? state.draft : {mode: state.draft.mode};
  const writing = of === NEW || draft.text !== undefined || draft.mode === 'document';
  const offered = [...new Set([...(at.platform ? [at.platform] : [...me.platforms, NEW]), of])];
  const submit = event => {
    event.preventDefault();
    if (of === NEW && draft.text === undefined) act.edit(of, {text: EMPTY});
    if (!barred(state)) act.planDraft(of);
  };
  const mode = (name, label) => html`
    <button type="button" aria-pressed=${writing === (name === 'document')} ?disabled=${name === 'form' && (of === NEW || draft.text !== undefined)}
      @click=${() => act.update({draft: {...state.draft, mode: name}})}>${label}</button>`;
  const editor = shown => html`
    ${writing ? text(act, of, draft, shown) : form(state, act, of, draft.edits ?? {}, shown)}
    <p class="buttons"><button class="main" ?disabled=${barred(state)}>Plan</button>
      <button type="button" ?disabled=${!draft.of} @click=${act.discard}>Discard what I typed</button>
      <span class="soft">${barred(state) || 'A plan changes nothing.'}</span></p>`;
  return html`
    <div class="halves">
      <section id="change" aria-labelledby="a-change"><h2 id="a-change">Change</h2>
        <form @submit=${submit}>
          <div class="row">
            <label class="grow">Platform
              <select @change=${({target}) => (act.update({proposal: null}), act.go(link(at, 'change', {of: target.value})))}>
                ${offered.map(name => html`<option value=${name} .selected=${name === of}>${name === NEW ? 'a new one' : name}</option>`)}
              </select></label>
            ${mode('form', 'Form')} ${mode('document', 'Document')}
          </div>
          ${of === NEW ? editor(null) : answered(answers.platform?.value?.platform === of || answers.platform?.error ? answers.platform : null, editor)}
        </form>
      </section>
      ${proposal(state, act)}
    </div>`;
}

function text(act, of, draft, shown) {
  const typed = ({target}) => act.edit(of, {text: target.value, base: draft.base ?? JSON.stringify(shown?.document)});
  return html`
    <label>The document of the platform
      <textarea rows="26" spellcheck="false" wrap="off" @input=${typed}
        .value=${draft.text ?? (shown ? written(edited(shown, draft.edits)) : EMPTY)}></textarea></label>`;
}

function form(state, act, of, edits, shown) {
  const networks = Object.entries(shown.document.networks).sort(([a], [b]) => natural(a, b));
  return html`
    ${repeat(networks, ([name]) => name, ([name, network]) => {
      const now = shown.networks.find(one => one.network === name), own = Object.hasOwn(edits, name) ? edits[name] : {};
      const edit = part => act.edit(of, {edits: {...edits, [name]: {...own, ...part}}});
      return fieldset(state, act, {key: `${of}/${name}`, name, automatic: now && 'thresholds' in now, own, edit}, fields(network, now?.count ?? 0));
    })}
    <datalist id="metrics">${METRICS.map(one => html`<option value=${one}></option>`)}</datalist>`;
}

const input = (label, value, typed, {kind = 'number', changed = false} = {}) => html`
  <label class="${kind === 'number' ? 'short' : 'grow'} ${changed ? 'changed' : ''}">${label}
    <input .value=${value} inputmode=${kind === 'number' ? 'decimal' : nothing} list=${kind === 'metric' ? 'metrics' : nothing}
      spellcheck="false" autocomplete="off" @input=${({target}) => typed(target.value)}></label>`;

function fieldset(state, act, {key, name, automatic, own, edit}, before) {
  const values = {...before, ...own}, {thresholds} = values;
  const field = (label, part, kind) => input(label, values[part], typed => edit({[part]: typed}), {kind, changed: values[part] !== before[part]});
  const rule = (one, place) => {
    const part = (label, what, kind) => input(
      label, one[what], typed => edit({thresholds: thresholds.with(place, {...one, [what]: typed})}),
      {kind, changed: one[what] !== before.thresholds[place]?.[what]});
    return html`
      <div class="row" role="group" aria-label="Threshold ${place + 1}">
        ${part('Metric', 'metric', 'metric')} ${part('Target', 'target')} ${part('or above', 'above')} ${part('and below', 'below')}
        <button type="button" aria-label="Take threshold ${place + 1} out" @click=${() => edit({thresholds: thresholds.filter(each => each !== one)})}>✕</button>
      </div>`;
  };
  const hold = () => act.planCall(`holding ${key} at ${values.count}`, 'scaleNetwork', key, {count: Number(values.count || NaN)});
  return html`
    <fieldset><legend>${name}</legend>
      <div class="row">${field('Nodes', 'count')} ${field('Min', 'min')} ${field('Max', 'max')} ${field('Standby', 'standby')}
        ${field('Image', 'image', 'text')}</div>
      ${thresholds.map(rule)}
      <p class="buttons">
        <button type="button" class="plain" @click=${() => edit({thresholds: [...thresholds, {metric: 'cpuPercent', target: '60', above: '', below: ''}]})}>
          + Threshold</button>
        ${automatic ? html`${planning(state, `Hold at ${values.count} …`, hold)}
          <span class="soft">It scales by itself; only a hold keeps a count, for 10 minutes.</span>` : nothing}</p>
    </fieldset>`;
}
