// Charts over time. The pointer or the arrow keys select the same time in all charts.

/** @import { NodeActors, Rates } from './types.js' */
import { ownerClass } from './colours.js';
import { h, redraw } from './dom.js';
import { clock, compact, millis, rate } from './format.js';
import { card, empty, muted, owner } from './parts.js';
import { isGone } from './states.js';

/** The samples of each node that the charts of handlers ask for. */
export const CHART_SAMPLES = 180;

/** @type {number | undefined} */
let selectedTime;

/** @param {{time: number}} [sample] */
function choose(sample) {
  if (selectedTime === sample?.time) return;
  selectedTime = sample?.time;
  redraw();
}

/**
 * Returns a round number for the top of an axis.
 * @param {number} max
 */
function axisTop(max) {
  const unit = 10 ** Math.floor(Math.log10(max));
  return Math.ceil(max / unit) * unit;
}

/** @type {<T extends {time: number}>(samples: T[], time: number) => T | undefined} */
const nearest = (samples, time) =>
  samples.toSorted((a, b) => Math.abs(a.time - time) - Math.abs(b.time - time))[0];

/**
 * Draws one line for each series. A line has a gap where there is no value.
 * @template {{time: number}} T
 * @param {string} title
 * @param {{samples: T[], colour?: string, label?: import('./dom.js').Content}[]} series
 * @param {(sample: T) => number | null} value
 * @param {(sample: T) => string} describe
 */
function lines(title, series, value, describe) {
  const samples = series.toSorted((a, b) => b.samples.length - a.samples.length)[0]?.samples ?? [];
  const [first, last] = [samples[0], samples.at(-1)];
  if (!first || !last || first.time === last.time) return card(title, null, empty('Collecting the first samples…'));
  const end = Math.max(...series.map((it) => it.samples.at(-1)?.time ?? 0));
  const top = axisTop(Math.max(2, ...series.flatMap((it) => it.samples.map((sample) => value(sample) ?? 0))));
  /** @param {T} sample */
  const x = (sample) => Math.max(0, 100 * (sample.time - first.time) / (end - first.time));
  /** @param {T[]} all */
  const path = (all) => all.map((it, at) => {
    const [y, before] = [value(it), all[at - 1]];
    if (y == null) return '';
    return `${before && value(before) != null ? 'L' : 'M'}${x(it).toFixed(2)} ${(100 - 100 * y / top).toFixed(2)}h0`;
  }).join('');
  const selected = selectedTime === undefined ? undefined : nearest(samples, selectedTime);
  /** @param {T[]} all */
  const reading = (all) => {
    const sample = selected ? nearest(all, selected.time) : all.at(-1);
    return h('strong', {}, sample && describe(sample));
  };
  const isOne = !series[0]?.label;
  const plot = {
    viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', tabindex: 0,
    'aria-label': `${title} since ${clock(first.time)}${isOne ? `; now ${describe(last)}` : ', by node'}`,
    onpointerleave: () => choose(),
    onblur: () => choose(),
    /** @param {PointerEvent & {currentTarget: Element}} event */
    onpointermove({ clientX, currentTarget }) {
      const { left, width } = currentTarget.getBoundingClientRect();
      choose(nearest(samples, first.time + (end - first.time) * (clientX - left) / width));
    },
    /** @param {KeyboardEvent} event */
    onkeydown({ key }) {
      const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
      if (step) choose(samples[samples.indexOf(selected ?? last) + step] ?? selected);
    },
  };
  return card(title, [muted(selected && clock(selected.time)), isOne && reading(samples)],
    h('div.chart', {},
      h('div.y', {}, [top, top / 2, 0].map((mark) => h('span', {}, compact(mark)))),
      h('svg', plot,
        h('path.grid', { d: 'M0 0H100M0 50H100M0 100H100' }),
        isOne && h('path.area', { d: `${path(samples)}V100H0z` }),
        series.map((it) => h('path.line', { class: it.colour, d: path(it.samples) })),
        selected && h('path.cursor', { d: `M${x(selected)} 0V100` })),
      h('div.x', {}, [first.time, (first.time + end) / 2, end].map((at) => h('span', {}, clock(at))))),
    !isOne && h('p.legend', {}, series.map((it) => h('span', {}, it.label, ' ', reading(it.samples)))));
}

/**
 * @template {{time: number}} T
 * @param {string} title
 * @param {T[]} samples
 * @param {(sample: T) => number} value
 * @param {(sample: T) => string} describe
 */
export const chart = (title, samples, value, describe) => lines(title, [{ samples }], value, describe);

/** @typedef {{time: number, rates?: Rates}} ActivitySample A sample without rates begins a gap. */

/**
 * The samples that were drawn, by processor and node. A node loses its own when it stops.
 * @type {Map<string, ActivitySample[]>}
 */
const drawn = new Map();
addEventListener('forget', () => drawn.clear());

/** @type {(node: NodeActors, processor: string, since: number) => ActivitySample[]} */
function withEarlierSamples({ node, samples }, processor, since) {
  const key = JSON.stringify([processor, node]);
  const earlier = (drawn.get(key) ?? []).filter(({ time }) => time >= since && time < (samples[0]?.time ?? Infinity));
  const last = earlier.at(-1);
  const all = [...earlier, ...!samples.length && last?.rates ? [{ time: last.time + 1 }] : samples];
  drawn.set(key, all);
  return all;
}

/**
 * Returns the charts of what the handlers of each node have done, for one processor or for all.
 * @type {(nodes: NodeActors[], processor?: string) => import('./dom.js').Tag}
 */
export function activityCharts(nodes, processor = '') {
  const since = Math.min(...nodes.map((it) => it.samples[0]?.time ?? Infinity));
  const series = nodes.flatMap((it) => {
    const samples = withEarlierSamples(it, processor, since);
    const label = [owner(it.node), isGone(it) && muted(` ${it.state}`)];
    return samples.length || isGone(it) ? [{ samples, colour: ownerClass(it.node), label }] : [];
  });
  /** @type {(title: string, field: keyof Rates, format: (value: number) => string) => import('./dom.js').Tag} */
  const of = (title, field, format) => lines(title, series, ({ rates }) => rates?.[field] ?? null, ({ rates }) => {
    const value = rates?.[field];
    return value == null ? '–' : format(value);
  });
  return h('div.columns.charts', {}, of('Handled events/s', 'handled', rate),
    of('Failed attempts/s', 'failed', rate), of('Duration of a call, in ms', 'duration_ms', millis));
}
