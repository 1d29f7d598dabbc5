// The table of segment workers.

/** @import { Content } from './dom.js' */
/** @import { FailingKeys } from './failing-keys.js' */
/** @import { Page } from './session.js' */
/** @import { LastError, NodeActors, SegmentWorker } from './types.js' */
import { h } from './dom.js';
import { duration, joined, matches, matchesSegment, millis, number, plural, rate } from './format.js';
import { card, empty, link, muted, owner } from './parts.js';
import { href } from './route.js';
import { may, prominenceByName } from './session.js';
import { workerBadge } from './states.js';
import { paged, table } from './table.js';

const TITLE = 'Segment workers';
const WORKER_ROWS = 8;
/** An older error has its age beside it. */
const FRESH_MS = 10_000;

/** @param {LastError} error */
const errorText = ({ text, age_ms }) =>
  (age_ms != null && age_ms > FRESH_MS ? `${text} (${duration(age_ms / 1_000)} ago)` : text);

/** @param {LastError} error */
export const errorOfEvent = (error) =>
  (error.position == null ? errorText(error) : `event ${number(error.position)}: ${errorText(error)}`);

/** @type {(event: {position: number, key: string | null}) => Content} */
const eventName = ({ position, key }) =>
  [key && [h('strong', {}, key), ' · '], `event ${number(position)}`];

/** @param {NonNullable<SegmentWorker['failing']>} event */
function nextAttempt({ retry_in_ms: wait, lent_to }) {
  if (wait == null) return 'needs an operator';
  return `next attempt ${wait < 100 ? 'now' : `in ${duration(wait / 1_000)}`}${lent_to ? ` on ${lent_to}` : ''}`;
}

/** @param {SegmentWorker} worker */
const failingEvent = ({ state, failing }) => (state === 'hung' ? null : failing);

/**
 * Returns the last error, unless it would appear to belong to another event.
 * @param {SegmentWorker} worker
 */
function relatedError(worker) {
  const { state, current, last_error: error } = worker;
  const event = failingEvent(worker) ?? current;
  if (error?.position == null) return error;
  return (event ? event.position === error.position : state !== 'catching-up') ? error : null;
}

/** @type {(worker: SegmentWorker, mayRead: boolean) => Content} */
function doing(worker, mayRead) {
  const { processor: name, severity, current, remote_worker, moving_to, set_aside: { sequences, letters } } = worker;
  const [fails, error] = [failingEvent(worker), relatedError(worker)];
  const event = fails ?? current;
  const facts = joined(
    fails?.attempts && plural(fails.attempts, 'failure'),
    !fails && current && `running for ${millis(current.elapsed_ms)}`,
    !fails && current && current.attempt > 1 && `attempt ${current.attempt}`, fails && nextAttempt(fails),
    fails?.queued && `${plural(fails.queued, 'event')} behind it`,
    // A failure may have happened in another worker than the one that has the segment now.
    !fails && remote_worker && `worker ${remote_worker}`, moving_to && `moves to ${moving_to}`);
  const aside = `${plural(sequences, 'key')} with ${plural(letters, 'event')} set aside in this segment`;
  return [
    facts && h('p', {}, event && [eventName(event), ' · '], facts),
    error && h('p.error.clamp', { class: severity === 'ok' && 'muted' }, (event ? errorText : errorOfEvent)(error)),
    sequences > (fails ? 1 : 0) && h('p', {}, mayRead ? link(href('letters', { name }), aside) : muted(aside)),
  ];
}

/**
 * Returns the segment workers that the search finds, also by one of the keys that it has found.
 * @type {(node: NodeActors, search: string | undefined, found: FailingKeys | undefined) => SegmentWorker[]}
 */
export function matchingWorkers({ node, workers }, search, found) {
  const ofKeys = new Set(found?.keys.map((it) => `${it.processor}/${it.segment}`));
  return workers.filter((it) => ofKeys.has(`${it.processor}/${it.segment}`)
    || matchesSegment(search, it.processor, [it.segment])
    || matches(search, it.processor, node, it.state, it.remote_worker, (failingEvent(it) ?? it.current)?.key,
      relatedError(it)?.text));
}

/** @type {(page: Page, nodes: NodeActors[], found: FailingKeys | undefined) => Content} */
export function workersCard({ caller, overview, params: { search } }, nodes, found) {
  const [rank, prominence] = [{ critical: 0, warning: 1, ok: 2 }, prominenceByName(overview)];
  const rows = nodes.flatMap((of) => matchingWorkers(of, search, found).map((it) => ({ ...it, node: of.node })))
    .sort((a, b) => rank[a.severity] - rank[b.severity] || prominence(a.processor) - prominence(b.processor)
      || a.processor.localeCompare(b.processor) || a.segment - b.segment);
  const listed = nodes.reduce((sum, it) => sum + it.workers.length, 0);
  const owned = nodes.reduce((sum, it) => sum + it.segments, 0);
  const part = owned > listed && `the ${number(listed)} most urgent of ${number(owned)}`;
  if (!listed) return card(TITLE, null, empty('No segment is owned.'));
  if (!rows.length) return card(TITLE, muted(part), empty(found ? 'No segment worker matches.' : 'Searching…'));
  const troubled = rows.filter((it) => it.severity !== 'ok').length;
  const summary = joined(troubled ? `${number(troubled)} in trouble` : 'none in trouble', part);
  return card(TITLE, muted(summary), paged(rows, (shown) => table(shown, (it) => `${it.processor}/${it.segment}`, [
    ['Segment', ({ processor: name, segment }) =>
      h('span.wraps', {}, link(href('processor', { name, segments: segment }), `${name}/${segment}`)), 'name'],
    ['Node', (it) => owner(it.node)],
    ['State', workerBadge],
    ['Handled/s', (it) => rate(it.rates.handled), 'number'],
    ['Failed/s', (it) => rate(it.rates.failed), 'number'],
    ['Call', ({ rates }) => rates.duration_ms != null && millis(rates.duration_ms), 'number'],
    ['Event and last error', (it) => doing(it, may(caller, 'read', it.processor)), 'text'],
  ]), WORKER_ROWS));
}
