/** The program of the relay's thread. The build turns it and its imports into `relay-source.js`. */

import { type MessagePort, parentPort, workerData } from "node:worker_threads";

import { framed } from "../grpc/framing.js";
import { CallError, Status } from "../grpc/status.js";
import { Carrier, type Destination } from "./carrier.js";

/** What the thread posts about a call: its start, framed messages with the `hrtime` of their arrival, and its end. */
export type Posted =
  | "connected"
  | { bytes: Uint8Array; at: bigint }
  | { failure?: Pick<CallError, "code" | "details" | "trailers"> };

/** The `hrtime` until which the thread answers heartbeats. */
const busyUntil: BigInt64Array = workerData;

parentPort!.on("message", ({ port, destination }: { port: MessagePort; destination: Destination }) => {
  const post = (posted: Posted) => port.postMessage(posted);
  const carrier = new Carrier(destination, () => post("connected"), {
    received(messages) {
      const at = process.hrtime.bigint();
      for (const message of messages) {
        if (message.length === 0 && at < Atomics.load(busyUntil, 0)) carrier.send(message);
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
  // A string is the cheapest value to post. Its first character says whether the message may wait.
  port.on("message", (text: string) => carrier.send(Buffer.from(text.slice(1), "latin1"), text[0] === "1"));
  port.on("close", () => carrier.cancel());
});
parentPort!.postMessage("started");
