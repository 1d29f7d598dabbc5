// The supervision tree of every node.

/** @import { Actor, NodeActors } from './types.js' */
import { h, redraw } from './dom.js';
import { byName, duration, joined, matches, number, plural } from './format.js';
import { badge, card, empty, glossary, muted } from './parts.js';
import { PAGE_ROWS, paged, table } from './table.js';

/** @typedef {Pick<NodeActors, 'node' | 'actors' | 'omitted'>} Tree */
/** @typedef {{actor: Actor, depth: number, children: number, isOpen: boolean}} Row */

/**
 * The branches that the user has opened or closed, by node and actor.
 * @type {Map<string, boolean>}
 */
const opened = new Map();

/** @type {Record<string, string>} */
const PHASES = {
  running: 'The root supervises the other actors, and restarts those that fail.',
  free: 'No handler blocks its thread.',
  held: 'A handler has blocked its thread for over a second, which delays others.',
  even: 'The balancer has no segment to move.',
  moving: 'The balancer is proposing moves.',
  checking: 'The scaler watches the lag, to split and merge segments.',
  sending: 'Progress is on its way to the leader.',
  handling: 'Events are being handled.',
  idle: 'The actor has nothing to do.',
  waiting: 'The segment worker has no new events, and some that are set aside.',
  'handing-over': 'The segment worker ends its calls, so that its segment can move.',
  stalled: 'A failed event blocks the segment until its next attempt.',
  flooded: 'The segment worker pauses, because many of its keys fail.',
  paused: 'An operator has paused the processor.',
  starting: 'The actor has not had a message yet.',
};

/** @type {(nodes: Tree[], search?: string) => import('./dom.js').Content} */
export const supervisionTrees = (nodes, search) =>
  [nodes.map((node) => nodeCard(node, search)), glossary('What the phases mean', Object.entries(PHASES))];

/** @param {Actor} actor */
const hasFailed = (actor) => actor.restarts > 0 || actor.last_error != null;

/**
 * Returns the visible rows. By default, the root and the branches with failures are open.
 * @type {(node: string, actors: Actor[], search?: string) => Row[]}
 */
function tree(node, actors, search) {
  const sorted = actors.toSorted((a, b) => +hasFailed(b) - +hasFailed(a) || byName(a, b));
  /** @type {Map<string | null, Actor[]>} */
  const childrenOf = new Map(actors.map((it) => [it.name, []]));
  /** @type {Actor[]} */
  const roots = [];
  for (const actor of sorted) (childrenOf.get(actor.parent) ?? roots).push(actor);
  /** @type {(actor: Actor, depth: number) => Row[]} */
  const rows = (actor, depth) => {
    const children = childrenOf.get(actor.name) ?? [];
    // A processor may have the name of its supervisor.
    childrenOf.delete(actor.name);
    const below = children.flatMap((child) => rows(child, depth + 1));
    if (!below.length && !matches(search, actor.name, actor.kind, actor.phase, actor.last_error)) return [];
    const isOpen = Boolean(search) || (opened.get(`${node}/${actor.name}`) ?? (!depth || children.some(hasFailed)));
    return [{ actor, depth, children: children.length, isOpen }, ...isOpen ? below : []];
  };
  return roots.flatMap((root) => rows(root, 0));
}

/** @type {(node: Tree, search?: string) => import('./dom.js').Content} */
function nodeCard({ node, actors, omitted }, search) {
  if (!actors) return card(node, badge('critical', 'does not answer'));
  /** @param {Row} row */
  const branch = ({ actor: { name }, depth, children, isOpen }) => {
    const onclick = () => {
      opened.set(`${node}/${name}`, !isOpen);
      redraw();
    };
    const style = `--depth: ${depth}`;
    if (!children) return h('span.branch', { style }, name);
    return h('button.branch', { style, onclick, 'aria-expanded': `${isOpen}` }, name, muted(number(children)));
  };
  const rows = tree(node, actors, search);
  return card(node, muted(joined(plural(actors.length, 'actor'), omitted && `${number(omitted)} more are not listed`)),
    !rows.length ? empty('No actor matches.') : paged(rows, (shown) => table(shown, (it) => it.actor.name, [
      ['Actor', branch, 'name tree'],
      ['Kind', ({ actor }) => muted(actor.kind)],
      ['Phase', ({ actor }) => h('span', { title: PHASES[actor.phase] }, actor.phase)],
      ['For', ({ actor }) => duration((Date.now() - actor.since) / 1_000), 'number'],
      ['Queue', ({ actor }) => number(actor.queue), 'number'],
      ['Restarts', ({ actor }) => actor.restarts && badge('warning', number(actor.restarts)), 'number'],
      ['Last error', ({ actor }) => actor.last_error, 'text'],
    ]), PAGE_ROWS, `page-${node}`));
}
