// Browses and follows events. Following polls for the newest page, so its cost does not grow with the append rate.

/** @import { Content } from './dom.js' */
/** @import { Handling, Overview, StoredEvent } from './types.js' */
import { get, messageOf, readEach, readEvents } from './api.js';
import { h, reload, withValues } from './dom.js';
import { streamCell, tagLinks } from './event.js';
import { dateTime, joined, number, plural } from './format.js';
import { eventsHeading, splitList, suggesting, suggestionList } from './names.js';
import { badge, card, empty, field, link, notice, searchAge, select, tabs } from './parts.js';
import { here, href } from './route.js';
import { readableContexts } from './session.js';
import { PAGE_ROWS, pager, table } from './table.js';

const PREVIEW_CHARACTERS = 160;
/** Longer types wrap, so that the other columns stay in view. */
const TYPE_CHARACTERS_MAX = 24;
/** The marks of dead letters expire, because one of them may replace another without a change in the counts. */
const MARKS_AGE_MS_MAX = 15_000;

/** The parameters of a read that are times, with their labels. */
const TIMES = {
  since: 'Recorded since', until: 'Recorded until', time_since: 'Produced since', time_until: 'Produced until',
};

/**
 * The positions that the latest search has found: one more than a page if there is another page. A refresh reads their
 * events again, because they may have been erased.
 * @type {{key: string, positions: number[], time: number} | undefined}
 */
let cached;
/** @typedef {Map<number, Handling[]>} SetAside The processors that have set events aside, by position. */
/** @type {{key: string, time: number, aside: SetAside} | undefined} */
let cachedAside;
for (const type of ['hashchange', 'reload', 'forget']) {
  addEventListener(type, () => { cached = cachedAside = undefined; });
}

/** @type {(cluster: string, params: Record<string, string | undefined>) => Promise<StoredEvent[]>} */
async function read(cluster, params) {
  const { context, stream, types, tags, from, to, order, follow } = params;
  const key = JSON.stringify([cluster, params]);
  const { positions: known, time = Date.now() } = cached?.key === key ? cached : {};
  const [limit, backwards] = [PAGE_ROWS + 1, Boolean(follow) || !order];
  const times = Object.fromEntries(Object.keys(TIMES).map((name) => [name, params[name]]));
  /** @param {{from?: string | number, to?: string | number}} range */
  const search = (range) => readEvents({ context, stream, limit, backwards, ...times, ...range },
    { types: splitList(types), tags: splitList(tags) });
  let events;
  if (!known?.length) {
    events = known && !follow ? [] : await search({ from, to });
  } else if (times.time_since || times.time_until) {
    // The producer's time has no index, so a search would read all events between the known ones.
    const later = follow ? await search({ from: Math.max(...known) + 1, to }) : [];
    events = [...later, ...await readEach(context, known.slice(0, limit - later.length))];
  } else {
    events = await search({ from: Math.min(...known), to: follow ? to : Math.max(...known) + 1 });
  }
  cached = { key, positions: events.map((it) => it.position), time };
  return events;
}

/**
 * Asks about each event, because a processor's list of dead letters may be far longer than a page, and is truncated.
 * @type {(overview: Overview, context: string | undefined, events: StoredEvent[]) => Promise<SetAside>}
 */
async function setAside({ cluster, processors }, context, events) {
  const counts = processors.filter((it) => it.set_aside.sequences).map((it) => [it.name, it.set_aside.letters]);
  const positions = counts.length ? events.map((it) => it.position) : [];
  const key = JSON.stringify([cluster, context, counts, positions, events.map((it) => it.data_erased)]);
  if (cachedAside?.key === key && Date.now() - cachedAside.time < MARKS_AGE_MS_MAX) return cachedAside.aside;
  const aside = new Map();
  await Promise.all(positions.map(async (position) => {
    /** @type {Handling[]} */
    const all = await get(`/events/${position}/handling`, { context });
    const found = all.filter((it) => it.state === 'set-aside');
    if (found.length) aside.set(position, found);
  }));
  cachedAside = { key, time: Date.now(), aside };
  return aside;
}

/** @param {Handling} handling */
const deadLetterMark = ({ processor: name, sequence, component }) => h('p', {},
  badge('warning', 'set aside'), ' by ', link(href('letter', { name, sequence, component }), joined(name, component)));

