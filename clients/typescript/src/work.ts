/** Handling the events of a processor: what a program passes to `work`, and what its functions receive. */

import type { ProcessorCreateOptions } from "./api.js";
import type { TransactionOf } from "./checkpoint/database.js";
import type { NewEvent, StoredEvent, Untyped } from "./event.js";

/** An event to handle. Segment, mask and epoch are the fence to pass to a database. */
export interface Delivery<Data = any> {
  event: StoredEvent<Data>;
  segment: number;
  mask: number;
  epoch: number;
  /** From 1. */
  attempt: number;
  /** Whether the processor had passed the event before it was reset. */
  replaying: boolean;
  /** The context that was given with the reset. */
  context?: any;
}

/** The reset of a processor, as the hooks of its replay receive it. */
export interface Reset {
  /** The position from which events are handled again. */
  from: number;
  /** The number of the reset, from 1. It stays the same if a hook is retried. */
  generation: number;
  /** The fence to pass to a database: a handler from before the reset, which may still run, has a lower epoch. */
  epoch: number;
  /** The context that was given with the reset. */
  context?: any;
}

/** What every handler receives beside its events. Only `component` is enumerable, so that a delivery can be cloned. */
export interface Attempt<Db = any> {
  /** Aborted once the result no longer counts: the deadline has passed, or the segment or the connection is lost. */
  signal: AbortSignal;
  /** Returns the milliseconds until the deadline. */
  timeLeft: () => number;
  /** Moves the deadline to so many milliseconds from now, unless it is later. Await it before blocking the thread. */
  extend: (milliseconds: number) => Promise<void>;
  /** With the option `database`: the transaction that is committed together with the progress. */
  transaction: TransactionOf<Db>;
  /** The component, if the processor has several. */
  component?: string;
}

/**
 * Handles an event. If it returns, the event is handled, and the events passed to `emit` are appended exactly once. If
 * it throws `SetAside` or `Skip`, that becomes of the event; after any other error, which is logged, it is retried.
 * With `NewEvent | Timer` as `New`, it may also emit timers.
 */
export type EventHandler<Stored = StoredEvent, New = NewEvent, Db = any> = (
  delivery: Omit<Delivery, "event"> & Attempt<Db> & { event: Stored; emit: (...events: New[]) => void },
) => void | Promise<void>;

/** A handler of consecutive events of a segment: all or none. A batch that fails is halved until one event is left. */
export interface BatchHandler<Stored = StoredEvent, Db = any> {
  batch: (batch: Omit<Delivery, "event"> & Attempt<Db> & { events: Stored[] }) => void | Promise<void>;
  /** The most events of a batch: by default 256, which is the maximum. */
  size?: number;
}

/** The handler of a processor, or one for each of its components. */
export type Handlers<Stored = StoredEvent, New = NewEvent, Db = any> =
  | EventHandler<Stored, New, Db>
  | BatchHandler<Stored, Db>
  | { components: Record<string, EventHandler<Stored, New, Db> | BatchHandler<Stored, Db>> };

/**
 * Runs around each call of a handler, inside its transaction, and must call `handle` once. It may replace the handler's
 * error, but cannot suppress it. `events` has the event, or those of a batch; `event` is absent for a batch.
 * `processor` is `NAME` for the first version, and `NAME@VERSION` for a later one.
 */
export type Wrapper<Stored = StoredEvent, Db = Untyped> = (
  delivery: Omit<Delivery, "event"> & Attempt<Db> & { processor: string; event?: Stored; events: Stored[] },
  handle: () => Promise<void>,
) => unknown;

/** The options of `work`. */
export interface WorkerOptions<Db = any, Stored = StoredEvent> {
  /** What the worker declares of the processor, and how it is created if it is missing; false: it must exist. */
  create?: ProcessorCreateOptions | boolean;
  /** How many events or batches this worker handles at a time, from 1 to 1,024: by default 16 × `concurrency`. */
  slots?: number;
  /**
   * How many of them may be of one segment: by default all, or one if the program states `credits` or `segments`.
   * Those of one sequence are handled one after the other.
   */
  concurrency?: number;
  /**
   * How many of them may be of one server: by default 16, or 1,024 with `slots` or `concurrency`. With fewer than 16,
   * no event is sent ahead.
   */
  credits?: number;
  /** The most calls a second of all workers of the processor together. Retries count, and a batch is one call. */
  rateLimit?: number;
  /** Ends the work once it is aborted and everything is answered. By default Ctrl-C and SIGTERM do. */
  signal?: AbortSignal;
  /** The name of this worker in the status: by default EVENER_WORKER, or else `HOST:PID`. */
  worker?: string;
  /** A label for the status and the timeline, such as the program's version or commit: by default EVENER_RELEASE. */
  release?: string;
  /** The database in which each event takes effect exactly once: handlers and `beforeReplay` get a `transaction`. */
  database?: Db;
  /** Lets waiting events share a transaction, which is faster. A failure repeats the calls for all of them. */
  shareTransactions?: boolean;
  /** Gives each event its own transaction, which is the default, even with `shareTransactions`. */
  transactionPerEvent?: boolean;
  /**
   * Whether events of a type that `create` lacks wait for another worker, which is the default. With `false`, the
   * handler gets them until a worker declares the type.
   */
  onlyDeclaredTypes?: boolean;
  /** Runs around each call of a handler, such as for logging or a tenant's scope. */
  wrap?: Wrapper<Stored, Db>;
  /** The functions that name sequences, for each policy `function:NAME` in `create`. An event must keep its name. */
  functions?: Record<string, (event: Stored) => string | undefined>;
  /** The hook that runs after a reset, before any event is handled: at least once, and again after any error. */
  beforeReplay?: (reset: Reset & Pick<Attempt<Db>, "signal" | "transaction">) => void | Promise<void>;
  /** The hook that runs when the replay has ended. New events are handled meanwhile. */
  afterReplay?: (reset: Reset & Pick<Attempt, "signal">) => void | Promise<void>;
}
