// Finds events by their id. Without a source, the node searches a part of the log for each request.

/** @import { Content } from './dom.js' */
/** @import { StoredEvent } from './types.js' */
import { get, messageOf, readEvent } from './api.js';
import { h, redraw, reload, withValues } from './dom.js';
import { streamCell } from './event.js';
import { dateTime, number } from './format.js';
import { eventsHeading } from './names.js';
import { card, empty, field, link, notice, prose, select } from './parts.js';
import { here, href } from './route.js';
import { readableContexts } from './session.js';
import { PAGE_ROWS, table } from './table.js';

/** @typedef {{before?: number | null, events?: StoredEvent[], hasMore?: boolean, error?: string}} Search */

/**
 * The current search. Refreshes do not repeat it, and leaving the view ends it.
 * @type {Search | undefined}
 */
let current;
for (const type of ['hashchange', 'reload']) addEventListener(type, () => { current = undefined; });

/** @type {(search: Search, params: Record<string, string | undefined>) => Promise<void>} */
async function run(search, params) {
  while (search === current && !search.events && !search.error) {
    try {
      /** @type {{positions: number[], before: number | null}} */
      const { positions, before } = await get('/events/find', { ...params, before: search.before });
      const events = await Promise.all(positions.slice(0, PAGE_ROWS).map((it) => readEvent(params.context, it)));
      const hasMore = positions.length > PAGE_ROWS;
      Object.assign(search, before == null ? { events: events.filter(Boolean), hasMore } : { before });
    } catch (error) {
      search.error = messageOf(error);
    }
    redraw();
  }
}

/** @type {import('./session.js').View} */
export async function findView({ caller, params }) {
  const contexts = readableContexts(caller);
  const { context = contexts.find((it) => it === 'default') ?? contexts[0], id, source } = params;
  if (id && !current) run(current = {}, { context, id, source });
  const onsubmit = withValues((values) => {
    history.pushState(null, '', here(values));
    reload();
  });
  return () => [
    eventsHeading(context),
    h('form.card.filters', { onsubmit, role: 'search' },
      field('Context', select({ name: 'context', value: context }, contexts)),
      field('Id', h('input', { name: 'id', required: true, value: id })),
      field('Source', h('input', { name: 'source', placeholder: 'any', value: source })),
      h('button.primary', {}, 'Search')),
    current && (current.error ? notice('critical', prose(current.error))
      : card('Events with this id', null, results(current, context))),
  ];
}

/** @type {(search: Search, context: string | undefined) => Content} */
function results({ before, events, hasMore }, context) {
  if (!events) return empty(before ? `Searching before position ${number(before)}…` : 'Searching…');
  if (!events.length) return empty('No event of this context matches.');
  return [table(events, (it) => it.position, [
    ['Position', ({ position }) => link(href('event', { context, position }), number(position)), 'name'],
    ['Recorded', (it) => dateTime(it.recorded)],
    ['Type', (it) => it.type, 'long'],
    ['Stream', (it) => streamCell(context, it.stream), 'long'],
    ['Source', (it) => it.source, 'long'],
  ]), hasMore && h('footer', {}, 'More events have this id. Enter a source.')];
}
