// What every view needs: the caller's rights and the overview of the cluster.

/** @import { Caller, Cluster, Overview, Processor, ProcessorRow, State, Tone } from './types.js' */
import { get } from './api.js';
import { assignColours } from './colours.js';
import { byName } from './format.js';

/** @typedef {{caller: Caller, overview: Overview}} Session */
/** @typedef {Session & {params: Record<string, string>}} Page */
/**
 * A view loads its data, and returns the function that draws it. It is loaded again at each refresh.
 * @typedef {(page: Page) => Promise<(page: Page) => import('./dom.js').Content>} View
 */

/** @returns {Promise<Session>} */
export async function loadSession() {
  /** @type {Caller} */
  const caller = await get('/caller');
  /** @type {Overview} */
  const overview = await (seesCluster(caller) ? get('/overview') : limitedOverview());
  assignColours(overview);
  overview.nodes.sort(byName);
  return { caller, overview };
}

/** @param {Caller} caller */
export const seesCluster = (caller) => caller.cluster.includes('observe');

/** @param {Caller} caller */
export const isAdmin = (caller) => caller.cluster.includes('admin');

/** @type {(caller: Caller, role: string, processor: string) => boolean} */
export const may = ({ processors }, role, name) =>
  Object.hasOwn(processors, name) && Boolean(processors[name]?.includes(role));

/** @param {Caller} caller */
export const readableContexts = ({ contexts }) => Object.keys(contexts).filter((it) => contexts[it]?.includes('read'));

/**
 * Returns the part of the overview that a token which is limited to contexts may see.
 * @returns {Promise<Overview>}
 */
async function limitedOverview() {
  /** @type {[Cluster, Processor[]]} */
  const [cluster, all] = await Promise.all([get('/status/cluster'), get('/processors')]);
  return { ...cluster, nodes: cluster.members, processors: all.map(summary).sort(byUrgency), samples: [] };
}

/** @type {(processor: Processor) => ProcessorRow} */
export function summary({ segments, ...rest }) {
  const row = { ...rest, segments: segments.length, owners: Object.create(null), lag_events: 0, lag_seconds: 0 };
  for (const { owner, lag_events, lag_seconds } of segments) {
    if (owner) row.owners[owner] = (row.owners[owner] ?? 0) + 1;
    row.lag_events += lag_events;
    row.lag_seconds = Math.max(row.lag_seconds, lag_seconds);
  }
  return row;
}

/** @type {Record<string, Tone>} */
const TONES = {
  'caught-up': 'ok', running: 'ok', replaying: 'busy', preparing: 'busy', moving: 'busy', paused: 'idle',
  replaced: 'idle',
};
const URGENCY = ['critical', 'warning', 'busy', 'idle', 'ok'];

/** @type {(of: State) => Tone} */
export const toneOf = ({ state, display_state }) => (state === display_state ? TONES[state] ?? 'critical' : 'warning');

/** @type {(a: State, b: State) => number} */
export const byUrgency = (a, b) => URGENCY.indexOf(toneOf(a)) - URGENCY.indexOf(toneOf(b));

/**
 * Returns a processor's rank in lists that are cut off: those in trouble, those behind, busy ones, and then idle ones.
 * @param {ProcessorRow} row
 */
export function prominence(row) {
  const { verdict = 'ok', limit, lag_events, rates } = row;
  const isTroubled = verdict !== 'ok' || ['critical', 'warning'].includes(toneOf(row));
  return [isTroubled, limit, lag_events || rates?.handled || rates?.failed, true].findIndex(Boolean);
}

/** @type {(overview: Overview) => (processor: string) => number} */
export function prominenceByName({ processors }) {
  const ranks = new Map(processors.map((it) => [it.name, prominence(it)]));
  return (name) => ranks.get(name) ?? 0;
}
