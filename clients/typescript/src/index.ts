/** Client of Evener, an event store and event processor in one. */

export type { Aggregate, Aggregates, Loaded, Managers, Snapshots } from "./aggregate.js";
export type * as api from "./api.js";
export { type CaughtUpOptions } from "./caught-up.js";
export type { Database, DrizzleDatabase, PostgresPool, SqliteConnection } from "./checkpoint/database.js";
export { TABLES as CHECKPOINT_TABLES } from "./checkpoint/tables.js";
export { Client } from "./client.js";
export type { Appended, AppendOptions, CallOptions, ClientOptions, Conditions, Options } from "./client.js";
export type { AppendConditions } from "./conditions.js";
export { type Credentials } from "./credentials.js";
export { type Criteria } from "./criteria.js";
export { type Basis, type Decide } from "./decide.js";
export { ErasedError, EvenerError } from "./error.js";
export { type Event, type NewEvent, type StoredEvent } from "./event.js";
export type { HandledOptions } from "./handled.js";
export { ExactNumber } from "./json.js";
export type { ListedStream, ListedType, ListOptions } from "./listing.js";
export type { EndingManager, LiveProcess, Manager, Process } from "./manager.js";
export { Reading, type Snapshot } from "./reading.js";
export { type CronOptions, type RecurringOptions, Timer } from "./timer.js";
export type { EventType, NewOf, StoredOf, StubOf, TypedClient, UpcasterOf } from "./typed.js";
export { type Upcaster, UpcastError } from "./upcast.js";
export type { Attempt, BatchHandler, Delivery, EmittingHandler, EventHandler, Handler, Handlers } from "./work.js";
export type { Hook, Reset, WorkerOptions, WorkOptions, Wrapper } from "./work.js";
export { Cancelled, RetryAfter, SetAside, Skip, Unavailable } from "./worker/verdict.js";