/** @type {import('./session.js').View} */
export async function eventsView({ caller, overview, params }) {
  const contexts = readableContexts(caller);
  const { context = contexts.find((it) => it === 'default') ?? contexts[0], stream, order, follow } = params;
  const events = await read(overview.cluster, { ...params, context }).catch(messageOf);
  const searched = !follow && cached?.time;
  const aside = stream && typeof events !== 'string'
    ? await setAside(overview, context, events.slice(0, PAGE_ROWS)).catch(messageOf) : new Map();
  const start = { from: null, to: null, order: null, follow: null };
  const modes = tabs([
    ['Newest first', here(start), !order && !follow],
    ['Oldest first', here({ ...start, order: 'oldest' }), Boolean(order)],
    ['Follow', here({ ...start, follow: true }), Boolean(follow)],
  ]);
  return () => [
    eventsHeading(context, follow && badge('busy', 'following')),
    filters(contexts, { ...params, context }),
    typeof events === 'string' ? notice('critical', events)
      : card(stream ? `History of ${stream}` : 'Log', [searched && searchAge(searched), modes],
        results(events, aside, { ...params, context })),
  ];
}

/** @type {(contexts: string[], params: Record<string, string | undefined>) => Content} */
function filters(contexts, params) {
  /** @type {(name: string, placeholder: string, props?: object) => import('./dom.js').Tag} */
  const text = (name, placeholder, props) => h('input', { name, placeholder, value: params[name], ...props });
  /** @param {string} name */
  const time = (name) => {
    const at = Date.parse(params[name] ?? '');
    return h('input', { name, type: 'datetime-local', step: 1, value: at ? dateTime(at) : '' });
  };
  // The URL has UTC, so that it means the same in every time zone.
  const utc = (local = '') => local && new Date(local).toISOString();
  const onsubmit = withValues((values) => {
    const times = Object.fromEntries(Object.keys(TIMES).map((name) => [name, utc(values[name])]));
    history.pushState(null, '', here({ ...values, ...times, from: null, to: null }));
    reload();
  });
  return h('form.card.filters', { onsubmit, role: 'search' },
    field('Context', select({ name: 'context', value: params.context }, contexts)),
    field('Stream', text('stream', 'any', suggesting('streams'))),
    field('Types', text('types', 'any of: a, b', suggesting('types'))),
    suggestionList(),
    field('Tags', text('tags', 'all of: a, b')),
    h('div.times', {}, Object.entries(TIMES).map(([name, label]) => field(label, time(name))),
      h('button.primary', {}, 'Search')));
}

/**
 * Returns the time by which `time_since` selects. One that `Date` cannot parse, such as a leap second, stays as it is.
 * @param {StoredEvent} event
 */
const produced = ({ recorded, time = recorded }) => (Number.isNaN(Date.parse(time)) ? time : dateTime(time));

/** @type {(events: StoredEvent[], aside: SetAside | string, params: Record<string, string | undefined>) => Content} */
function results(events, aside, { context, stream, order, from, to, time_since, time_until }) {
  if (!events.length) return empty('No event matches.');
  const [rows, next] = [events.slice(0, PAGE_ROWS), events[PAGE_ROWS]];
  /** @param {StoredEvent} it */
  const preview = (it) => (it.data_base64 ? 'binary' : JSON.stringify(it.data)?.slice(0, PREVIEW_CHARACTERS));
  const marks = typeof aside === 'string' ? new Map() : aside;
  return [
    typeof aside === 'string' && h('div.body', {}, notice('warning', `Dead letters are not marked: ${aside}`)),
    table(rows, (it) => it.position, [
      ['Position', ({ position }) => link(href('event', { context, position }), number(position)), 'name'],
      time_since || time_until ? ['Produced', produced] : ['Recorded', (it) => dateTime(it.recorded)],
      rows.some((it) => it.type.length > TYPE_CHARACTERS_MAX)
        ? ['Type', ({ type }) => h('div.clamp', { title: type }, type), 'long'] : ['Type', (it) => it.type],
      stream ? ['Revision', (it) => it.revision, 'number'] : ['Stream', (it) => streamCell(context, it.stream), 'long'],
      marks.size > 0 && ['Dead letter', (it) => marks.get(it.position)?.map(deadLetterMark), 'long'],
      rows.some((it) => it.tags) && ['Tags', (it) => tagLinks(context, it)],
      ['Data', (it) => (it.data_erased ? badge('idle', 'erased') : h('code.clamp', {}, preview(it))), 'text'],
    ]),
    pager(plural(rows.length, 'event'), [
      ['First', Boolean(from ?? to) && here({ from: null, to: null })],
      ['Next', next && here(order ? { from: next.position } : { to: next.position + 1, follow: null })],
    ]),
  ];
}
