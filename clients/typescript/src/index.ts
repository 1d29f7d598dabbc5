/** Client of Evener, an event store and event processor in one. */

export type * as api from "./api.js";
export { type CaughtUpOptions } from "./caught-up.js";
export { Client } from "./client.js";
export type { Appended, AppendOptions, CallOptions, ClientOptions, Conditions, Options } from "./client.js";
export { type Credentials } from "./credentials.js";
export { type Criteria } from "./criteria.js";
export { type Basis, type Decide } from "./decide.js";
export { ErasedError, EvenerError } from "./error.js";
export { type Event, type NewEvent, type StoredEvent } from "./event.js";
export { Reading, type Snapshot } from "./reading.js";
export { SetAside, Skip } from "./work.js";
export type { Delivery, EmittingHandler, Handler, Hook, Reset, WorkOptions } from "./work.js";
