// The charts. Pointing at one of them shows that moment's values in all.

/** @import { Sample } from './api.js' */
import { byId, element, offerPlaces, update } from './dom.js';
import * as format from './format.js';

/** @typedef {Exclude<keyof Sample, 'is_complete'>} Figure */
/**
 * @typedef {object} Chart
 * @property {string} title
 * @property {Figure} field
 * @property {string} unit
 * @property {format.Format} text
 * @property {(peak: number) => number} top The value at the upper edge.
 * @property {(value: number) => number} [scale] Linear by default.
 * @property {Figure} [median] A second line.
 */

const SPAN_MS_MIN = 30_000;
const SPAN_MS_MAX = 300_000;
/** Samples that are further apart are not joined by a line. */
const GAP_MS = 7000;

/** @type {Chart[]} */
const CHARTS = [
  { title: 'Requests', field: 'requests_per_second', unit: 'per second', text: format.count, top: roundUp },
  { title: 'Hit ratio', field: 'hit_ratio', unit: 'of reads', text: format.percent, top: () => 1 },
  { title: 'Evictions', field: 'evictions_per_second', unit: 'per second', text: format.count, top: roundUp },
  {
    title: 'Latency, without commit',
    field: 'p99_us',
    median: 'p50_us',
    unit: 'p99',
    text: format.micros,
    top: roundUp,
    scale: Math.log1p,
  },
  {
    title: 'Commit of a write',
    field: 'commit_p99_us',
    median: 'commit_p50_us',
    unit: 'p99',
    text: format.micros,
    top: roundUp,
  },
  {
    title: 'Wait for forwarded commands',
    field: 'wait_p99_us',
    median: 'wait_p50_us',
    unit: 'p99',
    text: format.micros,
    top: roundUp,
  },
  {
    title: 'Memory',
    field: 'used_bytes',
    unit: 'on all nodes',
    text: format.bytes,
    top: (peak) => 2 ** Math.ceil(Math.log2(peak)),
  },
];

/** @type {Sample[]} */
let samples = [];
/** @type {Sample | undefined} */
let pointed;

/**
 * Samples that are already drawn are kept, because a node that goes down takes its share of the history with it.
 * @type {(reported: Sample[]) => void}
 */
export function showCharts(reported) {
  const end = reported.at(-1)?.time_ms ?? 0;
  // The last sample is taken anew, in case a node was late with it.
  const kept = samples.slice(0, -1).filter((sample) => sample.time_ms < end);
  const added = reported.filter((sample) => sample.time_ms > (kept.at(-1)?.time_ms ?? 0));
  samples = [...kept, ...added].filter((sample) => sample.time_ms >= end - SPAN_MS_MAX);
  pointed = samples.find((sample) => sample.time_ms === pointed?.time_ms);
  draw();
}

/** @type {() => void} */
export function offerMoments() {
  offerPlaces(byId('charts'), {
    count: () => samples.length,
    rowLength: () => 0,
    chosen: () => (pointed ? samples.indexOf(pointed) : null),
    under: ({ target, clientX }) => {
      const box = target instanceof Element && target.closest('svg')?.getBoundingClientRect();
      return box ? samples.findIndex((sample) => x(sample) >= (100 * (clientX - box.left)) / box.width) : null;
    },
    choose: (index) => {
      pointed = index === null ? undefined : samples[index];
      draw();
    },
  });
}

/** @type {() => number} */
function spanMs() {
  return Math.max(SPAN_MS_MIN, (samples.at(-1)?.time_ms ?? 0) - (samples[0]?.time_ms ?? 0));
}

/**
 * A sample's place in a chart, from 0 to 100.
 * @type {(sample: Sample) => number}
 */
function x(sample) {
  return 100 - (100 * ((samples.at(-1)?.time_ms ?? 0) - sample.time_ms)) / spanMs();
}

/** @type {() => void} */
function draw() {
  update(byId('charts'), CHARTS.map(card));
  byId('charts-note').hidden = samples.slice(1).every((sample) => sample.is_complete);
}

/** @type {(chart: Chart) => HTMLElement} */
function card({ title, field, median, unit, text, top, scale = Number }) {
  const ceiling = top(Math.max(1, ...samples.map((sample) => sample[field] ?? 0)));
  /** @type {(value: number) => number} */
  const y = (value) => 100 - (100 * scale(value)) / scale(ceiling);
  const shown = pointed ?? samples.at(-1);

  const plot = shape('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', 'aria-hidden': 'true' });
  const gaps = samples.map((sample, index) =>
    sample.is_complete || index === 0 ? '' : `M${x(samples[index - 1])},0H${x(sample)}V100H${x(samples[index - 1])}Z`,
  );
  plot.append(shape('path', { class: 'incomplete', d: gaps.join('') }));
  for (const series of median ? [field, median] : [field]) {
    const tone = series === median ? 'second' : '';
    for (const run of runs(series)) {
      const line = `M${run.map((sample) => `${x(sample)},${y(sample[series] ?? 0)}`).join('L')}h0`;
      plot.append(shape('path', { class: `area ${tone}`, d: `${line}V100H${x(run[0])}Z` }));
      plot.append(shape('path', { class: tone, d: line }));
    }
  }
  if (pointed) plot.append(shape('path', { class: 'cursor', d: `M${x(pointed)},0V100` }));

  const note = element('small', '', unit);
  if (median) note.append(' · ', element('span', 'second', `${format.optional(shown?.[median], text)} median`));
  const ends = [`${format.duration(spanMs() / 1000)} ago`, pointed ? format.time(pointed.time_ms) : 'now'];
  return element(
    'div',
    'card chart',
    element('h2', '', title),
    element('p', 'reading', format.optional(shown?.[field], text), ' ', note),
    element('small', 'scale', scale === Math.log1p ? 'log scale · ' : '', text(ceiling)),
    plot,
    element('p', 'axis', ...ends.map((label) => element('small', '', label))),
  );
}

/**
 * The unbroken runs of samples that have a value.
 * @type {(field: Figure) => Sample[][]}
 */
function runs(field) {
  /** @type {Sample[][]} */
  const found = [];
  let previous = 0;
  for (const sample of samples.filter((sample) => sample[field] !== null)) {
    if (sample.time_ms - previous > GAP_MS) found.push([]);
    found.at(-1)?.push(sample);
    previous = sample.time_ms;
  }
  return found;
}

/** @type {(peak: number) => number} */
function roundUp(peak) {
  const magnitude = 10 ** Math.floor(Math.log10(peak));
  return Math.ceil(peak / magnitude) * magnitude;
}

/** @type {(tag: string, attributes: Record<string, string>) => SVGElement} */
function shape(tag, attributes) {
  const made = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  return made;
}
