// What every node is doing: its coordinators and their segment workers side by side, and what has just happened.

/** @import { Content } from './dom.js' */
/** @import { Page, View } from './session.js' */
/** @import { Coordinator, NodeActors, SegmentWorker, TimelineEntry } from './types.js' */
import { get } from './api.js';
import { activityCharts, CHART_SAMPLES } from './chart.js';
import { h } from './dom.js';
import { byName, joined, matches, millis, number, plural, rate } from './format.js';
import { icon } from './icons.js';
import { badge, glossary, heading, link, muted, notice, ownerClass, processorLink, searchBox, tabs } from './parts.js';
import { here, href } from './route.js';
import { seesCluster } from './session.js';
import { supervisionTrees } from './supervision.js';
import { timelineCard } from './timeline.js';
import { errorText, STATES, stateTone, workerBadge, workersCard } from './workers.js';

/** The most coordinators of a node, and the most segments of a coordinator, that are drawn. */
const COORDINATORS_MAX = 4;
const CELLS_MAX = 24;
const TIMELINE_ROWS = 10;
const CELLS = 'Each cell is a segment, with its number. A bar below it is what is left of a back-off.';
const SEARCH = 'Search processor, node or error';

/** @type {View} */
export async function actorsView({ caller, params: { processor, tab } }) {
  if (!seesCluster(caller)) {
    /** @type {NodeActors} */
    const own = await get('/status');
    return ({ params }) => [heading('Actors', null, searchBox(SEARCH)), supervisionTrees([own], params.search)];
  }
  /** @type {[NodeActors[], TimelineEntry[]]} */
  const [nodes, timeline] = await Promise.all([
    get('/actors', { processor, samples: tab ? null : CHART_SAMPLES }),
    get('/timeline', { processor, limit: TIMELINE_ROWS }),
  ]);
  nodes.sort((a, b) => byName({ name: a.node }, { name: b.node }));
  return (page) => [
    heading('Actors', tabs([
      ['Live', here({ tab: null }), !page.params.tab],
      ['Supervision tree', here({ tab: 'tree', processor: null }), Boolean(page.params.tab)],
    ]), [
      processor && muted(['Only ', processorLink(processor), ' · ', link(here({ processor: null }), 'show all')]),
      searchBox(SEARCH),
    ]),
    page.params.tab ? supervisionTrees(nodes, page.params.search) : live(page, nodes, timeline),
  ];
}

/** @type {(page: Page, nodes: NodeActors[], timeline: TimelineEntry[]) => Content} */
const live = (page, nodes, timeline) => [
  nodes.some((it) => Object.keys(it.unowned).length) && notice('critical', 'Segments without an owner: ',
    nodes.flatMap((it) => Object.entries(it.unowned))
      .map(([name, count], at) => [at > 0 && ', ', `${number(count)} of `, processorLink(name)])),
  h('div.nodes', {}, nodes.map((node) => nodePanel(page, node))),
  h('div.beside', {}, workersCard(page, nodes), timelineCard(page.overview, timeline, page.params.processor)),
  activityCharts(page.overview, nodes),
  glossary('What the states mean', [['cells', CELLS], ...Object.entries(STATES)]),
];

/** @type {(page: Page, node: NodeActors) => Content} */
function nodePanel(page, node) {
  const { state, leader, segments, rates } = node;
  const isGone = state === 'down' || state === 'unreachable';
  const { search } = page.params;
  const all = node.coordinators.filter((it) => matches(search, it.processor, node.node, it.last_error?.text));
  const shown = all.length > COORDINATORS_MAX + 1 ? COORDINATORS_MAX : all.length;
  const rest = all.slice(shown);
  const props = { key: node.node, 'aria-label': node.node, class: `${ownerClass(page.overview, node.node)} ${state}` };
  return h('section.card.node', props,
    h('header', {}, h('h2', {}, node.node), leader && h('span.role', {}, 'leader'),
      h('div.actions', {}, state === 'up' ? muted(plural(segments, 'segment'))
        : h('span', { title: STATES[state] }, badge(isGone ? 'critical' : 'warning', state)))),
    isGone ? h('p.rates', {}, STATES[state]) : h('p.rates', {},
      h('span', {}, h('strong', {}, rate(rates.handled)), ' handled/s'),
      h('span', { class: rates.failed > 0 && 'warning' }, h('strong', {}, rate(rates.failed)), ' failed/s'),
      search && h('span', {}, 'in all processors')),
    all.slice(0, shown).map((it) => coordinator(node, it)),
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
    isCut && muted(joined(...counts.map(([state, count]) => `${number(count)} ${state}`))),
    isPlace && h('p', {}, STATES[it.state]),
    failing_workers.length > 0 && h('p', {}, `Hung or ejected: worker ${failing_workers.join(', ')}`),
    letters > 0 && link(href('letters', { name: processor }), `${plural(letters, 'event')} set aside`),
    severity !== 'ok' && last_error && h('p.error.clamp', {}, errorText(last_error)));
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
