/** A worker as a whole: it starts its connections, and ends them in order. */

import { randomInt } from "node:crypto";
import { hostname } from "node:os";
import { setImmediate as nextTurn } from "node:timers/promises";

import type { Codec } from "../codec.js";
import type { Creation } from "../creation.js";
import type { NewEvent, StoredEvent } from "../event.js";
import type * as pb from "../messages.js";
import type { Servers } from "../servers.js";
import type { Timer } from "../timer.js";
import type { Handlers, WorkerOptions } from "../work.js";
import { deepenTraces, shown, wellFormed } from "./cause.js";
import { stayConnected, type Worker } from "./connection.js";
import { Dispatcher } from "./dispatcher.js";
import { stopAtSignal } from "./signals.js";

/** How many handlers run at a time for each server, unless the program states a limit. */
const CREDITS = 16;
/** The most slots and credits that a node allows. */
const CALLS_MAX = 1024;

/** Connects to all servers, and returns once the work has ended. Until then, the worker is among `workers`. */
export async function work(
  servers: Servers,
  creation: Creation,
  handlers: Handlers<StoredEvent, NewEvent | Timer>,
  options: WorkerOptions,
  codec: Codec,
  workers: Set<Worker>,
): Promise<void> {
  const [{ signal }, limits] = [options, limitsOf(options)];
  const dispatcher = new Dispatcher(handlers, options, codec);
  const identity = { processor: creation.offered, types: creation.types, ...identityOf(options) };
  // A worker that lowers `credits` may block the event loop, and events that wait in it would be late.
  const runs = limits.credits >= CREDITS && !dispatcher.abilities.checkpoint && !dispatcher.hasBatches;
  const offer: pb.Offer = { ...identity, ...dispatcher.abilities, ...limits, runs, heartbeats: true, cancels: true };
  const stop = new AbortController();
  const abort = () => stop.abort();
  signal?.addEventListener("abort", abort);
  if (signal?.aborted) abort();
  const cleanups = [signal ? () => signal.removeEventListener("abort", abort) : stopAtSignal(abort), deepenTraces()];
  // After a permanent error of one server, the other connections end in order before it is thrown.
  const errors: unknown[] = [];
  const fail = (error: unknown) => {
    errors.push(error);
    stop.abort();
  };
  const shared: Worker = { servers, creation, dispatcher, offer, stop: stop.signal, serving: new Set() };
  workers.add(shared);
  await Promise.all(servers.all.map((server) => stayConnected(server, shared).catch(fail)));
  await dispatcher.close().finally(() => workers.delete(shared));
  // Otherwise a loop around a worker that stops at once would starve the event loop.
  await nextTurn();
  for (const cleanup of cleanups) cleanup();
  if (errors.length > 0) throw errors[0];
}

/** Returns the fields of an offer that tell this worker from others. */
function identityOf({ worker, release }: WorkerOptions): Pick<pb.Offer, "worker" | "release" | "instance"> {
  return {
    worker: wellFormed(worker || process.env.EVENER_WORKER || `${hostname()}:${process.pid}`),
    release: wellFormed(release ?? process.env.EVENER_RELEASE ?? ""),
    instance: randomInt(1, 2 ** 32),
  };
}

/** Returns the limits of an offer. With 0, the nodes choose the slots or the concurrency. */
function limitsOf({ slots, concurrency, credits, rateLimit, create }: WorkerOptions) {
  if (rateLimit != null && !(Number.isInteger(rateLimit) && rateLimit >= 1 && rateLimit < 2 ** 32)) {
    throw new TypeError(`\`rateLimit\` is ${shown(rateLimit)}: it must be from 1 to 2**32 - 1 whole calls a second`);
  }
  if (slots != null && !(Number.isInteger(slots) && slots >= 1 && slots <= CALLS_MAX)) {
    throw new TypeError(`\`slots\` is ${shown(slots)}: it must be an integer from 1 to ${CALLS_MAX}`);
  }
  // A program that states either may rely on the order within a segment.
  const isSerial = credits != null || (typeof create === "object" && create?.segments != null);
  return {
    slots: slots ?? 0,
    rateLimit: rateLimit ?? 0,
    concurrency: concurrency ?? (isSerial ? 1 : 0),
    // Enough for the slots, and no more, because only credits limit retries.
    credits: credits ?? Math.min(Math.max(slots ?? CREDITS * (concurrency ?? 1), CREDITS), CALLS_MAX),
  };
}
