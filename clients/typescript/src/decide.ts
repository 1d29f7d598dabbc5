/** A decision: reading, deciding, and appending on the condition that no such event was added. */

import { setTimeout as sleep } from "node:timers/promises";

import type { Appended, Client } from "./client.js";
import { items, type Selection } from "./criteria.js";
import { hasCode } from "./error.js";
import type { NewEvent, StoredEvent } from "./event.js";
import { refuseUnknown } from "./options.js";

/** How often a decision is made if others append first. */
const DECISION_ATTEMPTS_MAX = 32;

/** What a decision is based on: a stream, or the events that match. */
export interface Basis extends Selection {
  stream?: string;
  context?: string;
  /** How often the decision is made if others append first: by default 32. */
  attempts?: number;
}

type Decided = NewEvent | NewEvent[] | null | void;

/** Returns the events to append, given the stored ones. */
export type Decide<Data> = (events: StoredEvent<Data>[]) => Decided | Promise<Decided>;

export async function decide<Data>(client: Client, basis: Basis, decision: Decide<Data>): Promise<Appended> {
  refuseUnknown("an option of decide", basis, ["stream", "types", "tags", "criteria", "context", "attempts"]);
  for (const item of basis.criteria ?? []) refuseUnknown("a field of `criteria`", item, ["types", "tags"]);
  const [{ stream, context, attempts = DECISION_ATTEMPTS_MAX }, criteria] = [basis, items(basis)];
  if ((stream === undefined) === (criteria.length === 0)) {
    throw new TypeError("a decision needs either `stream`, or `types`, `tags` or `criteria`");
  }
  const known: StoredEvent<Data>[] = [];
  let marker = 0;
  let history: string | undefined;
  for (let attempt = 1; ; attempt++) {
    const reading = client.read<Data>({ stream, criteria, context, from: marker, history });
    for await (const event of reading) known.push(event);
    marker = reading.marker ?? 0;
    history = reading.history;
    const decided = [(await decision([...known])) ?? []].flat();
    if (decided.length === 0) return { first: marker, next: marker, alreadyStored: false };
    const events = decided.map((event) => ({ ...event, subject: event.subject ?? stream }));
    const revision = known.at(-1)?.revision ?? null;
    const condition = stream === undefined ? { unless: criteria, marker } : { expect: { [stream]: revision } };
    try {
      return await client.append(events, { ...condition, context });
    } catch (error) {
      if (!hasCode(error, "EV0200", "EV0201") || attempt >= attempts) throw error;
    }
    // The pause is random, so that rivals take turns.
    await sleep(Math.random() * 2 * 2 ** Math.min(attempt, 8));
  }
}
