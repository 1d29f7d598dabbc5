/** Events, and their messages. */

import { randomUUID } from "node:crypto";

import type * as pb from "./messages.js";
import type { Check } from "./options.js";

const ATTRIBUTES = ["type", "subject", "id", "source", "key", "tags", "time", "extensions", "specversion"];
const PAYLOAD = ["data", "dataContentType", "dataSchema", "json", "binary", "erased"];
/** An event that was read can be appended elsewhere, and gets new values for these. */
const ASSIGNED = ["position", "revision", "recordedMs"];

/** An event to append. `data` is any JSON value, or a `Uint8Array`. */
export interface Event<Data = any> {
  type: string;
  data?: Data;
  /** The stream that the event belongs to. */
  subject?: string;
  /** A new UUID for each append by default. To repeat an append, use the same ids: then it is stored once. */
  id?: string;
  source?: string;
  /** What orders the event when it is handled, if not its stream. */
  key?: string;
  tags?: string[];
  /** RFC 3339. */
  time?: string;
  extensions?: Record<string, any>;
  /** The media type of `data`, if it is not JSON. */
  dataContentType?: string;
  dataSchema?: string;
}

/** An event to append, whose time may be a `Date`. */
export type NewEvent<Data = any> = Omit<Event<Data>, "time"> & { time?: string | Date };

/** An event in the log. */
export interface StoredEvent<Data = any> extends Event<Data> {
  id: string;
  source: string;
  /** Its place in the log, from 0. */
  position: number;
  /** Its number within its stream, from 0. */
  revision?: number;
  /** When the log recorded it, in milliseconds since 1970. */
  recordedMs: number;
  /** Set if it is the stub of an erased event, which has no data and no extensions. */
  erased?: boolean;
}

/** Returns an event with its id. */
export function identified({ time, ...event }: NewEvent): Event {
  return { ...event, id: event.id ?? randomUUID(), ...(time === undefined ? {} : { time: timeText(time) }) };
}

/** Returns a time in the format of RFC 3339. */
export function timeText(time?: string | Date): string | undefined {
  return time instanceof Date ? time.toISOString() : time;
}

/** Returns the message of an event. */
export function message(event: Event, checkKnown: Check): pb.Event {
  checkKnown("a field of an event", event, [...ATTRIBUTES, ...PAYLOAD, ...ASSIGNED]);
  const { data, extensions = {}, source = "typescript", ...rest } = event;
  const values = Object.entries(extensions).map(([name, value]) => [name, JSON.stringify(value)] as const);
  // An older server ignores `erased`. Invalid JSON makes it refuse the stub instead of storing an empty event.
  const content = "erased" in event && event.erased ? { json: Buffer.alloc(0) } : payload(data);
  return { ...rest, ...content, source, extensions: Object.fromEntries(values) };
}

/** Returns the field of a message that holds this data. */
export function payload(data: unknown): Pick<pb.Event, "json" | "binary"> {
  if (data === undefined) return {};
  return data instanceof Uint8Array ? { binary: data } : { json: Buffer.from(JSON.stringify(data)) };
}

/** Returns the event of a message. */
export function stored({ event, position = 0, revision, recordedMs = 0 }: pb.StoredEvent = {}): StoredEvent {
  if (!event) throw new Error(`the server sent no event for position ${position}`);
  const { json, binary, extensions = {}, ...rest } = event;
  const { id = "", source = "", type = "" } = rest;
  const values = Object.entries(extensions).map(([name, value]) => [name, JSON.parse(value)] as const);
  const data = json === undefined ? binary : JSON.parse(json.toString());
  const place = { position, recordedMs, ...(revision === undefined ? {} : { revision }) };
  const given = data === undefined ? {} : { data };
  return { ...rest, id, source, type, ...place, ...given, extensions: Object.fromEntries(values) };
}
