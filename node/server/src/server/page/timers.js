// The pending timers of a context, in the order of their keys.

/** @import { Content } from './dom.js' */
/** @import { Condition, Timer, TimerPage } from './types.js' */
import { get } from './api.js';
import { changeButton } from './change.js';
import { h, withValues } from './dom.js';
import { streamCell } from './event.js';
import { dateTime, number } from './format.js';
import { badge, card, empty, field, heading, muted, notice, prose, select } from './parts.js';
import { here } from './route.js';
import { readableContexts } from './session.js';
import { PAGE_ROWS, pager, table } from './table.js';

/** @type {import('./session.js').View} */
export async function timersView({ caller, params }) {
  const contexts = readableContexts(caller);
  const { context = contexts.find((it) => it === 'default') ?? contexts[0] ?? 'default', prefix, after } = params;
  /** @type {TimerPage} */
  const { timers, next, pending, paused } = await get('/timers', { context, prefix, after, limit: PAGE_ROWS });
  const mayCancel = Boolean(caller.contexts[context]?.includes('append'));
  const onsubmit = withValues((values) => location.assign(here({ ...values, after: null })));
  return () => [
    heading('Timers'),
    paused && notice('warning', prose('Timers are paused in all contexts. None fires until `evener timer resume`.')),
    h('form.card.filters', { onsubmit, role: 'search' },
      field('Context', select({ name: 'context', value: context }, contexts)),
      field('Key prefix', h('input', { name: 'prefix', placeholder: 'any', value: prefix })),
      h('button.primary', {}, 'Search')),
    card('Pending timers', muted('by key'),
      timers.length ? timerTable(timers, context, mayCancel)
        : empty(pending ? 'No timer matches.' : 'No timer is pending.'),
      pending > 0 && pager(`${number(timers.length)} of ${number(pending)} in this context`, [
        ['First', Boolean(after) && here({ after: null })],
        ['Next', next !== null && here({ after: next })],
      ])),
  ];
}

/** @type {(rows: Timer[], context: string, mayCancel: boolean) => Content} */
const timerTable = (rows, context, mayCancel) => table(rows, (it) => it.key, [
  ['Key', (it) => it.key, 'name long'],
  ['Due', (it) => dateTime(it.due)],
  ['Stream', ({ event }) => streamCell(context, event?.subject), 'long'],
  ['Type', ({ event }) => (event ? event.type : badge('idle', 'erased'))],
  ['Conditions', (it) => [
    it.expect.map(({ stream, revision }) =>
      h('p', {}, `if ${stream} ${revision === 'none' ? 'has no events' : `is at revision ${revision}`}`)),
    it.conditions.map((condition) => h('p', {}, describe(condition))),
  ], 'long'],
  mayCancel && ['Action', (it) => cancelButton(context, it.key), 'number'],
]);

/** @param {Condition} condition */
function describe({ criteria, marker }) {
  const items = criteria.map(({ types = [], tags = [] }) =>
    ['an event', types.length && `of type ${types.join(' or ')}`, tags.length && `tagged ${tags.join(' and ')}`]
      .filter(Boolean).join(' '));
  return `unless there is ${items.join(', or ') || 'an event'}${marker ? ` from position ${number(marker)} on` : ''}`;
}

/** Returns a UUID without hyphens. Without TLS, browsers offer `crypto.randomUUID` only on loopback. */
const newId = () =>
  Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, '0')).join('');

/** @type {(context: string, key: string) => Content} */
const cancelButton = (context, key) => changeButton({
  verb: 'Cancel timer',
  subject: key,
  about: 'Ends the timer without appending its event. A timer that is due may fire first.',
  path: `/timers/${encodeURIComponent(key)}`,
  method: 'DELETE',
  destroys: true,
  onlyConfirms: true,
  bodies: () => [{ context, request_id: newId() }],
  outcome: (answer) => (/** @type {{was_pending: boolean}} */ (answer).was_pending ? ''
    : 'the timer had already fired or been cancelled'),
}, 'Cancel');
