// The overview, and the list of processors. Their size does not depend on the number of segments.

/** @import { Page, View } from './session.js' */
/** @import { NodeActors, NodeRow, Overview, ProcessorRow, Vitals } from './types.js' */
import { getActors } from './api.js';
import { chart } from './chart.js';
import { ownerClass } from './colours.js';
import { h } from './dom.js';
import { verdictCard } from './findings.js';
import { bytes, compact, duration, joined, lag, matches, number, plural, rate } from './format.js';
import { limitName, limitsCard } from './limit.js';
import {
  badge, card, empty, heading, link, muted, notice, owner, processorLink, prose, searchBox, stateBadge,
} from './parts.js';
import { href } from './route.js';
import { may, prominence, seesCluster, toneOf } from './session.js';
import { nodeStateBadge, workerBadge } from './states.js';
import { paged, table } from './table.js';

const OVERVIEW_ROWS = 10;
/** A longer forecast for a disk is not shown. */
const FORECAST_DAYS_MAX = 365;

/** @type {View} */
export async function overviewView({ caller }) {
  // Only the actors tell which nodes are ejected or know no leader. The verdict is shown even without them.
  const actors = seesCluster(caller) ? await getActors().catch(() => []) : [];
  return (page) => draw(page, actors);
}

/** @type {(page: Page, actors: NodeActors[]) => import('./dom.js').Content} */
function draw(page, actors) {
  const { health, processors, samples } = page.overview;
  return [
    health ? verdictCard(health) : [
      heading('Overview'),
      notice('idle', 'Your token is limited to contexts, so the verdict on the whole cluster is not shown.'),
    ],
    limitsCard(processors),
    nodesCard(page.overview, actors),
    health && h('div.columns', {},
      chart('Append rate', samples, (it) => it.append_rate, (it) => `${compact(it.append_rate)} events/s`),
      chart('Lag', samples, (it) => it.lag_events + (it.set_aside_events ?? 0), lag)),
    card('Processors', muted('worst first'), processorTable(page, OVERVIEW_ROWS)),
  ];
}

/** @type {View} */
export const processorsView = async () => (page) =>
  [heading('Processors'), card('Worst first', searchBox('Search by name or state'), processorTable(page))];

/** @type {(node: NodeRow, actors: NodeActors[]) => import('./dom.js').Content} */
export function nodeBadge({ name, alive, vitals, drained }, actors) {
  const own = actors.find((it) => it.node === name);
  const drain = drained && [' ', badge('warning', 'drained')];
  if (!(alive ?? vitals)) return [badge('critical', 'down'), drain];
  if (own && !['up', 'drained'].includes(own.state)) return [nodeStateBadge(own), drain];
  const suspicions = ['ejected', 'on-trial'].map((state) => suspicion(own, state)).filter(Boolean);
  return [suspicions.length ? suspicions : badge('ok', 'up'), drain];
}

/**
 * Names the processors for which a node has this state, if there are any.
 * @type {(node: NodeActors | undefined, state: string) => import('./dom.js').Content}
 */
function suspicion(node, state) {
  const [first, ...rest] = node?.coordinators.filter((it) => it.state === state) ?? [];
  return first && h('div', {}, workerBadge(first), ' for ', h('span.wraps', {},
    rest.length ? link(href('actors'), plural(rest.length + 1, 'processor')) : processorLink(first.processor)));
}

