// One event: its attributes, its payload, and how far each processor is with it.

/** @import { Content } from './dom.js' */
/** @import { Handling, Payload, StoredEvent, Tree } from './types.js' */
import { get, messageOf, readEvent } from './api.js';
import { h } from './dom.js';
import { eraseButton } from './erasures.js';
import { firstLine, number } from './format.js';
import { card, empty, heading, link, muted, processorLink, terms } from './parts.js';
import { href } from './route.js';
import { isAdmin } from './session.js';
import { paged, table } from './table.js';
import { handlingBadge, meaning, treeCard } from './tree.js';

/** @type {(context: string | undefined, stream: string | undefined) => Content} */
export const streamLink = (context, stream) =>
  stream && link(href('events', { context, stream, order: 'oldest' }), stream);

/** @type {typeof streamLink} */
export const streamCell = (context, stream) => stream && h('div.clamp', { title: stream }, streamLink(context, stream));

/** @type {(context: string | undefined, event: StoredEvent) => Content} */
export const tagLinks = (context, event) => event.tags && h('span.tags', {},
  event.tags.split(',').map((tags) => link(href('events', { context, tags }), decodeURIComponent(tags))));

/** @param {Payload} of */
export function payload({ data, data_base64, data_erased }) {
  if (data_erased) return empty('The payload and the extensions of this event are erased.');
  const text = data_base64 ? `Binary, in base64:\n${data_base64}` : JSON.stringify(data, null, 2);
  return text ? h('pre', { tabindex: 0 }, text) : empty('This event has no payload.');
}

/** @type {import('./session.js').View} */
export async function eventView({ caller, params: { context, position = '0' } }) {
  /** @type {Handling[]} */
  const handling = await get(`/events/${Number(position)}/handling`, { context });
  const event = await readEvent(context, Number(position));
  if (!event) throw new Error(`this node has no event at position ${position} yet`);
  /** @type {Tree | string} */
  const tree = await get(`/events/${Number(position)}/tree`, { context }).catch(messageOf);
  const links = new Map([['stream', streamLink(context, event.stream)], ['tags', tagLinks(context, event)]]);
  const attributes = Object.entries(event)
    .filter(([name]) => !['data', 'data_base64', 'data_erased', 'specversion'].includes(name));
  return () => [
    heading(event.type,
      muted([`event ${number(event.position)} of `, link(href('events', { context }), context ?? 'default')]),
      isAdmin(caller) && !event.data_erased && eraseButton(context, event.position)),
    h('div.columns', {},
      card('Attributes', null,
        terms('facts', attributes.map(([name, value]) =>
          [name, links.get(name) ?? (typeof value === 'string' ? value : JSON.stringify(value))]))),
      card('Payload', null, payload(event))),
    treeCard(tree),
    card('Processors of this context', null,
      handling.length ? paged(handling, handlingTable) : empty('There are none.')),
  ];
}

/** @param {Handling[]} rows */
const handlingTable = (rows) => table(rows, (it) => it.processor, [
  ['Processor', (it) => [processorLink(it.processor), muted(it.component && ` · ${it.component}`)], 'name'],
  ['State', handlingBadge],
  ['Segment', ({ processor: name, segment }) =>
    segment != null && link(href('processor', { name, segments: segment }), segment), 'number'],
  ['Sequence', ({ processor: name, state, sequence, component }) =>
    (state === 'set-aside' ? link(href('letter', { name, sequence, component }), sequence || '(unnamed)') : sequence),
  'long'],
  ['Meaning', (it) => muted(it.cause ? firstLine(it.cause) : meaning(it)), 'text'],
]);
