/** The options of a read and of a tail. */

import type { Selection } from "./criteria.js";
import type { Waits } from "./pages.js";

/** What is read. */
export interface Options extends Selection, Waits {
  stream?: string;
  /** The first position. */
  from?: number;
  /** The position before which it ends. */
  to?: number;
  /** The range of times at which the events were recorded. The end is exclusive. */
  since?: string | Date;
  until?: string | Date;
  /** The range of the events' own `time`. The end is exclusive. */
  timeSince?: string | Date;
  timeUntil?: string | Date;
  /** Begins with the newest snapshot of the stream that has this name. */
  snapshot?: string;
  /** What to do at an erased event. By default a read fails with an `ErasedError`, and a tail skips it. */
  erased?: "fail" | "skip" | "stubs";
  /** Reads what the node has, without asking a majority. */
  local?: boolean;
  /** The `history` of the reading that this one resumes. It fails with EV0110 if events were lost since then. */
  history?: string;
  /** The context to read: by default `default`. */
  context?: string;
  limit?: number;
  /** Returns the last event first. */
  backwards?: boolean;
}

export type TailOptions = Omit<Options, (typeof READ_ONLY)[number]>;

/** The options that a tail does not take. */
export const READ_ONLY = ["until", "timeSince", "timeUntil", "snapshot", "backwards", "local"] as const;
