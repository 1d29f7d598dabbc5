// Icons on a grid of 16 by 16. Each tone has its own shape, so that no state depends on colour.

import { h } from './dom.js';

const CIRCLE = 'M1.5 8a6.5 6.5 0 1 0 13 0a6.5 6.5 0 1 0-13 0';

const PATHS = {
  ok: `${CIRCLE}M5.2 8.2l2 2 3.6-4`,
  warning: 'M8 1.8l6.8 12H1.2zM8 6.4v3M8 11.6v.1',
  critical: 'M5.3 1.5h5.4l3.8 3.8v5.4l-3.8 3.8H5.3l-3.8-3.8V5.3zM6 6l4 4M10 6l-4 4',
  busy: `${CIRCLE}M8 4.5V8l2.5 1.5`,
  idle: `${CIRCLE}M5.5 8h5`,
  overview: 'M1 8h3l2.5-5.5 3 11L12 8h3',
  processors: 'M2 2h4.5v4.5H2zM9.5 2H14v4.5H9.5zM2 9.5h4.5V14H2zM9.5 9.5H14V14H9.5z',
  letters: 'M1.5 3h13v10h-13zM2 4l6 5 6-5',
  events: 'M2 3.5h.5M2 8h.5M2 12.5h.5M5.5 3.5H14M5.5 8H14M5.5 12.5H14',
  timers: 'M2.5 9a5.5 5.5 0 1 0 11 0a5.5 5.5 0 1 0-11 0M8 6v3h2.2M6 1.2h4',
  erasures: 'M9.5 2l5 5-7 7h-3l-3-3.5zM5.5 6.5l5 4.5M7.5 14h7',
  actors: 'M6 1.5h4V5H6zM1.5 11h4v3.5h-4zM10.5 11h4v3.5h-4zM8 5v3M3.5 11V8h9v3',
  timeline: 'M4 1.5v13M2.5 4.5h3M2.5 11.5h3M8 4.5h6M8 11.5h4',
  cluster: 'M2 2h12v5H2zM2 9h12v5H2zM4.5 4.5h.1M4.5 11.5h.1',
};

/** @typedef {keyof typeof PATHS} Icon */

/** @param {Icon} name */
export const icon = (name) =>
  h('svg.icon', { viewBox: '0 0 16 16', 'aria-hidden': true }, h('path', { d: PATHS[name] }));
