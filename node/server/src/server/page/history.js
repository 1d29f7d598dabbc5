// Recent changes, with their reasons and outcomes.

/** @import { Operation } from './types.js' */
import { dateTime, joined } from './format.js';
import { badge, card, empty } from './parts.js';
import { paged, table } from './table.js';

const HISTORY_ROWS = 8;
const TONES = /** @type {const} */ ({ done: 'ok', waiting: 'busy', refused: 'critical' });

/**
 * @param {Operation[]} all
 * @param {string} [implied] The part of each subject that the view names already.
 */
export function historyCard(all, implied) {
  // A program creates its processors again at every start.
  const operations = all.filter((it) => it.kind !== 'create' || it.changed !== 0);
  /** @param {Operation} it */
  const subject = (it) => Object.entries(it.subject).filter(([name]) => name !== implied && name !== 'node_id');
  if (!operations.length) return card('History', null, empty('No recent changes.'));
  return card('History', null, paged(operations, (rows) => table(rows, (it) => it.operation, [
    ['Change', (it) => it.kind, 'name'],
    rows.some((it) => subject(it).length)
      && ['Subject', (it) => joined(...subject(it).map((pair) => pair.join(' '))), 'text'],
    ['Outcome', (it) => badge(TONES[it.state], it.state === 'done' && it.changed === 0 ? 'no change' : it.state)],
    ['Time', (it) => dateTime(it.recorded)],
    operations.some((it) => it.principal) && ['By', (it) => it.principal],
    ['Reason', (it) => joined(it.reason, it.why), 'text'],
  ]), HISTORY_ROWS, 'history'));
}
