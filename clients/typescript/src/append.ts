/** The options and the result of an append. */

import type { Criteria } from "./criteria.js";
import type { CallOptions } from "./options.js";

/** What an append requires, and refuses the events otherwise. */
export interface Conditions {
  /** No such event exists at or after `marker`, which a read returns. A list matches what any of its items matches. */
  unless?: Criteria | Criteria[];
  marker?: number;
  /** The streams are at these revisions; null: the stream has no event. */
  expect?: Record<string, number | null>;
}

/** Where events are appended, and on which conditions. */
export interface AppendOptions extends Conditions, CallOptions {
  /** Records a position of a source, and refuses the events unless the recorded one is less. */
  tracking?: { source: string; position: number };
  /** A UUID for timers without events: a repetition with the same id has no effect. By default a new one. */
  requestId?: string;
}

/** The positions of appended events: of the first one, and after the last one. */
export interface Appended {
  first: number;
  next: number;
  alreadyStored: boolean;
}
