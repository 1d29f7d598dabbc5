// What every node is doing: its coordinators and their segment workers side by side, and what has just happened.

/** @import { Content } from './dom.js' */
/** @import { FailingKeys } from './failing-keys.js' */
/** @import { Page, View } from './session.js' */
/** @import { Coordinator, NodeActors, SegmentWorker, TimelineEntry } from './types.js' */
import { get, getActors } from './api.js';
import { remoteWorkersCard, slotsInUse } from './capacity.js';
import { activityCharts, CHART_SAMPLES } from './chart.js';
import { ownerClass } from './colours.js';
import { h } from './dom.js';
import { failingKeysCard, loadFailingKeys, matchingKeys } from './failing-keys.js';
import { joined, matches, millis, number, plural, rate } from './format.js';
import { icon } from './icons.js';
import { limitsCard } from './limit.js';
import { badge, glossary, heading, link, muted, notice, processorLink, searchBox, tabs } from './parts.js';
import { here, href } from './route.js';
import { prominenceByName, seesCluster } from './session.js';
import { isGone, nodeStateBadge, STATES, stateTone, workerBadge } from './states.js';
import { supervisionTrees } from './supervision.js';
import { timelineCard } from './timeline.js';
import { errorOfEvent, matchingWorkers, workersCard } from './workers.js';

/** The most coordinators of a node, and the most segments of a coordinator, that are drawn. */
const COORDINATORS_MAX = 4;
const CELLS_MAX = 24;
const TIMELINE_ROWS = 10;
const CELLS = 'Each cell is a segment, with its number. A bar below it is what is left of a back-off.';
const SEARCH = 'Search name, key or error';
const NO_LEADER = 'There is no leader, as far as this node knows. Without one, no handler runs and no segment moves. ';

/** @type {View} */
export async function actorsView({ caller, overview, params: { processor, tab, search } }) {
  if (!seesCluster(caller)) {
    /** @type {NodeActors} */
    const own = await get('/status');
    return ({ params }) => [heading('Actors', null, searchBox(SEARCH)), supervisionTrees([own], params.search)];
  }
  /** @type {[NodeActors[], TimelineEntry[], FailingKeys | undefined]} */
  const [nodes, timeline, keys] = await Promise.all([
    getActors({ processor, samples: tab ? null : CHART_SAMPLES }),
    get('/timeline', { processor, limit: TIMELINE_ROWS }),
    search && !tab ? loadFailingKeys({ caller, overview }, processor) : undefined,
  ]);
  return (page) => [
    heading('Actors', tabs([
      ['Live', here({ tab: null }), !page.params.tab],
      ['Supervision tree', here({ tab: 'tree', processor: null }), Boolean(page.params.tab)],
    ]), [
      processor && muted(['Only ', processorLink(processor), ' · ', link(here({ processor: null }), 'show all')]),
      searchBox(SEARCH),
    ]),
    page.params.tab ? supervisionTrees(nodes, page.params.search)
      : live(page, nodes, timeline, matchingKeys(keys, page.params.search)),
  ];
}

/** @type {(page: Page, nodes: NodeActors[], timeline: TimelineEntry[], found?: FailingKeys) => Content} */
function live(page, nodes, timeline, found) {
  const { overview: { processors }, params: { processor, search } } = page;
  const unowned = nodes.flatMap((it) => Object.entries(it.unowned));
  return [
    nodes.some((it) => it.state === 'leaderless')
      && notice('critical', NO_LEADER, link(href('overview'), 'See what to do')),
    unowned.length > 0 && notice('critical', 'Segments without an owner: ',
      unowned.map(([name, count], at) => [at > 0 && ', ', `${number(count)} of `, processorLink(name)])),
    found && failingKeysCard(found),
    limitsCard(processors.filter(({ name, limit }) =>
      (!processor || name === processor) && matches(search, name, limit?.key, limit?.place))),
    h('div.nodes', {}, nodes.map((node) => nodePanel(page, node, found))),
    remoteWorkersCard(nodes, search),
    h('div.beside', {}, workersCard(page, nodes, found), timelineCard(timeline, processor)),
    activityCharts(nodes, processor),
    glossary('What the states mean', [['cells', CELLS], ...Object.entries(STATES)]),
  ];
}

/**
 * Returns the coordinators that are drawn and those that are folded away, both in the server's order.
 * @type {(page: Page, node: NodeActors, found?: FailingKeys) => [Coordinator[], Coordinator[]]}
 */
