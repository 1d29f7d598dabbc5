/**
 * A decision: reading, deciding, and appending on the condition that no such event was added.
 *
 * For a pure function, the first read may be stale, because the append confirms it. Any other outcome waits until a
 * read has confirmed it.
 */

import { setTimeout as sleep } from "node:timers/promises";

import type { Appended } from "./append.js";
import { EvenerError, hasCode } from "./error.js";
import type { NewEvent, StoredEvent } from "./event.js";
import type { Fold } from "./fold.js";
import type * as pb from "./messages.js";
import { checkDecided } from "./mismatch.js";
import { isEvent, isTimer, Timer } from "./timer.js";
import { ran } from "./unrun.js";

/** How often a decision is made if others append first. */
const DECISION_ATTEMPTS_MAX = 32;
/** The codes of a condition and of an expected revision that do not hold, and of an outdated read version. */
const CONFLICTS = ["EV0200", "EV0201", "EV0210"];
/** The codes of events that a node does not accept. */
const INVALID_EVENTS = ["EV0102", "EV0105", "EV0106", "EV0205"];

/** The key of the option with which the append of a decision confirms its read. */
export const CONFIRMING = Symbol("confirming");

export interface Confirming {
  readVersion?: string;
  /** What the idempotency key adds to the append. */
  key?: pb.FindDecisionResponse;
  /** Set by an append that fails. */
  mayBeStored?: boolean;
}

/** The events to append, if any. */
export type Decided<New = NewEvent> = New | New[] | null | void | Promise<New | New[] | null | void>;

/** Returns the events to append, given the stored ones. With `NewEvent | Timer` as `New`, it may also return timers. */
export type Decide<Data, New = NewEvent> = (events: StoredEvent<Data>[]) => Decided<New>;

export async function decide<State>(
  fold: Fold<State>,
  decision: (state: State) => Decided<NewEvent | Timer>,
): Promise<Appended> {
  const { attempts = DECISION_ATTEMPTS_MAX, pure = false } = fold.query;
  // A stale state could use up the only attempt.
  fold.allowsStale = Boolean(pure) && attempts > 1;
  try {
    await fold.update();
  } catch (error) {
    // Its events may have been erased since the first request.
    const first = hasCode(error, "EV0111") && (await lookUpKey(fold))?.decided;
    if (first) return repeated(first);
    throw error;
  }
  for (let conflicts = 0; ; ) {
    // The lookup follows the read, so a state with the first request's events never reaches the function.
    const key = await lookUpKey(fold);
    if (key?.decided) return repeated(key.decided);
    const saved = fold.unconfirmed === undefined && fold.saveSnapshot();
    const outcome = await attempt(fold, decision, key).finally(() => saved);
    if (outcome === STALE) continue;
    if (!(outcome instanceof EvenerError)) return outcome;
    if (++conflicts >= attempts) throw outcome;
    // The pause is random, so that rivals take turns.
    await sleep(Math.random() * 2 * 2 ** Math.min(conflicts, 8));
    await fold.update();
  }
}

/** Asks the node about the idempotency key, if the decision has one. */
async function lookUpKey<State>({ query, criteria, owner }: Fold<State>) {
  const { idempotencyKey: key, fingerprint, stream, context } = query;
  if (key == null) return undefined;
  if (typeof key !== "string") throw new TypeError("`idempotencyKey` must be a string");
  if (typeof fingerprint !== "string") {
    throw new TypeError(
      "`idempotencyKey` needs a `fingerprint`, so that the key cannot be reused for another request: it must be a " +
        "string with the request's content, such as JSON or a hash",
    );
  }
  const on = stream === undefined ? criteria.flatMap(({ tags = [] }) => tags) : [stream];
  return owner.findDecision({ context, key, on, fingerprint });
}

function repeated({ first = 0, next = 0 }: pb.AppendResponse): Appended {
  return { first, next, alreadyStored: true };
}

/** The outcome of an attempt whose state a read has replaced. */
const STALE = Symbol("stale");

/** Decides once and appends. Returns a conflict, and throws any other error. */
async function attempt<State>(
  fold: Fold<State>,
  decision: (state: State) => Decided<NewEvent | Timer>,
  key?: pb.FindDecisionResponse,
): Promise<Appended | EvenerError | typeof STALE> {
  // The state is taken before the function can change it, and saved only once it is confirmed.
  const save = fold.unconfirmed === undefined ? undefined : fold.takeSnapshot();
  const isStale = async () => {
    if (fold.unconfirmed === undefined) return false;
    await fold.update();
    if (!fold.hasChanged) await save?.();
    return fold.hasChanged;
  };
  let changes: (NewEvent | Timer)[];
  try {
    changes = completed(fold, [ran("the decision's function", await decision(fold.loaded.state)) ?? []].flat());
  } catch (error) {
    if (await isStale()) return STALE;
    throw error;
  }
  // A node answers a repeated append without checking its condition, so only new ids confirm the state.
  const confirms = changes.length > 0 && changes.every((it) => isEvent(it) && it.id == null);
  if (!confirms && (await isStale())) return STALE;
  const { marker } = fold.loaded;
  if (changes.length === 0) return { first: marker, next: marker, alreadyStored: false };
  const confirming: Confirming = { readVersion: fold.unconfirmed, key };
  try {
    const appended = await append(fold, changes, confirming);
    if (confirms) await save?.();
    return appended;
  } catch (error) {
    const first = error instanceof EvenerError && error.isConflict && (await lookUpKey(fold))?.decided;
    if (first) return repeated(first);
    if (hasCode(error, ...CONFLICTS)) return error as EvenerError;
    const isInvalid = !(error instanceof EvenerError) || hasCode(error, ...INVALID_EVENTS);
    if (isInvalid && !confirming.mayBeStored && (await isStale())) return STALE;
    throw error;
  }
}

/** Returns the events and timers of a decision, with its stream as their default subject. */
function completed<State>({ query, owner, unseenTags }: Fold<State>, decided: (NewEvent | Timer)[]) {
  const { stream } = query;
  const inStream = (event: NewEvent) => ({ ...event, subject: event.subject ?? stream });
  const events = decided.filter(isEvent).map(inStream);
  const timers = decided.filter(isTimer).map((it) => ({ ...it, event: it.event && inStream(it.event) }));
  if (stream === undefined && events.length > 0) {
    checkDecided(events, owner.codec.upcasters.criteria(query), unseenTags);
  }
  return [...events, ...timers];
}

function append<State>({ query, owner, loaded }: Fold<State>, changes: (NewEvent | Timer)[], confirming: Confirming) {
  const condition =
    query.stream === undefined
      ? { unless: owner.codec.upcasters.criteria(query), marker: loaded.marker }
      : { expect: { [query.stream]: loaded.revision } };
  const options = { ...condition, context: query.context, [CONFIRMING]: confirming };
  const { key } = confirming;
  const tagged = changes.map((it) => (key && isEvent(it) ? { ...it, tags: (it.tags ?? []).concat(key.tags) } : it));
  if (key?.fingerprintTimer && !changes.some(isEvent)) tagged.unshift(Timer.cancel(key.fingerprintTimer));
  return owner.client.append(tagged, options);
}
