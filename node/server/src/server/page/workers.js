// The table of segment workers, and the words for their states.

/** @import { Content } from './dom.js' */
/** @import { Page } from './session.js' */
/** @import { LastError, NodeActors, SegmentWorker, Tone, Verdict } from './types.js' */
import { h } from './dom.js';
import { duration, joined, matches, millis, number, plural, rate } from './format.js';
import { badge, card, empty, link, muted, owner } from './parts.js';
import { href } from './route.js';
import { paged, table } from './table.js';

const TITLE = 'Segment workers';
const WORKER_ROWS = 8;
/** An older error has its age beside it. */
const FRESH_MS = 10_000;

/**
 * The states of segment workers, of coordinators and of nodes.
 * @type {Record<string, string>}
 */
export const STATES = {
  handling: 'The segment worker has a call, or has just had some.',
  idle: 'The segment worker waits for events.',
  retrying: 'An event has failed. Its key backs off until the next attempt, and other keys go on.',
  dead: 'An event has used all its attempts. Its key waits for an operator, and other keys go on.',
  stalled: 'The whole segment waits: for a failed event, for a handler that can be called, or at a limit.',
  flooded: 'The whole segment pauses, because many of its keys fail.',
  hung: 'A call has not returned within 30 s, or its remote worker has missed a deadline.',
  moving: 'The segment is being handed over to another node, split or merged.',
  preparing: 'The segment waits for the hook of a replay, or for its database.',
  paused: 'An operator has paused the processor.',
  ejected: 'Calls fail on this node and succeed on others, so it gets no segments until it passes a trial.',
  limited: 'The calls are paced, for the service of the handler or by the rate limit of its program.',
  'on-trial': 'This node was ejected, and has segments again to show that it works.',
  outage: 'No call succeeds on any node. Check what all handlers depend on.',
  'no-segments': 'The node could run the processor, but owns none of its segments.',
  unreachable: 'This node does not answer. Its segments move once its session ends.',
  down: 'This node has stopped or crashed, and owns no segments.',
  drained: 'An operator has moved all segments off this node.',
  stopping: 'This node is handing its segments over.',
};

/** @type {Record<string, Tone>} */
const TONES = { handling: 'ok', moving: 'busy', preparing: 'busy' };

/** @type {(of: {state: string, severity: Verdict}) => Tone} */
export const stateTone = ({ state, severity }) => (severity === 'ok' ? TONES[state] ?? 'idle' : severity);

/** @param {{state: string, severity: Verdict}} of */
export const workerBadge = (of) => h('span', { title: STATES[of.state] }, badge(stateTone(of), of.state));

/** @param {LastError} error */
export const errorText = ({ text, age_ms }) =>
  (age_ms != null && age_ms > FRESH_MS ? `${text} (${duration(age_ms / 1_000)} ago)` : text);

/** @type {(event: {position: number, key: string | null}) => Content} */
const eventName = ({ position, key }) =>
  [key && [h('strong', {}, key), ' · '], `event ${number(position)}`];

/** @param {NonNullable<SegmentWorker['failing']>} event */
function nextAttempt({ retry_in_ms: wait, lent_to }) {
  if (wait == null) return 'needs an operator';
  return `next attempt ${wait < 100 ? 'now' : `in ${duration(wait / 1_000)}`}${lent_to ? ` on ${lent_to}` : ''}`;
}

/** @param {SegmentWorker} worker */
function doing({ state, severity, current, failing, last_error, remote_worker, moving_to, set_aside }) {
  const fails = state !== 'hung' && failing;
  const event = fails || current;
  const facts = joined(
    fails ? plural(fails.attempts, 'failure') : current && `running for ${millis(current.elapsed_ms)}`,
    !fails && current && current.attempt > 1 && `attempt ${current.attempt}`, fails && nextAttempt(fails),
    set_aside.letters > 1 && `${number(set_aside.letters)} events wait`,
    // A failure may have happened in another worker than the one that has the segment now.
    !fails && remote_worker && `worker ${remote_worker}`, moving_to && `moves to ${moving_to}`);
  return [
    facts && h('p', {}, event && [eventName(event), ' · '], facts),
    last_error && h('p.error.clamp', { class: severity === 'ok' && 'muted' }, errorText(last_error)),
  ];
}

/** @type {(page: Page, nodes: NodeActors[]) => Content} */
export function workersCard({ overview, params }, nodes) {
  const all = nodes.flatMap(({ node, workers }) => workers.map((worker) => ({ ...worker, node })));
  const rank = { critical: 0, warning: 1, ok: 2 };
  const rows = all
    .filter((it) => matches(params.search, it.processor, it.node, it.state, it.failing?.key, it.last_error?.text))
    .sort((a, b) => rank[a.severity] - rank[b.severity] || a.processor.localeCompare(b.processor)
      || a.segment - b.segment);
  if (!rows.length) return card(TITLE, null, empty(all.length ? 'No segment worker matches.' : 'No segment is owned.'));
  const troubled = rows.filter((it) => it.severity !== 'ok').length;
  const owned = nodes.reduce((sum, it) => sum + it.segments, 0);
  const summary = joined(troubled ? `${number(troubled)} in trouble` : 'none in trouble',
    owned > all.length && `the ${number(all.length)} most urgent of ${number(owned)}`);
  return card(TITLE, muted(summary), paged(rows, (shown) => table(shown, (it) => `${it.processor}/${it.segment}`, [
    ['Segment', ({ processor: name, segment }) =>
      link(href('processor', { name, segments: segment }), `${name}/${segment}`), 'name'],
    ['Node', (it) => owner(overview, it.node)],
    ['State', workerBadge],
    ['Handled/s', (it) => rate(it.rates.handled), 'number'],
    ['Failed/s', (it) => rate(it.rates.failed), 'number'],
    ['Call', ({ rates }) => rates.duration_ms != null && millis(rates.duration_ms), 'number'],
    ['Event and last error', doing, 'text'],
  ]), WORKER_ROWS));
}
