// The tables of the workers and the nodes that call handlers, with their slots and their speed.

/** @import { Content } from './dom.js' */
/** @import { Capacity, NodeActors, RemoteWorker } from './types.js' */
import { h } from './dom.js';
import { matches, millis, number, rate } from './format.js';
import { badge, card, muted, owner, processorLink } from './parts.js';
import { stateTone, workerBadge } from './states.js';
import { paged, table } from './table.js';

const CAPACITY_ROWS = 10;

/** @type {Record<string, string>} */
const BREAKERS = {
  closed: 'The worker gets its share of the events.',
  open: 'The worker fails or hangs, so it gets events only if no other worker can.',
  'half-open': 'The worker is on trial: it gets events again, and has not succeeded yet.',
};

/** @param {Capacity} of */
export const slotsInUse = ({ slots, slots_used }) =>
  (slots == null ? number(slots_used) : `${number(slots_used)} of ${number(slots)}`);

/** @type {[title: string, cell: (row: Capacity) => Content, classes: string][]} */
const COLUMNS = [
  ['Slots in use', slotsInUse, 'number'],
  ['Handled/s', ({ rates }) => rate(rates.handled), 'number'],
  ['Failed/s', ({ rates }) => rate(rates.failed), 'number'],
  ['Call', ({ slow, rates: { duration_ms: ms } }) =>
    ms != null && (slow ? badge('warning', `slow: ${millis(ms)}`) : millis(ms)), 'number'],
];

/** @param {NodeActors[]} nodes */
export const remoteWorkers = (nodes) => nodes.flatMap((it) => it.remote_workers);

/** @param {RemoteWorker} worker */
const workerName = ({ name, release }) =>
  h('span.wraps', {}, name, release && h('div', {}, muted(`release ${release}`)));

/** @type {(nodes: NodeActors[], search?: string) => Content} */
export function remoteWorkersCard(nodes, search) {
  const all = remoteWorkers(nodes).filter((it) => matches(search, it.name, it.processor, it.state, it.release));
  return all.length > 0 && card('Connected workers', null, paged(all, (rows) => h('div.compact', {},
    table(rows, (it) => `${it.processor} ${it.name}`, [
      ['Worker', workerName, 'name'],
      ['Processor', (it) => h('span.wraps', {}, processorLink(it.processor))],
      ['State', (it) => badge(stateTone(it), it.state)],
      ['Circuit breaker', ({ circuit_breaker: state }) => h('span', { title: BREAKERS[state] }, state)],
      ['Nodes', (it) => h('span.owners', {}, it.nodes.map((name) => owner(name)))],
      ['Segments', (it) => number(it.segments), 'number'],
      ...COLUMNS,
    ])), CAPACITY_ROWS, 'workers'));
}

/**
 * Returns the card of one processor's coordinators.
 * @param {NodeActors[]} nodes
 */
export function coordinatorsCard(nodes) {
  const all = nodes.flatMap(({ node, coordinators }) => coordinators.map((it) => ({ ...it, node })));
  // The slots of workers are in their own table.
  const columns = COLUMNS.slice(remoteWorkers(nodes).length ? 1 : 0);
  return all.length > 0 && card('Nodes', null, paged(all, (rows) => table(rows, (it) => it.node, [
    ['Node', (it) => owner(it.node), 'name'],
    ['State', workerBadge],
    ['Segments', (it) => number(Object.values(it.segments).reduce((sum, count) => sum + count, 0)), 'number'],
    ...columns,
  ]), CAPACITY_ROWS, 'nodes'));
}
