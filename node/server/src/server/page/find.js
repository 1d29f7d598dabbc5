// Finds events by their id. Without a source, the node searches a part of the log for each request.

/** @import { Content } from './dom.js' */
/** @import { StoredEvent } from './types.js' */
import { get, messageOf, readEach } from './api.js';
import { h, redraw, refresh, reload, withValues } from './dom.js';
import { streamCell } from './event.js';
import { dateTime, number } from './format.js';
import { eventsHeading } from './names.js';
import { button, card, empty, field, link, muted, notice, prose, searchAge, select } from './parts.js';
import { here, href } from './route.js';
import { readableContexts } from './session.js';
import { PAGE_ROWS, table } from './table.js';

/** Once an event is found, the search for other sources pauses after so many requests, to spare the node. */
const FURTHER_REQUESTS = 32;
/** A position beyond the head of any log. */
const END = Number.MAX_SAFE_INTEGER;

/**
 * @typedef {object} Search
 * @property {Record<string, string | undefined>} params
 * @property {number} time When it began.
 * @property {number[]} positions
 * @property {number} requestsLeft
 * @property {number | null} [before] Where it continues; null at its end.
 * @property {string} [error]
 */

/**
 * The current search. Refreshes only read its events again, which may have been erased. Leaving the view ends it.
 * @type {Search | undefined}
 */
let current;
for (const type of ['hashchange', 'reload', 'forget']) addEventListener(type, () => { current = undefined; });

/**
 * Makes one request. The node stops at its first match, for which it tries only the likely sources.
 * @param {Search} search
 */
async function advance(search) {
  /** @type {{positions: number[], before: number | null}} */
  const { positions, before } = await get('/events/find', { ...search.params, before: search.before });
  const rest = search.before === undefined ? END : Math.min(...positions);
  search.before = before ?? (positions.length && !search.params.source ? rest : null);
  search.positions = [...new Set([...search.positions, ...positions])].sort((a, b) => a - b);
  if (search.positions.length) search.requestsLeft -= 1;
  if (positions.length) refresh();
}

/** @param {Search} search */
async function run(search) {
  search.requestsLeft = FURTHER_REQUESTS;
  while (search === current && search.before !== null && search.requestsLeft && !search.error) {
    await advance(search).catch((error) => { search.error = messageOf(error); });
    redraw();
  }
}

/** @type {import('./session.js').View} */
export async function findView({ caller, params }) {
  const contexts = readableContexts(caller);
  const { context = contexts.find((it) => it === 'default') ?? contexts[0], id, source } = params;
  if (id && !current) {
    run(current = { params: { context, id, source }, time: Date.now(), positions: [], requestsLeft: 0 });
  }
  const positions = current?.positions ?? [];
  const events = await readEach(context, positions.slice(0, PAGE_ROWS));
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
    current?.error && notice('critical', prose(current.error)),
    current && (events.length > 0 || !current.error)
      && card('Events with this id', searchAge(current.time), results(current, events, positions)),
  ];
}

/** @type {(search: Search, events: StoredEvent[], requested: number[]) => Content} */
function results(search, events, requested) {
  const { before, positions, params: { context } } = search;
  const isComplete = before === null && positions.length === requested.length;
  const rest = before && before !== END ? ` before position ${number(before)}` : '';
  if (!events.length) return empty(isComplete ? 'No event of this context matches.' : `Searching${rest}…`);
  const progress = search.requestsLeft && !search.error ? muted(`Searching for other sources${rest}…`) : [
    muted(`Other sources may have this id${rest}.`),
    !search.error && h('div.actions', {}, button('Search further', () => run(search))),
  ];
  return [table(events, (it) => it.position, [
    ['Position', ({ position }) => link(href('event', { context, position }), number(position)), 'name'],
    ['Recorded', (it) => dateTime(it.recorded)],
    ['Type', (it) => it.type, 'long'],
    ['Stream', (it) => streamCell(context, it.stream), 'long'],
    ['Source', (it) => it.source, 'long'],
  ]), positions.length > PAGE_ROWS ? h('footer', {}, 'More events have this id. Enter a source.')
    : !isComplete && h('footer', {}, progress)];
}
