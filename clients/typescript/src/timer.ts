/** Timers, which append an event later, and their messages. */

import type { Conditions } from "./append.js";
import { CONDITION_OPTIONS, conditionFields } from "./conditions.js";
import { message, type NewEvent, timeText } from "./event.js";
import type * as pb from "./messages.js";
import { refuseMore, refuseUnknown } from "./options.js";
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
  /** A timer has one of these three. A cancellation has only its key. */
  readonly due?: Due;
  readonly afterEventMs?: number;
  readonly recurring?: ({ everyMs: number; keepSchedule?: boolean } | { cron: string; timeZone?: string }) &
    Partial<Due>;
  readonly event?: New;
  /** Checked when the timer is due. If one fails, the timer ends without its event. */
  readonly conditions?: Conditions;
}

type Due = { inMs: number } | { atMs: number };

/** The options of a recurring timer. It ends when one of its conditions fails. */
export interface RecurringOptions extends Conditions {
  /** A time, or a delay in milliseconds: with `every`, of the first occurrence; with `cron`, none is earlier. */
  start?: Date | string | number;
}

export interface IntervalOptions extends RecurringOptions {
  /** Whether a pending timer with the same interval keeps its due time: by default true. False restarts it. */
  keepSchedule?: boolean;
}

export interface CronOptions extends RecurringOptions {
  /** An IANA name, such as `Europe/Berlin`: by default UTC. */
  timeZone?: string;
}

/** An event whose `type` is inferred as a literal, as a typed client needs it. */
type Literal = Omit<NewEvent, "type"> & { type: "" | (string & {}) };

export const Timer = {
  /** Returns a timer that appends an event so many milliseconds after the cluster has received the timer. */
  after<New extends Literal>(key: string, milliseconds: number, event: New, conditions?: Conditions): Timer<New> {
    return set(key, { due: { inMs: durationMs(key, "delay", milliseconds) } }, event, conditions);
  },

  /** Returns a timer for a handler to emit, which is due so many milliseconds after the handled event was recorded. */
  afterEvent<New extends Literal>(
    key: string,
    milliseconds: number,
    event: New,
    conditions?: Conditions,
  ): Timer<New> {
    return set(key, { afterEventMs: durationMs(key, "delay", milliseconds) }, event, conditions);
  },

  /** Returns a timer that appends an event at a time; at once if that has passed. */
  at<New extends Literal>(key: string, time: Date | string, event: New, conditions?: Conditions): Timer<New> {
    return set(key, { due: { atMs: timeMs(key, "time", time) } }, event, conditions);
  },

  /** Returns a timer that fires at an interval until it is cancelled or replaced; by default first after one. */
  every<New extends Literal>(key: string, intervalMs: number, event: New, options: IntervalOptions = {}): Timer<New> {
    refuseUnknown("an option of Timer.every", options, ["start", "keepSchedule", ...CONDITION_OPTIONS]);
    const { start, keepSchedule, ...conditions } = options;
    const everyMs = durationMs(key, "interval", intervalMs);
    const recurring = { everyMs, ...(keepSchedule !== undefined && { keepSchedule }), ...startOf(key, start) };
    return set(key, { recurring }, event, conditions);
  },

  /** Returns a timer that recurs by an expression such as `0 9 * * MON`. The node checks it, and the time zone. */
  cron<New extends Literal>(key: string, expression: string, event: New, options: CronOptions = {}): Timer<New> {
    refuseUnknown("an option of Timer.cron", options, ["timeZone", "start", ...CONDITION_OPTIONS]);
    const { start, timeZone = "UTC", ...conditions } = options;
    for (const [name, value] of Object.entries({ expression, timeZone })) {
      if (typeof value !== "string") throw invalid(key, `its ${name} is ${shown(value)}: it must be a string`);
    }
    return set(key, { recurring: { cron: expression, timeZone, ...startOf(key, start) } }, event, conditions);
  },

  /** Returns the cancellation of a timer. It has no effect if the key has none. */
  cancel(key: string, ...more: unknown[]): Timer<never> {
    refuseMore("Timer.cancel", more);
    return keyed(key);
  },
};

function durationMs(key: string, name: string, milliseconds: number): number {
  if (Number.isFinite(milliseconds) && milliseconds >= 0) return Math.ceil(milliseconds);
  throw invalid(key, `its ${name} is ${shown(milliseconds)}: it must be a number of milliseconds`);
}

function timeMs(key: string, name: string, time: Date | string): number {
  const atMs = time instanceof Date || RFC_3339.test(time) ? new Date(time).getTime() : NaN;
  if (!Number.isNaN(atMs)) return Math.max(atMs, 0);
  throw invalid(key, `its ${name} is ${shown(time)}: it must be a Date, or a string such as "2030-01-31T12:00:00Z"`);
}

function startOf(key: string, start: RecurringOptions["start"]): Due | undefined {
  if (start === undefined) return undefined;
  return typeof start === "number" ? { inMs: durationMs(key, "start", start) } : { atMs: timeMs(key, "start", start) };
}

function set<New extends NewEvent>(key: string, when: Partial<Timer>, event: New, conditions: Conditions = {}) {
  if (typeof event?.type !== "string") throw invalid(key, `its event is ${shown(event)}: it must have a \`type\``);
  refuseUnknown("a condition of a timer", conditions, CONDITION_OPTIONS);
  return { ...keyed(key), ...when, event, conditions };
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
export function timerMessage({ key, due, afterEventMs, recurring, event, conditions = {} }: Timer) {
  const content = event && message({ ...event, time: timeText(event.time) });
  const when = { ...due, afterEventMs, recurring };
  const change = { key, cancel: !event, ...when, event: content, ...conditionFields(conditions) };
  return change satisfies pb.TimerChange;
}
