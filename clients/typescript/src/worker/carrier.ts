/** A call of `Work` on its own connection, usually in the relay's thread. It does not decode messages. */

import type { OutgoingHttpHeaders } from "node:http2";

import { Call, type Listener } from "../grpc/call.js";
import { Connection } from "../grpc/connection.js";
import { dial, type Route } from "../grpc/dial.js";

/** How long a node may take to answer a ping, in seconds. It is long, because a lost connection fails its events. */
const PING_WAIT = 10;

export interface Destination {
  route: Route;
  headers: OutgoingHttpHeaders;
}

export class Carrier {
  private readonly controller = new AbortController();
  private call?: Call;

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

  /** Sends messages in one write. */
  sendAll(messages: Uint8Array[], written?: () => void): void {
    if (messages.length > 0) this.call!.write(messages, written);
  }

  cancel(): void {
    this.controller.abort();
    this.call?.cancel();
  }
}