/** @type {(overview: Overview, actors: NodeActors[]) => import('./dom.js').Content} */
function nodesCard(overview, actors) {
  const { nodes, leader, voters, may_lose, health } = overview;
  const quorum = leader ? muted(`${plural(voters, 'voter')} · tolerates ${plural(may_lose, 'failure')}`)
    : badge('critical', 'no leader');
  const hasVitals = Boolean(health);
  return card('Nodes', quorum, paged(nodes, (rows) => h('div.compact', {}, table(rows, (it) => it.name, [
    ['Node', (it) => owner(it.name), 'name'],
    ['State', (it) => nodeBadge(it, actors)],
    ['Role', (it) => joined(it.role, it.zone)],
    hasVitals && ['Disk', ({ vitals }) => vitals && diskUse(vitals), 'full'],
    ['Segments', (it) => number(it.segments), 'number'],
    hasVitals && ['Fsync', ({ vitals }) => vitals?.fsync_ms != null && `${compact(vitals.fsync_ms)} ms`, 'number'],
    hasVitals && ['Memory', ({ vitals }) => vitals?.memory_bytes != null && bytes(vitals.memory_bytes), 'number'],
    hasVitals && ['Uptime', ({ vitals }) => vitals && duration(vitals.uptime_s), 'number'],
    hasVitals && ['Version', ({ vitals }) => vitals?.version],
  ])), OVERVIEW_ROWS, 'nodes'));
}

/** @param {Vitals} vitals */
function diskUse({ disk: { free_bytes, total_bytes, appends_refused }, days_left }) {
  const forecast = days_left != null && days_left <= FORECAST_DAYS_MAX && `full in ${duration(days_left * 86_400)}`;
  return h('span.inline', {},
    h('progress', { max: total_bytes, value: total_bytes - free_bytes, 'aria-label': 'Disk space used' }),
    `${bytes(free_bytes)} free`, appends_refused ? badge('critical', 'full') : muted(forecast));
}

/** @param {ProcessorRow} processor */
function ownerBar({ owners, segments }) {
  /** @type {[string | null, number][]} */
  const shares = Object.entries(owners).sort();
  const unowned = shares.reduce((left, [, count]) => left - count, segments);
  if (unowned > 0) shares.push([null, unowned]);
  const title = shares.map(([name, count]) => `${name ?? 'no owner'}: ${number(count)}`).join(', ');
  return h('span.inline', {}, h('span.shares', { role: 'img', title }, shares.map(([name, count]) =>
    h('span', { class: ownerClass(name), style: `flex-grow: ${count}` }, name))), number(segments));
}

/**
 * Returns the state, in the tone of the findings if they are worse than the state suggests.
 * @param {ProcessorRow} row
 */
const rowBadge = (row) =>
  (row.verdict && row.verdict !== 'ok' && toneOf(row) !== 'critical' ? badge(row.verdict, row.display_state)
    : stateBadge(row));

/** @type {(page: Page, size?: number) => import('./dom.js').Content} */
function processorTable({ overview, caller, params }, size) {
  if (!overview.processors.length) {
    return empty(prose('There are no processors yet. Create one with `evener processor create NAME --exec CMD`.'));
  }
  const found = overview.processors.filter((it) => matches(params.search, it.name, it.display_state))
    .sort((a, b) => prominence(a) - prominence(b));
  if (!found.length) return empty('No processor matches.');
  return paged(found, (rows) => table(rows, (it) => it.name, [
    ['Processor', (it) => processorLink(it.name), 'name'],
    ['State', rowBadge],
    ['Segments by owner', ownerBar, 'full'],
    Boolean(overview.health) && ['Handled/s', ({ name, rates }) => rates && link(href('actors', { processor: name }),
      rate(rates.handled)), 'number'],
    Boolean(overview.health) && ['Failed/s', ({ rates }) => rates && rate(rates.failed), 'number'],
    ['Lag', (it) => (it.lag_events || it.set_aside.letters
      ? joined(lag(it), it.eta_seconds && `${duration(it.eta_seconds)} left`, it.limit && limitName(it.limit))
      : muted(lag(it))), 'number lag'],
    ['Dead letters', ({ name, set_aside: { sequences, dead } }) => {
      const text = joined(dead && `${number(dead)} dead`, sequences > dead && `${number(sequences - dead)} retrying`);
      if (!text) return muted('none');
      return may(caller, 'read', name) ? link(href('letters', { name }), text) : text;
    }, 'number'],
  ]), size);
}
