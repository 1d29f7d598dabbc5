/** The program of the relay's thread. The build turns it and its imports into `relay-source.js`. */

import { type MessagePort, parentPort, receiveMessageOnPort, workerData } from "node:worker_threads";

import { framed } from "../grpc/framing.js";
import { CallError, Status } from "../grpc/status.js";
import { Carrier, type Destination } from "./carrier.js";
import { Ring } from "./ring.js";

/** What the thread needs for a call. */
export interface Start {
  port: MessagePort;
  destination: Destination;
  /** That of the ring with the messages that may wait. */
  memory: SharedArrayBuffer;
}

/** What the thread posts about a call: its start, framed messages with the `hrtime` of their arrival, and its end. */
export type Posted =
  | "connected"
  | { bytes: Uint8Array; at: bigint }
  | { failure?: Pick<CallError, "code" | "details" | "trailers"> };

/** The `hrtime` until which the thread answers heartbeats. */
const busyUntil: BigInt64Array = workerData;

parentPort!.on("message", ({ port, destination, memory }: Start) => {
  const post = (posted: Posted) => port.postMessage(posted);
  const carrier = new Carrier(destination, () => post("connected"), {
    received(messages) {
      const at = process.hrtime.bigint();
      for (const message of messages) {
        if (message.length === 0 && at < Atomics.load(busyUntil, 0)) carrier.sendAll([message]);
      }
      // A buffer may be a part of a larger one, all of which would be posted.
      const bytes = new Uint8Array(framed(messages));
      port.postMessage({ bytes, at } satisfies Posted, [bytes.buffer]);
    },
    ended(error) {
      const failure = error && (error instanceof CallError ? error : new CallError(Status.INTERNAL, error.message));
      post({ failure: failure && { code: failure.code, details: failure.details, trailers: failure.trailers } });
      port.close();
    },
  });
  const ring = new Ring(memory);
  const look = () => {
    ring.setWatched(false);
    const { end } = ring;
    // These may precede messages of the ring.
    for (let posted; (posted = receiveMessageOnPort(port)); ) take(posted.message);
    carrier.sendAll(ring.take(end));
  };
  // A string is the cheapest value to post: the ring's end, a space and a message. A number says that the ring has
  // news, which may wait for so many milliseconds.
  const take = (text: string | number) => {
    if (typeof text === "number") return void setTimeout(look, text);
    const space = text.indexOf(" ");
    carrier.sendAll([...ring.take(Number(text.slice(0, space))), Buffer.from(text.slice(space + 1), "latin1")]);
  };
  port.on("message", take);
  port.on("close", () => carrier.cancel());
});
parentPort!.postMessage("started");
