// The members with their addresses, the connected workers, the contexts, and the history of all changes.

/** @import { Cluster, Context, NodeActors, Operation } from './types.js' */
import { get, getActors } from './api.js';
import { remoteWorkersCard } from './capacity.js';
import { h } from './dom.js';
import { byName, joined, number } from './format.js';
import { historyCard } from './history.js';
import { nodeBadge } from './overview.js';
import { card, heading, link, muted, owner } from './parts.js';
import { href } from './route.js';
import { readableContexts, seesCluster } from './session.js';
import { table } from './table.js';

/** @type {import('./session.js').View} */
export async function clusterView({ caller }) {
  /** @type {[Cluster, Context[], Operation[] | false, NodeActors[]]} */
  const [{ cluster, members }, contexts, operations, actors] = await Promise.all([
    get('/status/cluster'), get('/contexts'), seesCluster(caller) && get('/operations'),
    seesCluster(caller) ? getActors() : [],
  ]);
  const readable = readableContexts(caller);
  return ({ overview }) => [
    heading('Cluster', muted(cluster), [
      seesCluster(caller) && h('a.button', { href: 'metrics' }, 'Metrics'),
      h('a.button', { href: 'openapi.json' }, 'OpenAPI'),
    ]),
    card('Members', null, table(members.sort(byName), (it) => it.name, [
      ['Node', (it) => owner(it.name), 'name'],
      ['State', (it) => nodeBadge(overview.nodes.find((node) => node.name === it.name) ?? it, actors)],
      ['Clients', (it) => it.http],
      ['Peers', (it) => it.peer],
      ['Segments', (it) => [number(it.segments), it.segments_max != null && ` of ${it.segments_max}`], 'number'],
      ['Applied', (it) => it.applied != null && number(it.applied), 'number'],
      ['Role', (it) => joined(it.role, it.why), 'text'],
    ])),
    remoteWorkersCard(actors),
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
