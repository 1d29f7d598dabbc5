// The colours of owners. An owner keeps its colour when others join or leave.

/** @import { Overview } from './types.js' */

/** The classes for owners in the style sheet. */
const CLASSES = Array.from({ length: 6 }, (_, at) => `owner-${at}`);

/** @type {Map<string, string>} */
let assigned = new Map();

/**
 * Gives each new owner the least used colour, and forgets those that are gone.
 * @param {Overview} overview Its nodes are in the order in which they have joined, so a reload keeps their colours.
 */
export function assignColours({ nodes, processors }) {
  // Other owners are instances of applications.
  const names = new Set([...nodes.map((it) => it.name), ...processors.flatMap((it) => Object.keys(it.owners)).sort()]);
  assigned = new Map([...assigned].filter(([name]) => names.has(name)));
  /** @param {string} colour */
  const uses = (colour) => [...assigned.values()].filter((it) => it === colour).length;
  for (const name of names) {
    if (!assigned.has(name)) assigned.set(name, CLASSES.reduce((a, b) => (uses(b) < uses(a) ? b : a)));
  }
}

/** @param {string | null} name */
export const ownerClass = (name) => (name !== null && assigned.get(name)) || 'unowned';
