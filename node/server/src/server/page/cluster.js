// The members with their addresses, the connected workers, the contexts, and the history of all changes.

/** @import { Cluster, Context, Operation, Overview, Worker } from './types.js' */
import { get } from './api.js';
import { h } from './dom.js';
import { byName, joined, number } from './format.js';
import { historyCard } from './history.js';
import { nodeBadge } from './overview.js';
import { badge, card, heading, link, muted, owner, processorLink } from './parts.js';
import { href } from './route.js';
import { readableContexts, seesCluster } from './session.js';
import { PAGE_ROWS, paged, table } from './table.js';

/** @type {import('./session.js').View} */
export async function clusterView({ caller }) {
  /** @type {[Cluster, Context[], Operation[] | false]} */
  const [{ cluster, members }, contexts, operations] = await Promise.all([
    get('/status/cluster'), get('/contexts'), seesCluster(caller) && get('/operations'),
  ]);
  const readable = readableContexts(caller);
  return ({ overview }) => [
    heading('Cluster', muted(cluster), [
      seesCluster(caller) && h('a.button', { href: 'metrics' }, 'Metrics'),
      h('a.button', { href: 'openapi.json' }, 'OpenAPI'),
    ]),
    card('Members', null, table(members.sort(byName), (it) => it.name, [
      ['Node', (it) => owner(overview, it.name), 'name'],
      ['State', (it) => nodeBadge(overview.nodes.find((node) => node.name === it.name) ?? it)],
      ['Clients', (it) => it.http],
      ['Peers', (it) => it.peer],
      ['Segments', (it) => [number(it.segments), it.segments_max != null && ` of ${it.segments_max}`], 'number'],
      ['Applied', (it) => it.applied != null && number(it.applied), 'number'],
      ['Role', (it) => joined(it.role, it.why), 'text'],
    ])),
    workersCard(overview, overview.workers),
    card('Contexts', null, table(contexts, (it) => it.name, [
      ['Context', ({ name }) => (readable.includes(name) ? link(href('events', { context: name }), name) : name),
        'name'],
      ['Head', (it) => number(it.head), 'number'],
      contexts.some((it) => it.merges) && ['Merges', (it) => it.merges?.join(', ')],
      ['Processors', (it) => it.processors.join(', '), 'text'],
    ])),
    operations && historyCard(operations),
  ];
}

/** @type {(overview: Overview, workers: Worker[]) => import('./dom.js').Content} */
export const workersCard = (overview, workers) => workers.length > 0 && card('Connected workers', null,
  paged(byWorker(workers), (rows) => table(rows, ([key]) => key, [
    ['Worker', ([, all]) => [
      all[0]?.name,
      all.some((it) => it.hung) && [' ', badge('warning', 'hung')],
      all.some((it) => it.ejected) && [' ', badge('warning', 'ejected')],
    ], 'name'],
    ['Processor', ([, all]) => processorLink(all[0]?.processor ?? '')],
    ['Nodes', ([, all]) => h('span.inline', {}, all.map((it) => owner(overview, it.node)))],
    ['Segments', ([, all]) => number(all.reduce((sum, it) => sum + it.segments, 0)), 'number'],
  ]), PAGE_ROWS, 'workers'));

/**
 * Groups connections by their worker.
 * @param {Worker[]} connections
 */
const byWorker = (connections) => [...Map.groupBy(connections, (it) => `${it.processor} ${it.name}`)];
