/** A call of `Work` on its own connection, usually in the relay's thread. It does not decode messages. */

import type { OutgoingHttpHeaders } from "node:http2";

import { Call, type Listener } from "../grpc/call.js";
import { Connection } from "../grpc/connection.js";
import { dial, type Route } from "../grpc/dial.js";

/** How long a node may take to answer a ping, in seconds. It is long, because a lost connection fails its events. */
const PING_WAIT = 10;
/** How long a message may wait for later ones, in milliseconds. If the worker is killed, those answers are lost. */
const HOLD_MAX = 5;

export interface Destination {
  route: Route;
  headers: OutgoingHttpHeaders;
}

export class Carrier {
  private readonly controller = new AbortController();
  private call?: Call;
  private held: Uint8Array[] = [];
  private timer?: NodeJS.Timeout;

  /** Nothing may be sent before `connected` is called. */
  constructor({ route, headers }: Destination, connected: () => void, listener: Listener) {
    const begin = async () => {
      const connection = new Connection(await dial(route, this.controller), PING_WAIT);
      const ended = (failure?: Error) => {
        connection.destroy("the call has ended");
        listener.ended(failure);
      };
      this.call = new Call(connection, headers, { ...listener, ended });
      connected();
    };
    begin().catch(listener.ended);
  }

  /** Sends a message together with the next one that may not wait, or after a few milliseconds. */
  send(message: Uint8Array, mayWait = false, written?: () => void): void {
    this.held.push(message);
    if (mayWait) this.timer ??= setTimeout(() => this.flush(), HOLD_MAX);
    else this.flush(written);
  }

  cancel(): void {
    this.controller.abort();
    this.call?.cancel();
  }

  private flush(written?: () => void): void {
    clearTimeout(this.timer);
    this.timer = undefined;
    this.call!.write(this.held.splice(0), written);
  }
}
