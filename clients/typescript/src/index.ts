/** Client of Evener, an event store and event processor in one. */

export { Client, type Appended, type AppendOptions, type Conditions, type Criteria, type Options } from "./client.js";
export { type Credentials } from "./credentials.js";
export { EvenerError } from "./error.js";
export { type Event, type StoredEvent } from "./event.js";
export { Reading } from "./reading.js";
export { SetAside, Skip, type Delivery, type Handler, type Hook, type Reset, type WorkOptions } from "./work.js";
