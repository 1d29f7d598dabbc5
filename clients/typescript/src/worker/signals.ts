/**
 * Ctrl-C and SIGTERM. A listener keeps a signal from ending the process, so the workers only postpone that end: unless
 * the program listens too, the signal is raised again if they have stopped, and the program has cleaned up but does not
 * exit.
 */

import { constants } from "node:os";

import { Cleanup, hasServer } from "./cleanup.js";

const SIGNALS = ["SIGINT", "SIGTERM"] as const;
/** How often a program whose workers have returned is checked for the end of its cleanup, in milliseconds. */
const CLEANUP_INTERVAL = 5000;
/**
 * How long a program without a server has for older work, in milliseconds. A pool's idle connections or a queue that
 * drains end by themselves, but cannot be told from an endless loop.
 */
const OLDER_WORK_WAIT = 60_000;

/** The functions that stop the workers that have not returned. */
const workers = new Set<() => void>();
/** The signal that would have ended the process. */
let postponed: NodeJS.Signals | undefined;
let cleanup: Cleanup | undefined;

/** Calls `stop` at a signal. Returns the function to call when the worker has ended. */
export function stopAtSignal(stop: () => void): () => void {
  // A program that calls `work` in a loop has nothing to clean up.
  if (postponed && workers.size === 0) raise(postponed);
  workers.add(stop);
  if (postponed) stop();
  else listen();
  return () => {
    workers.delete(stop);
    if (workers.size === 0) unlisten();
    if (!postponed) return;
    const end = performance.now() + OLDER_WORK_WAIT;
    if (workers.size === 0) setInterval(raiseAfterCleanup, CLEANUP_INTERVAL, postponed, end).unref();
    (cleanup ??= new Cleanup()).follow();
  };
}

/** The listener goes first, because those of `process.once` are gone after their call. */
function listen(): void {
  for (const name of SIGNALS) if (!process.listeners(name).includes(receive)) process.prependListener(name, receive);
}

function unlisten(): void {
  for (const name of SIGNALS) process.off(name, receive);
}

function receive(signal: NodeJS.Signals): void {
  if (process.listenerCount(signal) - passiveListeners() <= 1) postponed = signal;
  // Without the listener, a second signal ends the process. Passive listeners must still see it at this one.
  process.nextTick(unlisten);
  for (const stop of workers) stop();
}

/** Counts the listeners of `signal-exit` 3 and 4, which many libraries use. They act only if nobody else listens. */
function passiveListeners(): number {
  const version3 = Reflect.get(process, "__signal_exit_emitter__");
  const version4 = Reflect.get(globalThis, Symbol.for("signal-exit emitter"));
  return (version3?.count ?? 0) + (version4?.count ?? 0);
}

function raiseAfterCleanup(signal: NodeJS.Signals, end: number): void {
  if (cleanup?.isUnderWay() || (!hasServer() && performance.now() < end)) return;
  const hint = `to shut down in your own time, listen for ${signal}`;
  console.warn(`${signal} ends the program, whose workers have stopped; ${hint}`);
  raise(signal);
}

function raise(signal: NodeJS.Signals): never {
  process.kill(process.pid, signal);
  // The first process of a container outlives a signal for which it has no handler.
  process.exit(128 + constants.signals[signal]);
}
