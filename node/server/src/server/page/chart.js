// A chart of the overview's samples. The pointer or the arrow keys select the same sample in all charts.

/** @import { Sample } from './types.js' */
import { h, redraw } from './dom.js';
import { clock, compact } from './format.js';
import { card, empty, muted } from './parts.js';

/** @type {number | undefined} */
let selectedTime;

/** @param {Sample} [sample] */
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

/**
 * @param {string} title
 * @param {Sample[]} samples
 * @param {(sample: Sample) => number} value
 * @param {(sample: Sample) => string} describe
 */
export function chart(title, samples, value, describe) {
  const [first, last] = [samples[0], samples.at(-1)];
  if (!first || !last || first.time === last.time) return card(title, null, empty('Collecting the first samples…'));
  const top = axisTop(Math.max(2, ...samples.map(value)));
  /** @param {Sample} sample */
  const x = (sample) => 100 * (sample.time - first.time) / (last.time - first.time);
  const line = `M${samples.map((it) => `${x(it).toFixed(2)} ${(100 - 100 * value(it) / top).toFixed(2)}`).join('L')}`;
  const selected = samples.find((sample) => sample.time === selectedTime);
  const plot = {
    viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', tabindex: 0,
    'aria-label': `${title} since ${clock(first.time)}; now ${describe(last)}`,
    onpointerleave: () => choose(),
    onblur: () => choose(),
    /** @param {PointerEvent & {currentTarget: Element}} event */
    onpointermove({ clientX, currentTarget }) {
      const { left, width } = currentTarget.getBoundingClientRect();
      const at = 100 * (clientX - left) / width;
      choose(samples.reduce((a, b) => (Math.abs(x(a) - at) < Math.abs(x(b) - at) ? a : b)));
    },
    /** @param {KeyboardEvent} event */
    onkeydown({ key }) {
      const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
      if (step) choose(samples[samples.indexOf(selected ?? last) + step] ?? selected);
    },
  };
  return card(title, [muted(selected && clock(selected.time)), h('strong', {}, describe(selected ?? last))],
    h('div.chart', {},
      h('div.y', {}, [top, top / 2, 0].map((mark) => h('span', {}, compact(mark)))),
      h('svg', plot,
        h('path.grid', { d: 'M0 0H100M0 50H100M0 100H100' }),
        h('path.area', { d: `${line}V100H0z` }),
        h('path.line', { d: line }),
        selected && h('path.cursor', { d: `M${x(selected)} 0V100` })),
      h('div.x', {}, [first.time, (first.time + last.time) / 2, last.time].map((at) => h('span', {}, clock(at))))));
}
