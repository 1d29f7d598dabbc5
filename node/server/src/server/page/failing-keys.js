// Searches the keys that are set aside. The status of a segment worker names only the most urgent one.

/** @import { Content } from './dom.js' */
/** @import { Session } from './session.js' */
/** @import { DeadLetter } from './types.js' */
import { get, messageOf, processorPath } from './api.js';
import { deadLetterBadge, deadLetterName, deadLetterUrl, latestCause } from './dead-letter.js';
import { firstLine, matches, number } from './format.js';
import { card, link, notice, prose } from './parts.js';
import { may } from './session.js';
import { paged, table } from './table.js';

const KEY_ROWS = 8;

/** @typedef {DeadLetter & {processor: string}} FailingKey */
/** @typedef {{keys: FailingKey[], gaps: string[]}} FailingKeys The gaps say which processors are left out, and why. */

/** @type {(session: Session, only?: string) => Promise<FailingKeys>} */
export async function loadFailingKeys({ caller, overview }, only) {
  const affected = overview.processors.filter((it) => it.set_aside.sequences && (!only || it.name === only));
  const lists = await Promise.all(affected.map(async ({ name }) => {
    /** @type {DeadLetter[] | string} */
    const list = may(caller, 'read', name)
      ? await get(`${processorPath(name)}/dead-letters`).catch(messageOf) : 'your token lacks the role read';
    return typeof list === 'string' ? `The keys of ${name} are not searched: ${list}.`
      : list.map((it) => ({ ...it, processor: name }));
  }));
  return {
    keys: lists.filter((it) => typeof it !== 'string').flat(),
    gaps: lists.filter((it) => typeof it === 'string'),
  };
}

/** @type {(all: FailingKeys | undefined, search: string | undefined) => FailingKeys | undefined} */
export const matchingKeys = (all, search) => (all && search
  ? { ...all, keys: all.keys.filter((it) => matches(search, deadLetterName(it), firstLine(it.cause))) } : undefined);

/** @type {(found: FailingKeys) => Content} */
export const failingKeysCard = ({ keys, gaps }) => [
  gaps.length > 0 && notice('idle', prose(gaps.join(' '))),
  keys.length > 0 && card('Failing keys', null, paged(keys, (rows) =>
    table(rows, (it) => deadLetterUrl(it.processor, it), [
      ['Key', (it) => link(deadLetterUrl(it.processor, it), deadLetterName(it)), 'name long'],
      ['Segment', (it) => `${it.processor}/${it.segment ?? '–'}`],
      ['State', deadLetterBadge],
      ['First event', (it) => number(it.letters[0].position), 'number'],
      ['Events', (it) => number(it.count), 'number'],
      ['Cause', latestCause, 'text'],
    ]), KEY_ROWS, 'keys')),
];
