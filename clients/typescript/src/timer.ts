/** Timers, which append an event later, and their messages. */

import { type AppendConditions, CONDITION_OPTIONS, conditionFields } from "./conditions.js";
import { EvenerError } from "./error.js";
import { message, type NewEvent, timeText } from "./event.js";
import type * as pb from "./messages.js";
import { refuseUnknown } from "./options.js";
import { shown } from "./worker/cause.js";

/** Distinguishes a timer from an event, which may have a `key`, too. */
const IS_TIMER = Symbol("timer");
/** `Date` also parses other formats, and reads a time without an offset in the local zone. */
const RFC_3339 = /^\d{4}-\d\d-\d\d[T ][\d:.]+(Z|[+-]\d\d:\d\d)$/i;

/** An event to append later, exactly once; or the cancellation of one. It must be appended or emitted. */
export interface Timer<New = NewEvent> {
  readonly [IS_TIMER]: true;
  /** Identifies the timer within its context. Setting a key again replaces its timer. */
  readonly key: string;
  /** A cancellation has none of these three. */
  readonly due?: { inMs: number } | { atMs: number };
  readonly event?: New;
  /** Checked when the timer is due. If one fails, the timer ends without its event. */
  readonly conditions?: AppendConditions;
}

/** An event whose `type` is inferred as a literal, as a typed client needs it. */
type Literal = Omit<NewEvent, "type"> & { type: "" | (string & {}) };

export const Timer = {
  /** Returns a timer that appends an event so many milliseconds after the cluster has received the timer. */
  after<New extends Literal>(key: string, milliseconds: number, event: New, conditions?: AppendConditions): Timer<New> {
    if (!Number.isFinite(milliseconds) || milliseconds < 0) {
      throw invalid(key, `its delay is ${shown(milliseconds)}: it must be a number of milliseconds`);
    }
    return set(key, { inMs: Math.ceil(milliseconds) }, event, conditions);
  },

  /** Returns a timer that appends an event at a time; at once if that has passed. */
  at<New extends Literal>(key: string, time: Date | string, event: New, conditions?: AppendConditions): Timer<New> {
    const atMs = time instanceof Date || RFC_3339.test(time) ? new Date(time).getTime() : NaN;
    if (Number.isNaN(atMs)) {
      throw invalid(key, `its time is ${shown(time)}: it must be a Date, or a string such as "2030-01-31T12:00:00Z"`);
    }
    return set(key, { atMs: Math.max(atMs, 0) }, event, conditions);
  },

  /** Returns the cancellation of a timer. It has no effect if the key has none. */
  cancel(key: string): Timer<never> {
    return keyed(key);
  },
};

function set<New extends NewEvent>(key: string, due: Timer["due"], event: New, conditions: AppendConditions = {}) {
  if (typeof event?.type !== "string") throw invalid(key, `its event is ${shown(event)}: it must have a \`type\``);
  refuseUnknown("a condition of a timer", conditions, CONDITION_OPTIONS);
  return { ...keyed(key), due, event, conditions };
}

function keyed(key: string): Timer<never> {
  if (typeof key !== "string") throw invalid(key, "its key must be a string");
  return { [IS_TIMER]: true, key };
}

function invalid(key: string, why: string): TypeError {
  return new TypeError(`the timer ${shown(key)} is invalid: ${why}`);
}

export function isTimer(item: NewEvent | Timer): item is Timer {
  return IS_TIMER in Object(item);
}

export function isEvent(item: NewEvent | Timer): item is NewEvent {
  return !isTimer(item);
}

/** Returns the message of a timer. The node derives a missing id, so that it is the same in every repetition. */
export function timerMessage({ key, due, event, conditions = {} }: Timer) {
  const content = event && message({ ...event, time: timeText(event.time) }, refuseUnknown);
  const change = { key, cancel: !event, ...due, event: content, ...conditionFields(conditions, refuseUnknown) };
  return change satisfies pb.TimerChange;
}

/** Returns the error for a node that does not know a request about timers. */
export function lacksTimers(): EvenerError {
  const message = "the node is too old for timers";
  return new EvenerError({ code: "EV0900", class: "CLASS_REFUSED", message, hint: "upgrade all nodes of the cluster" });
}
