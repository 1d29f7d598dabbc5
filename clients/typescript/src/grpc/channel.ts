/** The current connection of a route, which is opened when a call needs it. */

import { TimedOut, within } from "../waiting.js";
import { Connection } from "./connection.js";
import { dial, type Route } from "./dial.js";
import { CallError, Status } from "./status.js";

/** How long a server may take to answer a ping, in seconds. */
const PING_WAIT = 4;

/** The channels without TLS, and so without a token. A program may create a client for each request. */
const shared = new Map<string, Channel>();

export class Channel {
  private users = 0;
  private connection?: Connection;
  private dialing?: { done: Promise<Connection>; controller: AbortController };

  private constructor(
    readonly route: Route,
    private readonly key: string,
  ) {}

  /** Returns a channel, which the caller must release. */
  static acquire(route: Route): Channel {
    const key = JSON.stringify(route);
    const channel = shared.get(key) ?? new Channel(route, key);
    if (!route.tls) shared.set(key, channel);
    channel.users++;
    return channel;
  }

  release(): void {
    if (--this.users > 0) return;
    shared.delete(this.key);
    this.dialing?.controller.abort(new Error("the client is closed"));
    this.connection?.close();
  }

  /** Returns the connection, and waits for a new one for at most so many milliseconds. */
  connect(wait: number): Connection | Promise<Connection> {
    if (this.connection?.isUsable) return this.connection;
    if (!this.dialing) {
      const controller = new AbortController();
      const done = dial(this.route, controller)
        .then((link) => (this.connection = new Connection(link, PING_WAIT)))
        .finally(() => (this.dialing = undefined));
      this.dialing = { done, controller };
    }
    return within(this.dialing.done, wait).catch((error) => {
      if (!(error instanceof TimedOut)) throw error;
      throw new CallError(Status.UNAVAILABLE, `No connection was accepted for ${wait / 1000} s`);
    });
  }
}
