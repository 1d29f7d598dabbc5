/** Events, and their messages. */

import { randomUUID } from "node:crypto";

import { attachment } from "./attached.js";
import { rewrite, type Parse } from "./json.js";
import type * as pb from "./messages.js";
import { entriesOf, refuseUnknown } from "./options.js";

const ATTRIBUTES = ["type", "subject", "id", "source", "key", "tags", "time", "extensions", "specversion"];
const TEXTS = ["type", "subject", "id", "source", "key"] as const;
const PAYLOAD = ["data", "dataContentType", "dataSchema", "json", "binary", "erased"];
export const NEW_FIELDS = [...ATTRIBUTES, ...PAYLOAD];
/** An event that was read can be appended elsewhere, and gets new values for the further fields. */
const STORED_FIELDS = [...NEW_FIELDS, "position", "revision", "recordedMs"];

/** The JSON texts from which objects and arrays were read. */
const texts = attachment<string>();
/**
 * The JSON texts of events that were read, for values that cannot be keys of `texts`. The key is the event's
 * `extensions`, which a copy such as `{ ...event }` shares.
 */
const originals = attachment<{ data?: string; extensions?: Map<string, string> }>();

/** Data whose type the program has not declared. */
export type Untyped = any;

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

/** The type of the event that ends a process. The aggregate of its stream starts afresh there. */
export const PROCESS_ENDED = "evener.process-ended.v1";

/** Returns an event with its id. */
export function identified({ time, ...event }: NewEvent): Event {
  return { ...event, id: event.id ?? randomUUID(), ...(time === undefined ? {} : { time: timeText(time) }) };
}

/** Returns a time in the format of RFC 3339. */
export function timeText(time?: string | Date): string | undefined {
  return time instanceof Date ? time.toISOString() : time;
}

/** Throws for an attribute whose text would not be its own, such as a rounded number, an array or a plain object. */
function checkText(name: string, value: unknown): void {
  if (typeof value === "string") return;
  const isRounded = typeof value === "number" && !Number.isSafeInteger(value);
  const isList = Array.isArray(value) || ArrayBuffer.isView(value);
  const hasNoText = value == null || typeof value === "function" || value instanceof Date;
  if (isRounded || isList || hasNoText || String(value).startsWith("[object ")) {
    const found = isList ? "an array" : typeof value === "function" ? "a function" : String(value);
    throw new TypeError(`${name} of an event is ${found}, which is not exact: pass a string`);
  }
}

/** Returns the message of an event. */
export function message(event: Event): pb.Event {
  // In a new event, a `revision` would look like a condition.
  const wasRead = "recordedMs" in event || "position" in event;
  refuseUnknown("a field of an event", event, wasRead ? STORED_FIELDS : NEW_FIELDS);
  for (const name of TEXTS) if (event[name] != null) checkText(`the \`${name}\``, event[name]);
  for (const tag of event.tags ?? []) checkText("a tag", tag);
  const { data, extensions = {}, source = "typescript", ...rest } = event;
  const original = originals.get(extensions);
  const given = entriesOf("an extension", extensions).filter(([, value]) => value !== undefined);
  const values = given.map(([name, value]) => {
    return [name, rewrite(value, original?.extensions?.get(name))] as const;
  });
  const content = "erased" in event && event.erased ? {} : payload(data, original?.data);
  return { ...rest, ...content, source, extensions: Object.fromEntries(values) };
}

/** Returns the field of a message that holds this data, which may have been read from the text `original`. */
export function payload(data: unknown, original?: string): Pick<pb.Event, "json" | "binary"> {
  if (data === undefined) return {};
  if (data instanceof Uint8Array) return { binary: data };
  return { json: Buffer.from(rewrite(data, texts.get(data) ?? original)) };
}

/** Returns the data of a JSON text. `payload` writes the same text while the data is unchanged. */
export function dataOf(text: string, parse: Parse): any {
  const data = parse(text);
  if (typeof data === "object" && data !== null) texts.set(data, text);
  return data;
}

/** Returns the event of a message. */
export function stored({ event, position = 0, revision, recordedMs = 0 }: pb.StoredEvent = {}, parse: Parse) {
  if (!event) throw new Error(`the server sent no event for position ${position}`);
  const { tags, id = "", source = "", type = "" } = event;
  // A field that the message lacks is no property of the event.
  const result = { tags, id, source, type } as StoredEvent;
  if (event.subject !== undefined) result.subject = event.subject;
  if (event.key !== undefined) result.key = event.key;
  if (event.time !== undefined) result.time = event.time;
  if (event.dataContentType !== undefined) result.dataContentType = event.dataContentType;
  if (event.dataSchema !== undefined) result.dataSchema = event.dataSchema;
  if (event.erased !== undefined) result.erased = event.erased;
  result.position = position;
  result.recordedMs = recordedMs;
  if (revision !== undefined) result.revision = revision;
  const text = event.json?.toString();
  if (text !== undefined) result.data = dataOf(text, parse);
  else if (event.binary !== undefined) result.data = event.binary;
  const entries = event.extensions && Object.entries(event.extensions);
  result.extensions = entries ? Object.fromEntries(entries.map(([name, value]) => [name, parse(value)])) : {};
  if (entries || typeof result.data !== "object") {
    originals.set(result.extensions, { data: text, extensions: entries && new Map(entries) });
  }
  return result;
}
