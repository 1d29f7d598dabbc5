/** The errors with which a handler chooses what becomes of its event. */

import type * as pb from "../messages.js";
import { causeOf, shown, traceOf } from "./cause.js";

const UINT32_MAX = 2 ** 32 - 1;

/** Throw it to set the event's sequence aside: a retry will not help. */
export class SetAside extends Error {}

/** Throw it to skip the event. */
export class Skip extends Error {}

/** Throw it to retry the event after this delay instead of the scheduled one. It uses an attempt. */
export class RetryAfter extends Error {
  constructor(
    readonly milliseconds: number,
    message = "the handler asked for a retry",
    options?: ErrorOptions,
  ) {
    super(message, options);
    checkMilliseconds("the delay of RetryAfter", milliseconds);
  }
}

/** Throw it if something is down that every event needs. The segment waits this long, and no attempt is used. */
export class Unavailable extends Error {
  constructor(
    readonly milliseconds: number,
    message = "something that the handler needs is unavailable",
    options?: ErrorOptions,
  ) {
    super(message, options);
    checkMilliseconds("the delay of Unavailable", milliseconds);
  }
}

/** The reason of a handler's aborted signal. */
export class Cancelled extends Error {
  override name = "Cancelled";
}

/** The event was not handled, and is not at fault. */
export class Unable extends Error {}

/** The transaction was rolled back because of another one. The node repeats it. */
export class LockConflict extends Error {}

/** It is not known whether the transaction was committed. */
export class UnknownOutcome extends Error {}

/** Throws unless the value is a duration. */
export function checkMilliseconds(what: string, value: number): void {
  if (typeof value === "number" && value >= 0) return;
  throw new TypeError(`${what} is ${shown(value)}: it must be a number of milliseconds`);
}

/** Returns the answer to an error. It logs an unplanned one after `failure`, and the client's own after `obstacle`. */
export function verdictOf(error: unknown, failure: string, obstacle = failure): pb.Answer {
  const cause = causeOf(error);
  const after = (milliseconds: number) => ({ cause, retryAfterMs: Math.min(Math.ceil(milliseconds), UINT32_MAX) });
  if (error instanceof LockConflict) return { verdict: "VERDICT_RETRY", cause, conflict: true };
  if (error instanceof SetAside) return { verdict: "VERDICT_SET_ASIDE", cause };
  if (error instanceof Skip) return { verdict: "VERDICT_SKIP", cause };
  if (error instanceof RetryAfter) return { verdict: "VERDICT_RETRY", ...after(error.milliseconds) };
  if (error instanceof Unavailable) return { verdict: "VERDICT_UNABLE", ...after(error.milliseconds) };
  const isOwn = error instanceof Unable || error instanceof UnknownOutcome || error instanceof Cancelled;
  console.error(isOwn ? `${obstacle}: ${cause}` : `${failure}: ${shown(error)}`);
  if (error instanceof Unable) return { verdict: "VERDICT_UNABLE", cause };
  if (error instanceof UnknownOutcome) return { verdict: "VERDICT_UNKNOWN", cause };
  return { verdict: "VERDICT_RETRY", cause: isOwn ? cause : traceOf(error) };
}
