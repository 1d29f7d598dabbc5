// The tree of an event: its causes and effects, with what each processor did and what became of each timer.

/** @import { Content } from './dom.js' */
/** @import { Handling, Tone, Tree, TreeEvent, TreeTimer } from './types.js' */
import { h } from './dom.js';
import { dateTime, duration, firstLine, joined, number, plural } from './format.js';
import { badge, card, link, muted, notice, processorLink, prose } from './parts.js';
import { href } from './route.js';

/** Deeper events are not indented further, so that a long chain stays readable. */
const INDENTS_MAX = 8;

/** @type {Record<string, [Tone, string]>} */
const HANDLINGS = {
  handled: ['ok', 'Its handler succeeded'],
  skipped: ['warning', 'Skipped by its handler, a policy or an operator'],
  'before-start': ['idle', 'Precedes the processor’s start'],
  passed: ['ok', 'Handled, unless it was skipped or precedes the processor’s start'],
  pending: ['busy', 'Not recorded as handled yet'],
  failing: ['critical', 'Its failure blocks the segment'],
  'set-aside': ['warning', 'Waits among the dead letters'],
  'not-selected': ['idle', 'Does not match the processor’s types and tags'],
  unknown: ['idle', 'Only the processor’s program knows its sequence'],
};

/** @type {Record<string, Tone>} */
const TIMER_TONES = { pending: 'busy', fired: 'ok' };

/** @param {Handling} handling */
export const meaning = ({ state, outcome }) => HANDLINGS[outcome ?? state]?.[1];

/** @param {Handling} handling */
export const handlingBadge = ({ state, outcome }) =>
  badge(HANDLINGS[outcome ?? state]?.[0] ?? 'idle', (outcome ?? state).replace('-', ' '));

/** @param {Tree | string} tree The tree, or why it could not be loaded. */
export function treeCard(tree) {
  const title = 'Causes and effects';
  /** @type {(tone: Tone, ...content: Content[]) => Content} */
  const note = (tone, ...content) => h('div.body', {}, notice(tone, content));
  if (typeof tree === 'string') return card(title, null, note('warning', 'The tree is not shown: ', prose(tree)));
  const { events, missing_cause, truncated } = tree;
  return card(title, muted(plural(events.length, 'event')),
    missing_cause && note('idle', 'An earlier cause is not shown: ', missing_cause),
    truncated && note('warning', 'The tree is too large to show in full. Open one of its events to see more.'),
    h('ol.causes', {}, events.map(item)));
}

/** @type {(event: TreeEvent, at: number, all: TreeEvent[]) => Content} */
function item(event, at, all) {
  const { context, position, depth, selected, handling, timers } = event;
  const cause = all.findLast((it, nth) => nth < at && it.depth < depth);
  const hasEffects = (all[at + 1]?.depth ?? 0) > depth;
  return h('li', { key: `${context}/${position}`, 'aria-level': depth + 1, 'aria-current': selected },
    rails(depth, all.slice(at + 1)),
    h('span.rail.dot', { class: hasEffects && 'continued' }),
    h('div.entry', {}, summary(event, cause),
      h('div.statuses', {}, handling.map(handlingLine), timers.map(timerLine))));
}

/**
 * Draws the lines to the left of an event. A line continues if a later event branches off it.
 * @type {(depth: number, later: TreeEvent[]) => Content}
 */
const rails = (depth, later) => Array.from({ length: Math.min(depth, INDENTS_MAX) }, (_, nth) => h(
  nth + 1 === depth ? 'span.rail.elbow' : 'span.rail',
  { class: later.find((it) => it.depth <= nth + 1)?.depth === nth + 1 && 'continued' }));

/** @type {(event: TreeEvent, cause: TreeEvent | undefined) => Content} */
function summary({ context, position, type, stream, recorded, erased, depth, emitted_by, timer }, cause) {
  const delayMs = cause ? Date.parse(recorded) - Date.parse(cause.recorded) : 0;
  const delay = delayMs < 1_000 ? `${Math.max(delayMs, 0)} ms` : duration(delayMs / 1_000);
  return h('div', {},
    h('p', {}, link(href('event', { context, position }), h('strong', {}, type)), ' ', stream, ' ',
      erased && badge('idle', 'erased')),
    h('p.muted', { title: dateTime(recorded) }, joined(
      `event ${number(position)}${context === cause?.context ? '' : ` of ${context}`}`,
      cause && depth > INDENTS_MAX && `caused by event ${number(cause.position)}`,
      timer ? `fired by timer ${timer}` : emitted_by && `emitted by ${emitted_by}`,
      cause ? `${delay} later` : dateTime(recorded))));
}

/** @type {(state: Content, ...content: Content[]) => Content} */
const statusLine = (state, ...content) => h('p', {}, state, h('span', {}, content));

/** @param {Handling} handling */
function handlingLine(handling) {
  const { processor: name, component, sequence, state, cause } = handling;
  return statusLine(handlingBadge(handling),
    state === 'set-aside' ? link(href('letter', { name, sequence, component }), name) : processorLink(name),
    ' ', muted(joined(component, cause && firstLine(cause))));
}

/** @param {TreeTimer} timer */
const timerLine = ({ key, context, type, set_by, state, due, detail }) =>
  statusLine(badge(TIMER_TONES[state] ?? 'idle', state),
    'timer ', state === 'pending' ? link(href('timers', { context, prefix: key }), key) : key, ' ',
    muted(joined(type, set_by && `set by ${set_by}`, due && `due ${dateTime(due)}`, detail)));
