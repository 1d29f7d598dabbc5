/** The text that a node keeps of a failure: the message, and in further lines the stack trace. */

import { fileURLToPath } from "node:url";
import { inspect } from "node:util";

/** What a node keeps of a cause, in bytes. */
const CAUSE_BYTES_MAX = 1024;
/** What a long message leaves for the trace, in bytes. */
const TRACE_BYTES_MIN = 400;
const CLIENT = new URL("..", import.meta.url);
/** The places of frames that say nothing about the program. */
const OWN_PLACES = [CLIENT.href, fileURLToPath(CLIENT), "node:internal/"];

/** Returns the message of anything that a handler throws. */
export function causeOf(error: unknown): string {
  return cut(messageOf(error), CAUSE_BYTES_MAX);
}

/** Returns the message of an error, and as many of its innermost frames as fit. */
export function traceOf(error: unknown): string {
  if (!(error instanceof Error)) return causeOf(error);
  const frames = orElse(() => error.stack!.split("\n"), []).filter((line) => /^\s+at /.test(line));
  const foreign = frames.filter((frame) => !OWN_PLACES.some((place) => frame.includes(place)));
  const message = messageOf(error) + (error.cause === undefined ? "" : `\ncaused by: ${messageOf(error.cause)}`);
  let text = cut(message, CAUSE_BYTES_MAX - (foreign.length > 0 ? TRACE_BYTES_MIN : 0));
  for (const frame of foreign) {
    const longer = `${text}\n  ${wellFormed(frame.trim())}`;
    if (Buffer.byteLength(longer) > CAUSE_BYTES_MAX) break;
    text = longer;
  }
  return text;
}

/** Returns the description of a value for people. */
export function shown(value: unknown): string {
  return orElse(() => inspect(value), "an error that cannot be shown");
}

/** Replaces half characters, for which a node would refuse the message and end the call. */
export function wellFormed(text: string): string {
  return Buffer.from(text).toString();
}

function messageOf(error: unknown): string {
  // A failure to connect to a host with several addresses has no message of its own.
  if (error instanceof AggregateError && !error.message && error.errors.length > 0) return messageOf(error.errors[0]);
  const message = error instanceof Error ? orElse(() => error.message || error.name, "") : error;
  return typeof message === "string" ? message : shown(message);
}

/** Reads a part of an error. Even its `stack` can throw. */
function orElse<Value>(read: () => Value, fallback: Value): Value {
  try {
    return read();
  } catch {
    return fallback;
  }
}

/** Returns the whole characters that fit into so many bytes. */
function cut(text: string, bytesMax: number): string {
  const bytes = Buffer.alloc(bytesMax);
  return bytes.toString("utf8", 0, bytes.write(text));
}
