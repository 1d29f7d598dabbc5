// One processor: its state, what it waits for, its replay, segments, charts, timeline, definition and history.

/** @import { Content } from './dom.js' */
/** @import { Page, View } from './session.js' */
/** @import { BusySequence, NodeActors, Operation, Processor, Replay, TimelineEntry, Why } from './types.js' */
import { get, getActors, messageOf, processorPath } from './api.js';
import { coordinatorsCard, remoteWorkers, remoteWorkersCard } from './capacity.js';
import { activityCharts, CHART_SAMPLES } from './chart.js';
import { h, refresh } from './dom.js';
import { findingList, lastResort } from './findings.js';
import { compact, dateTime, duration, joined, number, plain, plural } from './format.js';
import { historyCard } from './history.js';
import { limitsCard } from './limit.js';
import { button, card, command, empty, heading, link, muted, notice, prose, stateBadge, tabs, terms } from './parts.js';
import { href } from './route.js';
import { segmentsCard } from './segments.js';
import { may, seesCluster, summary } from './session.js';
import { paged, table } from './table.js';
import { timelineCard } from './timeline.js';
import { processorVerbs } from './verbs.js';

const BUSIEST_ROWS = 5;
const TIMELINE_ROWS = 6;

/** @typedef {[NodeActors[], TimelineEntry[]]} Activity */
/** @typedef {BusySequence[] | string} Busiest */
/** @typedef {{why?: Why, activity?: Activity, busiest?: Busiest}} Details */

/** @type {View} */
export async function processorView({ caller, params: { name = '', segments = '' } }) {
  const asksWhy = /^\d+$/.test(segments);
  /** @type {[Processor, Operation[], Why[], Activity | undefined, Busiest | undefined]} */
  const [processor, operations, [why], activity, busiest] = await Promise.all([
    get(processorPath(name)),
    get('/operations', { processor: name }).catch(() => []),
    // A merge may have removed the segment.
    asksWhy ? get(`${processorPath(name)}/why`, { segment: segments }).catch(() => []) : [],
    // The processor of an Axon application has no actors.
    seesCluster(caller) ? loadActivity(name).catch(() => undefined) : undefined,
    isCounting ? get(`${processorPath(name)}/busiest`).catch(messageOf) : undefined,
  ]);
  return (page) => draw(page, processor, operations, { why, activity, busiest });
}

/** @type {(processor: string) => Promise<Activity>} */
const loadActivity = (processor) => Promise.all([
  getActors({ processor, samples: CHART_SAMPLES }),
  get('/timeline', { processor, limit: TIMELINE_ROWS }),
]);

/** @type {(page: Page, processor: Processor, operations: Operation[], details: Details) => Content} */
function draw(page, processor, operations, { why, activity, busiest }) {
  const { caller, overview } = page;
  const { name, note, replay, definition } = processor;
  const findings = overview.health?.findings.filter((it) => it.subject.split(', ').includes(`processor/${name}`)) ?? [];
  const versions = overview.processors.map((it) => it.name).filter((it) => it.split('@')[0] === name.split('@')[0]);
  const fields = Object.entries(definition).filter(([field]) => !['name', 'segments'].includes(field));
  return [
    heading(name, stateBadge(processor), may(caller, 'operate', name) && processorVerbs(overview, processor)),
    versions.length > 1 && tabs(versions.sort().map((it) => [it, href('processor', { name: it }), it === name])),
    note && notice('idle', prose(note)),
    figures(page, processor, activity?.[0]),
    limitsCard([processor]),
    findings.length > 0 && card('Findings', null, findingList(findings)),
    replay && replayCard(replay),
    segmentsCard(page, processor),
    why && card(`What segment ${why.segments[0]} waits for`, null,
      h('div.body', {}, h('p', {}, prose(why.waits_for)), why.remedy && command(why.remedy),
        lastResort(why.last_resort))),
    activity && activityCards(name, activity),
    historyCard(operations, 'processor'),
    h('div.columns', {},
      card('Definition', null, terms('facts', fields.map(([field, value]) => [field, plain(value)]))),
      !definition.instances && may(caller, 'read', name) && busiestCard(busiest)),
  ];
}

/** @type {(name: string, activity: Activity) => Content} */
const activityCards = (name, [nodes, timeline]) =>
  [remoteWorkersCard(nodes), coordinatorsCard(nodes), activityCharts(nodes, name), timelineCard(timeline, name)];

/** @type {(page: Page, processor: Processor, nodes?: NodeActors[]) => Content} */
function figures({ caller, overview }, processor, nodes) {
  const { name, set_aside: { sequences, letters }, lag_is_estimated, eta_seconds, skipped, workers_wanted } = processor;
  const { lag_events, lag_seconds } = summary(processor);
  const oldest = Math.max(lag_seconds, overview.processors.find((it) => it.name === name)?.unhandled_seconds ?? 0);
  const aside = plural(sequences, 'sequence');
  const { instances } = processor.definition;
  /** @type {[string, Content][]} */
  const lag = [
    ['Lag', `${lag_is_estimated ? '≈ ' : ''}${plural(lag_events + letters, 'event')}`],
    ['Oldest waiting', lag_events || oldest ? duration(oldest) : '–'],
  ];
  /** @type {[string, Content][]} */
  const workers = workers_wanted == null ? []
    : [['Workers', joined(nodes && number(remoteWorkers(nodes).length), `${number(workers_wanted)} wanted`)]];
  return terms('figures', instances ? [...lag, ['Instances', number(instances.length)]] : [
    ...lag,
    ['Catches up in', eta_seconds ? duration(eta_seconds) : '–'],
    ['Set aside', sequences && may(caller, 'read', name) ? link(href('letters', { name }), aside) : aside],
    ['Skipped', plural(skipped, 'event')],
    ...workers,
  ]);
}

/** @param {Replay} replay */
function replayCard({ phase, from, until, position, started, events_per_second: rate, eta_seconds: left }) {
  const words = {
    preparing: 'Preparing: the hook before the replay is running',
    ending: 'Replayed; the hook after the replay is running',
    ended: `The replay of positions ${number(from)} to ${number(until)} has ended`,
  }[phase] ?? joined(`Replayed to position ${number(position)} of ${number(until)}`,
    rate && `${compact(rate)} events/s`, left && `about ${duration(left)} left`);
  const bar = { max: Math.max(1, until - from), value: position - from, 'aria-label': 'Replayed positions' };
  return card('Replay', muted(`started ${dateTime(started)}`),
    h('div.body', {}, phase !== 'ended' && h('progress', bar), h('p', {}, words)));
}

/**
 * Whether the busiest sequences are counted. That is done only on request, because a node reads thousands of events for
 * it, and then at each refresh, because their names may be erased.
 */
let isCounting = false;
for (const type of ['hashchange', 'forget']) addEventListener(type, () => { isCounting = false; });

/** @param {Busiest} [rows] */
function busiestCard(rows = 'More segments do not help if one sequence has most of the events.') {
  const toggle = () => {
    isCounting = !isCounting;
    refresh();
  };
  return card('Busiest sequences', button(isCounting ? 'Stop counting' : 'Count recent events', toggle),
    typeof rows === 'string' ? empty(rows) : paged(rows, (shown) => table(shown, (it) => it.sequence, [
      ['Sequence', (it) => joined(it.unnamed ?? it.sequence, it.component), 'name long'],
      ['Segment', (it) => it.segment, 'number'],
      ['Events', (it) => number(it.events), 'number'],
      ['Share', (it) => `${compact(it.share * 100)} %`, 'number'],
    ]), BUSIEST_ROWS, 'busiest'));
}
