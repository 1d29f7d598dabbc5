/** Client of Evener, an event store and event processor in one. */

export type { Aggregates, Managers } from "./aggregate.js";
export type * as api from "./api.js";
export type { Appended, AppendOptions, Conditions } from "./append.js";
export { type CaughtUpOptions } from "./caught-up.js";
export type { Database, DrizzleDatabase, PostgresPool, SqliteConnection } from "./checkpoint/database.js";
export { TABLES as CHECKPOINT_TABLES } from "./checkpoint/tables.js";
export { Client } from "./client.js";
export type { ClientOptions, TypedClient } from "./client.js";
export { type Credentials } from "./credentials.js";
export { type Criteria } from "./criteria.js";
export { type Decide } from "./decide.js";
export { ErasedError, EvenerError } from "./error.js";
export { type Event, type NewEvent, type StoredEvent } from "./event.js";
export type { Aggregate, Loaded, Query, Snapshots } from "./fold.js";
export type { HandledOptions } from "./handled.js";
export { ExactNumber } from "./json.js";
export type { ListedStream, ListedType, ListOptions } from "./listing.js";
export type { LiveProcess, Manager } from "./manager.js";
export type { CallOptions } from "./options.js";
export type { Options } from "./read-options.js";
export { Reading, type Snapshot } from "./reading.js";
export { type CronOptions, type IntervalOptions, type RecurringOptions, Timer } from "./timer.js";
export type { EventType, NewOf, StoredOf, StubOf, UpcasterOf } from "./typed.js";
export { type Upcaster, UpcastError } from "./upcast.js";
export type { Attempt, BatchHandler, Delivery, EventHandler, Handlers } from "./work.js";
export type { Reset, WorkerOptions, Wrapper } from "./work.js";
export { Cancelled, RetryAfter, SetAside, Skip, Unavailable } from "./worker/verdict.js";
