/**
 * Process managers: handlers whose state is an aggregate of the events in their sequence's own stream.
 *
 * A node delivers an event only once everything is stored that was emitted for the earlier ones of its sequence. So
 * each delivery brings its state, or loads it as any aggregate is loaded, and nothing is cached.
 */

import { hasCode } from "./error.js";
import { identified, message, type NewEvent, PROCESS_ENDED, type StoredEvent } from "./event.js";
import type { Fold, QueryInRange } from "./fold.js";
import type * as pb from "./messages.js";
import { isEvent, isTimer, type Timer } from "./timer.js";
import { refuseGenerator } from "./unrun.js";
import { UpcastError } from "./upcast.js";
import { within } from "./waiting.js";
import type { EventHandler } from "./work.js";
import { causeOf, shown } from "./worker/cause.js";
import { checkResult } from "./worker/result.js";
import { Unavailable } from "./worker/verdict.js";

/** The wait before a state is read again, in milliseconds. */
const READ_WAIT = 1000;

/** The key under which the delivery of a manager has its own stream. */
const OWN_STREAM = Symbol("own stream");
/** The name of each manager's snapshots, or the empty text. */
const managers = new WeakMap<object, string>();

/** The durable state of a sequence. What is recorded is stored together with the handler's progress, or not at all. */
export interface LiveProcess<State, New = NewEvent> {
  /** The aggregate of all that was recorded, including by this call. Only `record` may change it. */
  readonly state: State;
  /** The name of the stream, `PROCESSOR/SEQUENCE`, which also makes a unique key for a timer. */
  readonly stream: string;
  /** Applies events to the state, and emits them to the stream. */
  readonly record: (...events: New[]) => void;
  /** Ends the process when the handler returns: its timers are cancelled, and the next event has a fresh state. */
  readonly end: () => void;
}

/** A handler that also receives the state of its event's sequence. */
export type Manager<State, Recorded = NewEvent, Stored = StoredEvent, New = NewEvent | Timer> = (
  delivery: Omit<Parameters<EventHandler<Stored, New>>[0], "transaction">,
  process: LiveProcess<State, Recorded>,
) => void | Promise<void>;

type Handler = EventHandler<StoredEvent, NewEvent | Timer>;
type Delivered = Parameters<Handler>[0] & { [OWN_STREAM]?: QueryInRange & { stream: string } };

/** Returns the handler that loads the state and calls a manager. */
export function handlerOf<State>(
  manager: Manager<State>,
  foldOf: (query: QueryInRange, signal: AbortSignal) => Fold<State>,
  snapshot = "",
): Handler {
  if (typeof manager !== "function") throw new TypeError(`a process manager must be a function, not ${shown(manager)}`);
  refuseGenerator("the process manager", manager);
  const handler = async (delivery: Delivered) => {
    const own = delivery[OWN_STREAM];
    if (!own) throw new TypeError("a process manager was called by another function: pass it to `work` itself");
    // Old events would meet the state that followed them.
    if (delivery.replaying) return;
    const fold = foldOf(own, delivery.signal);
    await load(fold, delivery.signal);
    delivery.emit = applying(fold, delivery);
    const live = processOf(fold, own.stream, delivery.emit);
    const result: unknown = await manager(delivery, live);
    checkResult("the process manager", result);
    if (isOtherState(result, live.state)) {
      throw new TypeError("the process manager returned a state, which has no effect: change it with `record`");
    }
  };
  managers.set(handler, snapshot);
  return handler;
}

function isOtherState(result: unknown, state: unknown): boolean {
  const fields = (value: unknown) => (value?.constructor === Object ? Object.keys(value).sort().join() : "");
  return result !== state && fields(result) !== "" && fields(result) === fields(state);
}

export function isManager(handler: object): boolean {
  return managers.has(handler);
}

/** Returns the offer's `ownStates` for these handlers, by component. */
export function ownStatesOf(handlers: Map<string, object>): Record<string, string> {
  const own = [...handlers].filter(([, handler]) => isManager(handler));
  return Object.fromEntries(own.map(([component, handler]) => [component, managers.get(handler)!]));
}

/** Tells a manager's delivery which part of which stream has its state. */
export function setOwnStream(delivery: object, message: pb.Delivery): void {
  const { ownStream: stream, ownContext: context, ownFrom: from, ownTo: to } = message;
  Object.defineProperty(delivery, OWN_STREAM, { value: { stream, context, from, to, given: () => message.ownState } });
}

async function load<State>(fold: Fold<State>, signal: AbortSignal): Promise<void> {
  try {
    await within(fold.update().then(() => fold.saveSnapshot()), Infinity, signal);
  } catch (cause) {
    signal.throwIfAborted();
    const why = `failed to load the state in the stream ${fold.query.stream}: ${causeOf(cause)}`;
    // These concern only one sequence, so its segment must not wait.
    const isOfSequence = cause instanceof UpcastError || hasCode(cause, "EV0111", "EV0113", "EV0408", "EV0411");
    if (fold.hasEvolveFailed || isOfSequence) throw new Error(why, { cause });
    console.error(why);
    throw new Unavailable(READ_WAIT, why);
  }
}

/** Returns an `emit` that also applies the events of the own stream, in the form in which the next load reads them. */
function applying<State>(fold: Fold<State>, { emit, event: { recordedMs } }: Delivered): Delivered["emit"] {
  const decode = fold.owner.codec.decoder();
  const isRecord = ({ subject, type }: NewEvent) => subject === fold.query.stream && type !== PROCESS_ENDED;
  return (...items) => {
    for (const own of items.filter(isEvent).filter(isRecord)) {
      const event = { tags: [], ...message(identified(fold.owner.codec.outgoing(own) as NewEvent)) };
      const revision = (fold.loaded.revision ?? -1) + 1;
      fold.apply(decode({ event, revision, recordedMs } as pb.StoredEvent));
    }
    emit(...items);
  };
}

function processOf<State>(fold: Fold<State>, stream: string, emit: Delivered["emit"]): LiveProcess<State> {
  // The node chooses the source. It is part of the id, which must be the same in every language.
  const inStream = (event: NewEvent) => {
    if (!isTimer(event) && (event.subject ?? stream) === stream) return { source: "", ...event, subject: stream };
    throw new TypeError(`\`record\` takes only events of the stream ${stream}: use \`emit\` for others and timers`);
  };
  let isEnding = false;
  return {
    get state() {
      return fold.loaded.state;
    },
    stream,
    record: (...events) => emit(...events.map(inStream)),
    end: () => {
      if (!isEnding) emit({ type: PROCESS_ENDED, source: "", subject: stream });
      isEnding = true;
    },
  };
}