function shownAndFolded({ overview, params: { search } }, node, found) {
  const ofWorkers = new Set(matchingWorkers(node, search, found).map((it) => it.processor));
  const all = node.coordinators
    .filter((it) => ofWorkers.has(it.processor) || matches(search, it.processor, node.node, it.last_error?.text));
  const prominence = prominenceByName(overview);
  /** @param {Coordinator} it */
  const rank = (it) => (it.severity !== 'ok' || it.slow ? -1 : prominence(it.processor));
  const rest = all.length > COORDINATORS_MAX + 1
    ? all.toSorted((a, b) => rank(a) - rank(b)).slice(COORDINATORS_MAX) : [];
  return [all.filter((it) => !rest.includes(it)), all.filter((it) => rest.includes(it))];
}

/** @type {(page: Page, node: NodeActors, found?: FailingKeys) => Content} */
function nodePanel(page, node, found) {
  const { state, leader, segments, rates } = node;
  const { overview, params: { search } } = page;
  const [shown, rest] = shownAndFolded(page, node, found);
  const props = { key: node.node, 'aria-label': node.node, class: `${ownerClass(node.node)} ${state}` };
  const outlook = state === 'unreachable' && overview.leader && ' Its segments move once its session ends.';
  return h('section.card.node', props,
    h('header', {}, h('h2', {}, node.node), leader && h('span.role', {}, 'leader'),
      h('div.actions', {}, state === 'up' ? muted(plural(segments, 'segment')) : nodeStateBadge(node))),
    isGone(node) || state === 'leaderless' ? h('p.rates', {}, STATES[state], outlook) : h('p.rates', {},
      h('span', {}, h('strong', {}, rate(rates.handled)), ' handled/s'),
      h('span', { class: rates.failed > 0 && 'warning' }, h('strong', {}, rate(rates.failed)), ' failed/s'),
      search && h('span', {}, 'in all processors')),
    shown.map((it) => coordinator(node, it)),
    rest.length > 0 && h('details.glossary', {}, h('summary', {}, plural(rest.length, 'more processor')),
      rest.map((it) => h('div.coordinator', { key: it.processor }, title(it)))));
}

/**
 * Returns the name of a coordinator, which narrows the page to its processor, with its speed and its state.
 * @param {Coordinator} it
 */
function title(it) {
  const call = it.rates.duration_ms != null && `${millis(it.rates.duration_ms)} a call`;
  return h('div.line', {}, link(here({ processor: it.processor }), it.processor),
    call && (it.slow ? badge('warning', `slow: ${call}`) : muted(call)), workerBadge(it));
}

/** @type {(node: NodeActors, coordinator: Coordinator) => Content} */
function coordinator(node, it) {
  const { processor, segments, severity, last_error, failing_workers, set_aside: { letters } } = it;
  // The server lists those first that need attention.
  const workers = node.workers.filter((worker) => worker.processor === processor).slice(0, CELLS_MAX);
  const counts = Object.entries(segments);
  const isCut = counts.reduce((sum, [, count]) => sum + count, 0) > workers.length;
  const isPlace = ['ejected', 'on-trial', 'outage'].includes(it.state);
  return h('div.coordinator', { key: processor },
    title(it),
    workers.length > 0 && h('div.cells', {}, workers.toSorted((a, b) => a.segment - b.segment).map(cell)),
    it.slots != null && workers.length > 0 && muted(`${slotsInUse(it)} slots in use`),
    isCut && muted(joined(...counts.map(([state, count]) => `${number(count)} ${state}`))),
    isPlace && h('p', {}, STATES[it.state]),
    failing_workers.length > 0 && h('p', {}, `Hung or ejected: worker ${failing_workers.join(', ')}`),
    letters > 0 && link(href('letters', { name: processor }), `${plural(letters, 'event')} set aside`),
    severity !== 'ok' && it.state !== 'leaderless' && last_error && h('p.error.clamp', {}, errorOfEvent(last_error)));
}

/** @param {SegmentWorker} worker */
function cell(worker) {
  const { processor, segment, state, failing } = worker;
  const [tone, label] = [stateTone(worker), `Segment ${segment} of ${processor}: ${state}`];
  const url = href('processor', { name: processor, segments: segment });
  // The bar is what is left of the back-off.
  const left = failing?.backoff_ms ? (failing.retry_in_ms ?? 0) / failing.backoff_ms : 0;
  const props = { key: segment, href: url, title: label, 'aria-label': label, style: `--left: ${left}` };
  return h('a.cell', { ...props, class: tone }, !['ok', 'idle'].includes(tone) && icon(tone), segment);
}
