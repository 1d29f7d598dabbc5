/** The text that a node keeps of a failure: the message, and in further lines the stack trace. */

import { fileURLToPath } from "node:url";
import { inspect } from "node:util";

/** What a node keeps of a cause, in bytes. */
const CAUSE_BYTES_MAX = 1024;
/** What a long message leaves for the trace, in bytes. */
const TRACE_BYTES_MIN = 400;
/** The most errors of a chain of causes that are looked at. */
const CHAIN_LENGTH_MAX = 16;
/** How many frames V8 records by default, and while a worker runs: a library can fill the former alone. */
const [FRAMES_DEFAULT, FRAMES_MAX] = [10, 100];
/** The client's folder. In a bundle, it has none of its own. */
const CLIENT = import.meta.url.endsWith("/worker/cause.js") ? new URL("..", import.meta.url) : undefined;
/** The places of frames that say nothing about the program. */
const OWN_PLACES = [...(CLIENT ? [CLIENT.href, fileURLToPath(CLIENT)] : []), "node:internal/"];
const LIBRARY_FRAME = /[/\\]node_modules[/\\]|[( ]node:|\((<anonymous>|index \d+)\)$/;

/** The workers for which the limit of frames is raised. */
let deepened = 0;

/** Makes errors record more frames, unless the program has chosen a limit. Returns the function that undoes it. */
export function deepenTraces(): () => void {
  if (deepened === 0 && Error.stackTraceLimit !== FRAMES_DEFAULT) return () => {};
  // Unlike an assignment, this does not throw if `Error` is frozen.
  if (deepened++ === 0) Reflect.set(Error, "stackTraceLimit", FRAMES_MAX);
  return () => {
    if (--deepened === 0 && Error.stackTraceLimit === FRAMES_MAX) Error.stackTraceLimit = FRAMES_DEFAULT;
  };
}

/** Returns the message of anything that a handler throws. */
export function causeOf(error: unknown): string {
  return cut(messageOf(error), CAUSE_BYTES_MAX);
}

/** Returns the message of an error, and as many frames of it and its causes as fit, the innermost first. */
export function traceOf(error: unknown): string {
  if (!(error instanceof Error)) return causeOf(error);
  const frames = [...new Set(chainOf(error).reverse().flatMap(framesOf))];
  const textBytesMax = CAUSE_BYTES_MAX - (frames.length > 0 ? TRACE_BYTES_MIN : 0);
  const cause = error.cause === undefined ? "" : `\ncaused by: ${messageOf(error.cause)}`;
  // An ORM's message is the whole query, and only its cause says what is wrong.
  const message = cut(messageOf(error), textBytesMax - Math.min(Buffer.byteLength(cause), textBytesMax / 2));
  const text = cut(message + cause, textBytesMax);
  const own = frames.filter((frame) => !LIBRARY_FRAME.test(frame));
  // The program's failing line, its handler and the origin of the error matter most.
  const kept = new Set([...own.slice(0, 1), ...own.slice(-1), ...frames.slice(0, 1), ...own, ...frames]);
  let room = CAUSE_BYTES_MAX - Buffer.byteLength(text);
  for (const frame of kept) {
    if (Buffer.byteLength(frame) > room) kept.delete(frame);
    else room -= Buffer.byteLength(frame);
  }
  return text + frames.filter((frame) => kept.has(frame)).join("");
}

/** Returns an error and its causes, the outermost first. */
export function chainOf(error: unknown): unknown[] {
  const chain = new Set([error]);
  for (const link of chain) {
    const causes = orElse(() => [Object(link).cause, ...(link instanceof AggregateError ? link.errors : [])], []);
    for (const cause of causes) if (cause !== undefined && chain.size < CHAIN_LENGTH_MAX) chain.add(cause);
  }
  return [...chain];
}

/** Returns the description of a value for people. */
export function shown(value: unknown): string {
  return orElse(() => inspect(value), "an error that cannot be shown");
}

/** Replaces half characters, for which a node would refuse the message and end the call. */
export function wellFormed(text: string): string {
  return Buffer.from(text).toString();
}

/** Returns the frames outside the client, each with the line break before it. */
function framesOf(error: unknown): string[] {
  return orElse(() => (error as Error).stack!.split("\n"), [])
    .filter((line) => /^\s+at /.test(line) && !OWN_PLACES.some((place) => line.includes(place)))
    .map((frame) => `\n  ${wellFormed(frame.trim())}`);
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
