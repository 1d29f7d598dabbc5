/**
 * The check that a decision by criteria will see its own events. Otherwise its condition protects nothing. A decision
 * may append other events on purpose, and similar tags may be unrelated, so it only warns.
 */

import { type Criteria, matches } from "./criteria.js";
import type { NewEvent } from "./event.js";
import { warnOnce } from "./options.js";

/** Warns about decided events. `unseen` has the tags of the criteria that are on no event that was read. */
export function checkDecided(events: NewEvent[], criteria: Criteria[], unseen: Set<string>): void {
  const tags = events.flatMap((event) => event.tags ?? []);
  const unused = tags.filter((tag) => !criteria.some((item) => item.tags?.includes(tag)));
  for (const given of [...unseen].filter((tag) => !tags.includes(tag))) {
    const meant = unused.find((tag) => isMisspelling(given, tag) || isMisspelling(tag, given));
    if (meant === undefined) continue;
    const why = `the tag "${given}" matches no event: the events of the decision are tagged "${meant}"`;
    const withoutValues = [given, meant].map((tag) => tag.replace(/[^=:]*$/, ""));
    return warnOnce(`${why}; if they mean the same, spell them the same way`, `misspelled ${withoutValues}`);
  }
  const untagged = criteria.every((item) => item.tags?.length) && events.find((event) => !event.tags?.length);
  if (untagged) {
    warnOnce(`the event ${untagged.type} has no tags, so no later decision by tags would be based on it`);
  } else if (!events.some((event) => criteria.some((item) => matches(item, event)))) {
    const types = [...new Set(events.map(({ type }) => type))].join(", ");
    const why = `a decision appends ${types}, which its criteria ${JSON.stringify(criteria)} do not match`;
    warnOnce(`${why}, so the same decision can be made again`, `unmatched ${types}`);
  }
}

/**
 * Returns whether `given` has the value of `tag` and nearly its name: it differs in punctuation, case, one letter or
 * the suffix `id`, or has no name.
 */
function isMisspelling(given: string, tag: string): boolean {
  const [, name, value] = /^([^=]*)=(.+)$/s.exec(tag) ?? [];
  if (name === undefined || value === undefined || !given.endsWith(value)) return false;
  const prefix = given.slice(0, -value.length);
  if (/[\p{L}\p{N}]$/u.test(prefix)) return false;
  const letters = (text: string) => [...text.replace(/[^\p{L}\p{N}]/gu, "").toLowerCase().replace(/id$/, "")];
  return prefix === "" || isWithinOneEdit(letters(prefix), letters(name));
}

/** Returns whether at most one letter is added, removed, replaced, or swapped with its neighbour. */
function isWithinOneEdit(left: string[], right: string[]): boolean {
  let at = 0;
  while (at < left.length && left[at] === right[at]) at++;
  const agree = (leftSkip: number, rightSkip: number) => {
    return left.slice(at + leftSkip).join("") === right.slice(at + rightSkip).join("");
  };
  const isSwap = left[at] === right[at + 1] && left[at + 1] === right[at] && agree(2, 2);
  return agree(1, 1) || agree(1, 0) || agree(0, 1) || isSwap;
}
