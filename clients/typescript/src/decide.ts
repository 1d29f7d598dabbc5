/** A decision: reading, deciding, and appending on the condition that no such event was added. */

import { setTimeout as sleep } from "node:timers/promises";

import type { Fold } from "./aggregate.js";
import type { Appended } from "./client.js";
import type { Selection } from "./criteria.js";
import { hasCode } from "./error.js";
import type { NewEvent, StoredEvent } from "./event.js";
import { checkDecided } from "./mismatch.js";
import { isEvent, isTimer, type Timer } from "./timer.js";

/** How often a decision is made if others append first. */
const DECISION_ATTEMPTS_MAX = 32;

/** What a decision is based on: a stream, or the events that match. */
export interface Basis extends Selection {
  stream?: string;
  context?: string;
  /** What to do at an erased event: by default the call fails with an `ErasedError`. */
  erased?: "fail" | "skip" | "stubs";
  /** How often the decision is made if others append first: by default 32. */
  attempts?: number;
}

/** The events to append, if any. */
export type Decided<New = NewEvent> = New | New[] | null | void | Promise<New | New[] | null | void>;

/** Returns the events to append, given the stored ones. With `NewEvent | Timer` as `New`, it may also return timers. */
export type Decide<Data, New = NewEvent> = (events: StoredEvent<Data>[]) => Decided<New>;

export async function decide<State>(
  fold: Fold<State>,
  decision: (state: State) => Decided<NewEvent | Timer>,
): Promise<Appended> {
  const { basis, owner } = fold;
  const criteria = owner.codec.upcasters.criteria(basis);
  const { stream, context, attempts = DECISION_ATTEMPTS_MAX } = basis;
  const inStream = (event: NewEvent) => ({ ...event, subject: event.subject ?? stream });
  for (let attempt = 1; ; attempt++) {
    const { state, marker, revision } = await fold.update();
    const saved = fold.saveSnapshot();
    try {
      const decided = [(await decision(state)) ?? []].flat();
      if (decided.length === 0) return { first: marker, next: marker, alreadyStored: false };
      const events = decided.filter(isEvent).map(inStream);
      const timers = decided.filter(isTimer).map((it) => ({ ...it, event: it.event && inStream(it.event) }));
      if (stream === undefined && events.length > 0) checkDecided(events, criteria, fold.unseenTags);
      const condition = stream === undefined ? { unless: criteria, marker } : { expect: { [stream]: revision } };
      const appended = await owner.client.append([...events, ...timers], { ...condition, context }).catch((error) => {
        if (!hasCode(error, "EV0200", "EV0201") || attempt >= attempts) throw error;
      });
      if (appended) return appended;
    } finally {
      await saved;
    }
    // The pause is random, so that rivals take turns.
    await sleep(Math.random() * 2 * 2 ** Math.min(attempt, 8));
  }
}
