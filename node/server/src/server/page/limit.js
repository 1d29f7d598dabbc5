// What limits the processors that are behind, and whether another node or worker would help.

/** @import { Content } from './dom.js' */
/** @import { Limit } from './types.js' */
import { h } from './dom.js';
import { number, plural } from './format.js';
import { badge, card, command, processorLink, prose } from './parts.js';
import { paged } from './table.js';

const LIMIT_ROWS = 3;

/** @type {Record<string, string>} */
const KINDS = {
  slots: 'all slots are busy', segments: 'too few segments', segment: 'one busy segment', key: 'one busy key',
  'slow-node': 'a slow node', 'slow-worker': 'a slow worker', service: 'its service', database: 'its database',
  throttle: 'a rate limit', cpu: 'the CPU',
};

/** @param {Limit} limit */
export const limitName = ({ kind }) => KINDS[kind] ?? kind;

/** @param {Limit} limit */
function growth({ add, present, wanted }) {
  if (!add || present == null || wanted == null) return 'Another node or worker does not help';
  return wanted > present ? `Add ${plural(wanted - present, add)}, for ${number(wanted)} in all`
    : `It catches up without another ${add}`;
}

/** @type {(name: string, limit: Limit) => Content} */
function item(name, limit) {
  const culprit = limit.key ?? limit.place;
  return h('li', { key: name },
    badge('busy', 'behind'),
    h('div', {},
      h('p.subjects', {}, processorLink(name), h('span', {}, limitName(limit), culprit && `: ${culprit}`)),
      h('p', {}, 'Its events wait for ', prose(limit.text), '.')),
    h('div.remedy', {}, h('p.advice', {}, growth(limit)), command(limit.remedy)));
}

/**
 * Returns the card of those processors that have a limit, if there are any.
 * @param {{name: string, limit?: Limit | null}[]} processors
 */
export function limitsCard(processors) {
  const items = processors.flatMap(({ name, limit }) => (limit ? [item(name, limit)] : []));
  return items.length > 0
    && card('Limits', null, paged(items, (shown) => h('ul.findings', {}, shown), LIMIT_ROWS, 'limits'));
}
