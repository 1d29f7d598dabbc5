// What has happened to the members, the workers and the segments.

/** @import { Content } from './dom.js' */
/** @import { View } from './session.js' */
/** @import { TimelineEntry } from './types.js' */
import { get } from './api.js';
import { h } from './dom.js';
import { clock, dateTime, matches, matchesSegment } from './format.js';
import { icon } from './icons.js';
import { card, empty, heading, link, muted, owner, searchBox } from './parts.js';
import { here, href } from './route.js';
import { paged } from './table.js';

/** All that the cluster keeps. */
const TIMELINE_MAX = 1_024;

/** @type {View} */
export async function timelineView({ params: { processor } }) {
  /** @type {TimelineEntry[]} */
  const all = await get('/timeline', { processor, limit: TIMELINE_MAX });
  return ({ params: { search } }) => {
    const found = all.filter((it) => matchesSegment(search, it.processor, it.segments)
      ?? matches(search, it.text, it.processor, it.kind, it.reason));
    const filter = processor && link(here({ processor: null }), `Only ${processor}: show all`);
    return [
      heading('Timeline', null, [filter, searchBox('Search name, segment or text')]),
      card('Newest first', null,
        search && !found.length ? empty('No entry matches.') : paged(found, (shown) => entries(shown, dateTime))),
    ];
  };
}

/** @type {(latest: TimelineEntry[], processor?: string) => Content} */
export const timelineCard = (latest, processor) =>
  card('Timeline', link(href('timeline', { processor }), 'Show all'), entries(latest, recent, processor));

/** @param {string} time */
const recent = (time) => (dateTime(time).slice(0, 10) === dateTime(Date.now()).slice(0, 10) ? clock : dateTime)(time);

/** @type {(all: TimelineEntry[], when: (time: string) => string, implied?: string) => Content} */
function entries(all, when, implied) {
  if (!all.length) return empty('Nothing has happened.');
  /** @param {TimelineEntry} it */
  const sentence = ({ text, node, from }) =>
    text.split(/([ :,]+)/).map((word) => (word && (word === node || word === from) ? owner(word) : word));
  return h('ol.timeline', {}, all.map((it) => h('li', { key: it.number, class: it.severity },
    h('time', { datetime: it.time, title: dateTime(it.time) }, when(it.time)),
    h('p', {}, (it.severity !== 'ok' || it.kind === 'recovery') && icon(it.severity),
      it.processor && it.processor !== implied && [h('strong', {}, it.processor), ': '],
      sentence(it), it.reason && muted(` · ${it.reason}`)))));
}
