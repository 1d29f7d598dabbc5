// Browses and follows events. Following polls for the newest page, so its cost does not grow with the append rate.

/** @import { Content } from './dom.js' */
/** @import { StoredEvent } from './types.js' */
import { messageOf, readEvents } from './api.js';
import { h, reload, withValues } from './dom.js';
import { streamLink, tagLinks } from './event.js';
import { dateTime, number, plural } from './format.js';
import { badge, card, empty, field, heading, link, notice, select, tabs } from './parts.js';
import { here, href } from './route.js';
import { readableContexts } from './session.js';
import { PAGE_ROWS, pager, table } from './table.js';

const PREVIEW_CHARACTERS = 160;

/**
 * The latest read, which a refresh reuses. It has one event more than a page if there is another page.
 * @type {{key: string, events: StoredEvent[]} | undefined}
 */
let cached;
for (const type of ['hashchange', 'reload']) addEventListener(type, () => { cached = undefined; });

/** Splits a list that is written like the attribute `tags`, in which `%2C` is a comma within a value. */
const list = (text = '') => text.split(',').map((it) => it.trim()).filter(Boolean)
  .map((it) => it.replace(/(%[\da-f]{2})+/gi, decodeURIComponent));

/** @type {(cluster: string, params: Record<string, string | undefined>) => Promise<StoredEvent[]>} */
async function read(cluster, params) {
  const { context, stream, types, tags, since, until, from, to, order, follow } = params;
  const key = JSON.stringify([cluster, params]);
  const known = cached?.key === key ? cached.events : undefined;
  if (known && !follow) return known;
  const limit = PAGE_ROWS + 1;
  const range = { from: known?.[0] ? known[0].position + 1 : from, to, backwards: Boolean(follow) || !order };
  const events = await readEvents({ context, stream, since, until, limit, ...range },
    { types: list(types), tags: list(tags) });
  cached = { key, events: [...events, ...known ?? []].slice(0, limit) };
  return cached.events;
}

/** @type {import('./session.js').View} */
export async function eventsView({ caller, overview, params }) {
  const contexts = readableContexts(caller);
  const { context = contexts.find((it) => it === 'default') ?? contexts[0], stream, order, follow } = params;
  const events = await read(overview.cluster, { ...params, context }).catch(messageOf);
  const start = { from: null, to: null, order: null, follow: null };
  const modes = tabs([
    ['Newest first', here(start), !order && !follow],
    ['Oldest first', here({ ...start, order: 'oldest' }), Boolean(order)],
    ['Follow', here({ ...start, follow: true }), Boolean(follow)],
  ]);
  return () => [
    heading('Events', follow && badge('busy', 'following')),
    filters(contexts, { ...params, context }),
    typeof events === 'string' ? notice('critical', events)
      : card(stream ? `History of ${stream}` : 'Log', modes, results(events, { ...params, context })),
  ];
}

/** @type {(contexts: string[], params: Record<string, string | undefined>) => Content} */
function filters(contexts, params) {
  /** @type {(name: string, placeholder: string) => import('./dom.js').Tag} */
  const text = (name, placeholder) => h('input', { name, placeholder, value: params[name] });
  /** @param {string} name */
  const time = (name) => {
    const at = Date.parse(params[name] ?? '');
    return h('input', { name, type: 'datetime-local', step: 1, value: at ? dateTime(at) : '' });
  };
  // The URL has UTC, so that it means the same in every time zone.
  const utc = (local = '') => local && new Date(local).toISOString();
  const onsubmit = withValues((values) => {
    const range = { since: utc(values.since), until: utc(values.until), from: null, to: null };
    history.pushState(null, '', here({ ...values, ...range }));
    reload();
  });
  return h('form.card.filters', { onsubmit, role: 'search' },
    field('Context', select({ name: 'context', value: params.context }, contexts)),
    field('Stream', text('stream', 'any')),
    field('Types', text('types', 'any of: a, b')),
    field('Tags', text('tags', 'all of: a, b')),
    field('Since', time('since')),
    field('Until', time('until')),
    h('button.primary', {}, 'Search'));
}

/** @type {(events: StoredEvent[], params: Record<string, string | undefined>) => Content} */
function results(events, { context, stream, order, from, to }) {
  if (!events.length) return empty('No event matches.');
  const [rows, next] = [events.slice(0, PAGE_ROWS), events[PAGE_ROWS]];
  /** @param {StoredEvent} it */
  const preview = (it) => (it.data_base64 ? 'binary' : JSON.stringify(it.data)?.slice(0, PREVIEW_CHARACTERS));
  return [
    table(rows, (it) => it.position, [
      ['Position', ({ position }) => link(href('event', { context, position }), number(position)), 'name'],
      ['Recorded', (it) => dateTime(it.recorded)],
      ['Type', (it) => it.type],
      stream ? ['Revision', (it) => it.revision, 'number'] : ['Stream', (it) => streamLink(context, it)],
      rows.some((it) => it.tags) && ['Tags', (it) => tagLinks(context, it)],
      ['Data', (it) => (it.data_erased ? badge('idle', 'erased') : h('code.clamp', {}, preview(it))), 'text'],
    ]),
    pager(plural(rows.length, 'event'), [
      ['First', Boolean(from ?? to) && here({ from: null, to: null })],
      ['Next', next && here(order ? { from: next.position } : { to: next.position + 1, follow: null })],
    ]),
  ];
}
