/** A worker as a whole: it starts its connections, and ends them in order. */

import { randomInt } from "node:crypto";
import { hostname } from "node:os";
import { setImmediate as nextTurn } from "node:timers/promises";

import type { Codec } from "../codec.js";
import type { Creation } from "../creation.js";
import type { NewEvent, StoredEvent } from "../event.js";
import type { Servers } from "../servers.js";
import type { Timer } from "../timer.js";
import type { Handlers, WorkerOptions } from "../work.js";
import { deepenTraces, wellFormed } from "./cause.js";
import { stayConnected } from "./connection.js";
import { Dispatcher } from "./dispatcher.js";
import { ROW_CREDITS } from "./rows.js";
import { stopAtSignal } from "./signals.js";

/** How many handlers run at a time for each server, by default. */
const CREDITS = 16;

/** Connects to all servers, and returns once the work has ended. */
export async function work(
  servers: Servers,
  creation: Creation,
  handlers: Handlers<StoredEvent, NewEvent | Timer>,
  options: WorkerOptions,
  codec: Codec,
): Promise<void> {
  const { credits = CREDITS, concurrency = 1, signal } = options;
  const dispatcher = new Dispatcher(handlers, options, codec);
  const worker = wellFormed(options.worker || process.env.EVENER_WORKER || `${hostname()}:${process.pid}`);
  const identity = { processor: creation.offered, types: creation.types, worker, instance: randomInt(1, 2 ** 32) };
  // A worker that lowers `credits` may block the event loop, and events that wait in it would be late.
  const takesRows =
    concurrency === 1 && credits >= CREDITS && !dispatcher.abilities.checkpoint && !dispatcher.hasBatches;
  const limits = { credits, concurrency, rowCredits: takesRows ? ROW_CREDITS : undefined };
  const offer = { ...identity, ...dispatcher.abilities, ...limits, heartbeats: true, cancels: true };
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
  const shared = { servers, creation, dispatcher, offer, stop: stop.signal };
  await Promise.all(servers.all.map((server) => stayConnected(server, shared).catch(fail)));
  await dispatcher.close();
  // Otherwise a loop around a worker that stops at once would starve the event loop.
  await nextTurn();
  for (const cleanup of cleanups) cleanup();
  if (errors.length > 0) throw errors[0];
}
