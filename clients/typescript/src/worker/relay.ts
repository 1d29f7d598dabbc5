/**
 * Calls of `Work` through a thread, which keeps them alive while a handler blocks the event loop. The thread answers
 * heartbeats only while a task is within its deadline, so a node still notices a worker that is stuck or frozen.
 */

import { MessageChannel, Worker } from "node:worker_threads";

import type { Listener } from "../grpc/call.js";
import { Deframer } from "../grpc/framing.js";
import { CallError, Status } from "../grpc/status.js";
import type * as pb from "../messages.js";
import { warnOnce } from "../options.js";
import { decode, encode, PROCESSING } from "../proto.js";
import type { Server } from "../server.js";
import { Carrier, type Destination } from "./carrier.js";
import { causeOf } from "./cause.js";
import { RELAY_SOURCE } from "./relay-source.js";
import type { Posted, Start } from "./relay-thread.js";
import { Ring, type Withdraw } from "./ring.js";

const NEVER = 2n ** 63n - 1n;

/** The `hrtime` until which the thread answers heartbeats. */
const busyUntil = new BigInt64Array(new SharedArrayBuffer(8));
let thread: Worker | undefined;
/** Whether threads are forbidden, or the thread could not run its program. */
let lacksThread = false;

/** Makes the thread answer heartbeats until this time of `performance.now()`. */
export function setBusyUntil(time: number): void {
  const left = Math.ceil((time - performance.now()) * 1e6);
  Atomics.store(busyUntil, 0, left === Infinity ? NEVER : process.hrtime.bigint() + BigInt(left));
}

export interface WorkListener {
  /** The call takes messages from now on. */
  connected(): void;
  /** Takes a message that has waited so many milliseconds for the event loop. An error that it throws ends the call. */
  received(response: pb.WorkResponse, waited: number): void;
}

export class WorkCall {
  /** Resolves when the node has ended the call in order, and is rejected after any other end. */
  readonly ended: Promise<void>;
  /** Whether messages are sent even while the event loop is blocked. */
  readonly isRelayed: boolean;
  private readonly carrier: {
    send(message: Uint8Array, sent?: () => void): void;
    hold?(message: Uint8Array, wait: number): Withdraw | undefined;
    cancel(): void;
  };
  private settle?: (failure?: unknown) => void;

  constructor(
    server: Server,
    private readonly listener: WorkListener,
  ) {
    const destination = { route: server.channel().route, headers: server.headers(PROCESSING.Work) };
    this.ended = new Promise((resolve, reject) => (this.settle = (failure) => (failure ? reject(failure) : resolve())));
    const relay = runningThread();
    this.isRelayed = relay !== undefined;
    this.carrier = relay ? this.relayed(relay, destination) : this.direct(destination);
  }

  /** Sends a message, and calls the function when it has left this thread. After the end, nobody waits for it. */
  send(request: pb.WorkRequest, sent?: () => void): void {
    try {
      if (this.settle) return this.carrier.send(encode(PROCESSING.Work, request), sent);
    } catch (error) {
      this.finish(error);
    }
    sent?.();
  }

  /** Leaves a message to the thread, which sends it after about so many milliseconds, or at once if it lacks room. */
  hold(request: pb.WorkRequest, wait: number): Withdraw {
    try {
      const withdraw = this.settle && this.carrier.hold?.(encode(PROCESSING.Work, request), wait);
      if (withdraw) return withdraw;
    } catch (error) {
      this.finish(error);
    }
    this.send(request);
    return () => false;
  }

  cancel(): void {
    this.finish(new CallError(Status.CANCELLED, "the call was cancelled"));
  }

  private direct(destination: Destination): WorkCall["carrier"] {
    const listener: Listener = { received: (messages) => this.receive(messages, 0), ended: this.finish };
    const carrier = new Carrier(destination, this.listener.connected, listener);
    return { send: (message, sent) => carrier.sendAll([message], sent), cancel: () => carrier.cancel() };
  }

  private relayed(relay: Worker, destination: Destination): WorkCall["carrier"] {
    const [{ port1: port, port2 }, deframer, ring] = [new MessageChannel(), new Deframer(), new Ring()];
    relay.postMessage({ port: port2, destination, memory: ring.memory } satisfies Start, [port2]);
    port.on("close", () => this.finish(new CallError(Status.UNAVAILABLE, "the thread of the connection has ended")));
    port.on("message", (posted: Posted) => {
      if (posted === "connected") return this.listener.connected();
      if ("bytes" in posted) {
        const waited = Number(process.hrtime.bigint() - posted.at) / 1e6;
        return this.receive(deframer.push(Buffer.from(posted.bytes.buffer)), waited);
      }
      const { failure } = posted;
      this.finish(failure && new CallError(failure.code, failure.details, failure.trailers));
    });
    const send = ({ buffer, byteOffset, length }: Uint8Array, sent?: () => void) => {
      port.postMessage(`${ring.end} ${Buffer.from(buffer, byteOffset, length).toString("latin1")}`);
      sent?.();
    };
    const hold = (message: Uint8Array, wait: number) => {
      const withdraw = ring.push(message);
      if (withdraw && !ring.setWatched(true)) port.postMessage(wait);
      return withdraw;
    };
    return { send, hold, cancel: () => port.close() };
  }

  private receive(messages: Buffer[], waited: number): void {
    try {
      for (const bytes of messages) if (this.settle) this.listener.received(decode(PROCESSING.Work, bytes), waited);
    } catch (error) {
      this.finish(error);
    }
  }

  private readonly finish = (failure?: unknown): void => {
    const { settle } = this;
    if (!settle) return;
    this.settle = undefined;
    this.carrier.cancel();
    settle(failure);
  };
}

function runningThread(): Worker | undefined {
  if (thread || lacksThread) return thread;
  const giveUp = (error: unknown) => {
    lacksThread = true;
    const why = `failed to start a thread for the workers' connections (${causeOf(error)})`;
    warnOnce(`${why}, so a handler must not block the event loop for more than 10 s`);
  };
  try {
    // Without flags and NODE_OPTIONS, the thread does not run the program's loaders and agents.
    thread = new Worker(new URL(RELAY_SOURCE), { workerData: busyUntil, execArgv: [], env: {} });
  } catch (error) {
    return void giveUp(error);
  }
  let onError = giveUp;
  thread.once("message", () => {
    onError = (error) => console.warn(`the thread of the workers' connections failed: ${causeOf(error)}`);
  });
  thread.on("error", (error) => onError(error));
  thread.on("exit", () => (thread = undefined)).unref();
  return thread;
}
