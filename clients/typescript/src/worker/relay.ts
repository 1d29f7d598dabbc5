/**
 * Calls of `Work` through a thread, which keeps them alive while a handler blocks the event loop. The thread answers
 * heartbeats only while a task is within its deadline, so a node still notices a program that is stuck or frozen.
 */

import type { IncomingHttpHeaders } from "node:http2";
import { unescape } from "node:querystring";
import { Duplex, type Writable } from "node:stream";
import { MessageChannel, type MessagePort, Worker } from "node:worker_threads";

import { Metadata, status } from "@grpc/grpc-js";

import type * as pb from "../messages.js";
import { warnOnce } from "../options.js";
import { type Server, WORK } from "../proto.js";
import { causeOf } from "./cause.js";
import { RELAY_THREAD } from "./relay-thread.js";

/** A stream that takes `WorkRequest`s and yields `Arrival`s. */
export type WorkCall = Writable & AsyncIterable<Arrival> & { cancel(): void };
/** A message of the node. A delivery says how many milliseconds it has waited for the event loop. */
export type Arrival = pb.WorkResponse & { waited?: number };

type Posted = "connected" | { bytes: Uint8Array; at: bigint } | { details: string; trailers: IncomingHttpHeaders };

const NEVER = 2n ** 63n - 1n;

/** The `hrtime` until which the thread answers heartbeats. */
const busyUntil = new BigInt64Array(new SharedArrayBuffer(8));
let thread: Worker | undefined;

/** Makes the thread answer heartbeats until this time of `performance.now()`. */
export function setBusyUntil(time: number): void {
  const left = Math.ceil((time - performance.now()) * 1e6);
  Atomics.store(busyUntil, 0, left === Infinity ? NEVER : process.hrtime.bigint() + BigInt(left));
}

/** Opens a call. It is direct if threads are forbidden, or if only gRPC finds the server, as through `grpc_proxy`. */
export async function openWork(server: Server): Promise<WorkCall> {
  try {
    const call = new RelayedCall(connect(server));
    return await new Promise((resolve, reject) => call.on("connect", () => resolve(call)).on("error", reject));
  } catch (error) {
    const why = `failed to connect to ${server.address} from a thread (${causeOf(error)})`;
    const warn = () => warnOnce(`${why}, so a handler must not block the event loop for more than 10 s`);
    return server.processing.work().once("metadata", warn);
  }
}

function connect({ address, path, tls }: Server): MessagePort {
  const url = new URL(`${tls ? "https" : "http"}://${address}`).origin;
  const request = { ":method": "POST", ":path": path + WORK.path, "content-type": "application/grpc", te: "trailers" };
  thread ??= startThread();
  const { port1: port, port2 } = new MessageChannel();
  thread.postMessage({ port, url, ca: tls?.current().ca, headers: { ...request, ...tls?.headers() } }, [port]);
  return port2;
}

function startThread(): Worker {
  // Without flags and NODE_OPTIONS, the thread does not run the program's loaders and agents.
  const started = new Worker(RELAY_THREAD, { eval: true, workerData: busyUntil, execArgv: [], env: {} });
  started.on("error", (error) => console.warn(`the thread of the workers' connections failed: ${causeOf(error)}`));
  started.on("exit", () => (thread = undefined)).unref();
  return started;
}

class RelayedCall extends Duplex {
  private hasEnded = false;

  constructor(private readonly port: MessagePort) {
    super({ objectMode: true });
    port.on("close", () => this.finish(status.UNAVAILABLE, "the thread of the connection has ended"));
    port.on("message", (posted: Posted) => {
      try {
        this.receive(posted);
      } catch (error) {
        this.finish(status.INTERNAL, `a message cannot be decoded: ${causeOf(error)}`);
      }
    });
  }

  cancel(): void {
    this.finish(status.CANCELLED, "the call was cancelled");
  }

  override _read(): void {}

  override _write(request: pb.WorkRequest, _: string, done: () => void): void {
    try {
      const bytes = new Uint8Array(WORK.requestSerialize(request));
      this.port.postMessage(bytes, [bytes.buffer]);
    } catch (error) {
      this.finish(status.INTERNAL, `Request message serialization failure: ${causeOf(error)}`);
    }
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.port.close();
    done(error);
  }

  private receive(posted: Posted): void {
    if (posted === "connected") {
      this.emit("connect");
    } else if ("bytes" in posted) {
      const arrival: Arrival = WORK.responseDeserialize(Buffer.from(posted.bytes.buffer));
      if (arrival.delivery) arrival.waited = Number(process.hrtime.bigint() - posted.at) / 1e6;
      this.push(arrival);
    } else {
      const { "grpc-status": code = status.UNAVAILABLE, "grpc-message": details = posted.details } = posted.trailers;
      this.finish(Number(code), unescape(String(details)), Metadata.fromHttp2Headers(posted.trailers));
    }
  }

  /** Ends the call as gRPC's own client does. */
  private finish(code: status, details: string, metadata?: Metadata): void {
    if (this.hasEnded) return;
    this.hasEnded = true;
    if (code === status.OK) this.push(null);
    else this.destroy(Object.assign(new Error(details), { code, details, metadata }));
  }
}
