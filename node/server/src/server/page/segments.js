// The segments of a processor: a map with one lane for each owner, and a table of those that need attention.

/** @import { Content } from './dom.js' */
/** @import { Page } from './session.js' */
/** @import { Processor, Segment } from './types.js' */
import { ownerClass } from './colours.js';
import { h } from './dom.js';
import { due, joined, lag, number, plural } from './format.js';
import { icon } from './icons.js';
import { card, link, muted, owner, prose, stateBadge, tabs } from './parts.js';
import { here } from './route.js';
import { byUrgency, may, toneOf } from './session.js';
import { paged, table } from './table.js';
import { segmentVerbs } from './verbs.js';

/** Beyond this number of segments, a cell of the map stands for several. */
const MAP_CELLS = 128;
const SEGMENT_ROWS = 10;

/** @param {Segment} segment */
const needsAttention = (segment) => ['critical', 'warning'].includes(toneOf(segment)) || segment.attempt != null;

/** @type {(segments: string | number | null, owner?: string | null) => string} */
const showing = (segments, owner) => here({ segments, owner });

/**
 * Returns the segments that the URL selects: `all`, `behind`, an id, or a range of one owner's ids.
 * @type {(all: Segment[], params: Page['params']) => Segment[]}
 */
function selection(all, { segments, owner }) {
  if (!segments) return all.filter(needsAttention).sort(byUrgency);
  if (segments === 'all') return all;
  if (segments === 'behind') return all.filter((it) => it.lag_events).sort((a, b) => b.lag_events - a.lag_events);
  const [from = 0, to] = segments.split('-').map(Number);
  if (to === undefined) return all.filter((it) => it.id === from);
  return all.filter((it) => it.id >= from && it.id <= to && it.owner === (owner ?? null)).sort(byUrgency);
}

/** @type {(segments: Segment[], selected: string | undefined) => Content} */
function cell(segments, selected) {
  const worst = segments.reduce((a, b) => (byUrgency(a, b) <= 0 ? a : b));
  const isOne = segments.length === 1;
  const ids = isOne ? `${worst.id}` : `${segments[0]?.id}-${segments.at(-1)?.id}`;
  const title = `${isOne ? 'Segment' : `${segments.length} segments in`} ${ids}: ${worst.display_state}`;
  const tone = toneOf(worst);
  const url = showing(ids, isOne ? null : worst.owner);
  return h('a.cell', { key: ids, href: url, title, 'aria-label': title, 'aria-current': ids === selected, class: tone },
    tone !== 'ok' && icon(tone), isOne && ids);
}

/** @type {(page: Page, segments: Segment[]) => Content} */
function segmentMap({ params }, segments) {
  const size = Math.ceil(segments.length / MAP_CELLS);
  const lanes = [...new Set(segments.map((it) => it.owner))].sort().map((name) => {
    const owned = segments.filter((it) => it.owner === name);
    const cells = Array.from({ length: Math.ceil(owned.length / size) },
      (_, at) => cell(owned.slice(at * size, (at + 1) * size), params.segments));
    return h('div.lane', { key: name, class: ownerClass(name) },
      h('div', {}, owner(name), muted(plural(owned.length, 'segment'))), h('div.cells', {}, cells));
  });
  return h('div.map', { class: size > 1 && 'dense' }, lanes,
    size > 1 && muted(`Each cell shows the worst of up to ${size} segments.`));
}

/** @param {Segment} it */
const details = (it) => prose(joined(
  it.reason?.replace('--segment N`', `--segment ${it.id}\``),
  it.attempt && `attempt ${it.attempt}`, it.retry_at && due(it.retry_at)));

/** @type {(page: Page, processor: Processor) => Content} */
export function segmentsCard(page, processor) {
  const { name, segments, definition } = processor;
  const { overview, caller, params } = page;
  const shown = selection(segments, params);
  const troubled = segments.filter(needsAttention).length;
  const behind = segments.filter((it) => it.lag_events).length;
  const one = shown.find((it) => `${it.id}` === params.segments);
  const filters = tabs([
    [`Need attention (${number(troubled)})`, showing(null), !params.segments],
    [`Behind (${number(behind)})`, showing('behind'), params.segments === 'behind'],
    [`All (${number(segments.length)})`, showing('all'), params.segments === 'all'],
  ]);
  return card('Segments', filters, segmentMap(page, segments),
    shown.length > 0 && paged(shown, (rows) => table(rows, (it) => it.id, [
      ['Segment', (it) => link(showing(it.id), joined(`${it.id}`, it.component)), 'name'],
      ['State', stateBadge],
      ['Owner', (it) => [owner(it.owner), muted(it.pinned && ` pinned to ${it.pinned}`)]],
      !definition.instances && ['Epoch', (it) => it.epoch, 'number'],
      ['Token', (it) => number(it.token), 'number'],
      ['Lag', lag, 'number'],
      ['Details', details, 'text'],
    ]), SEGMENT_ROWS),
    one && may(caller, 'operate', name)
      && h('footer', {}, muted(`Change segment ${one.id}`),
        h('div.actions', {}, segmentVerbs(overview, processor, one))));
}
