/** An HTTP/2 connection. It pings a silent server, and keeps the process alive only while a call waits. */

import type { ClientHttp2Session, ClientHttp2Stream, OutgoingHttpHeaders } from "node:http2";
import type { Socket } from "node:net";

import type { Link } from "./dial.js";

// Time is counted in ticks, because nothing is received while the program blocks the event loop.
const TICK_MS = 1000;
/** The silence after which a connection in use is pinged. */
const PING_TICKS = 2;
/** How long a call may be idle: a node has a limited number of streams for all clients. */
const IDLE_TICKS = 5;
/** How long calls may go on after `close`. */
const CLOSE_TICKS = 3;
/** How long the socket may outlast its session. Node.js would wait for a frozen server for ever. */
const LINGER_TICKS = 2;
/** A connection is replaced before it runs out of the 2^31 ids of streams. */
const STREAM_ID_MAX = 2 ** 30;

const HEADERS = {
  ":method": "POST",
  "content-type": "application/grpc",
  te: "trailers",
  "user-agent": "evener-typescript",
};

/** A call, as its connection sees it. */
export interface Member {
  /** Tells the server that no request follows. */
  end(): void;
  /** Fails the call if the server, which takes no stream above this id, will never see it. */
  exclude(lastStreamId: number): void;
}

export class Connection {
  /** Why its calls have failed, once it is broken. */
  loss?: string;
  private readonly session: ClientHttp2Session;
  private readonly socket: Socket;
  private readonly busy = new Set<Member>();
  /** The open calls that nobody waits for, each with the tick of its last use. */
  private readonly idle = new Map<Member, number>();
  private isRetired = false;
  /** Whether the server has been silent since the last request. */
  private isUnanswered = false;
  private ticks = 0;
  private lingered = 0;
  private heardAt = 0;
  private usedAt = -Infinity;
  private pingedAt = Infinity;
  private closedAt = Infinity;

  /** The server must answer a ping within `pingWait` seconds. */
  constructor(
    { session, socket }: Link,
    private readonly pingWait: number,
  ) {
    [this.session, this.socket] = [session, socket];
    const ticking = setInterval(() => this.tick(), TICK_MS).unref();
    socket.on("close", () => clearInterval(ticking));
    session.on("goaway", (_, lastStreamId) => {
      this.retire();
      for (const call of this.busy) call.exclude(lastStreamId);
    });
    socket.unref();
  }

  /** Whether it takes new calls. */
  get isUsable(): boolean {
    return !this.isRetired && !this.session.closed && !this.session.destroyed;
  }

  /** The part of the server's limit on concurrent calls that is in use. Beyond 1, calls wait for others to end. */
  get load(): number {
    return (this.busy.size + this.idle.size) / (this.session.remoteSettings.maxConcurrentStreams ?? Infinity);
  }

  /** Opens the stream of a call, which is busy at first. */
  request(call: Member, headers: OutgoingHttpHeaders): ClientHttp2Stream {
    const stream = this.session.request({ ...HEADERS, ...headers });
    this.use(call);
    if (stream.id! > STREAM_ID_MAX) this.retire();
    if (this.load > 1) this.endIdle();
    return stream;
  }

  /** Notes that somebody waits for a call. */
  use(call: Member): void {
    this.idle.delete(call);
    if (this.busy.add(call).size === 1) this.socket.ref();
    this.isUnanswered = true;
    this.usedAt = this.ticks;
  }

  /** Notes that nobody waits for a call, which stays open for a while unless it is in the way. */
  rest(call: Member): void {
    this.forget(call);
    this.idle.set(call, this.ticks);
    if (!this.isUsable || this.load > 1) this.endIdle();
  }

  forget(call: Member): void {
    this.idle.delete(call);
    if (this.busy.delete(call) && this.busy.size === 0) this.socket.unref();
  }

  /** Notes a sign of life of the server. */
  hear(): void {
    this.heardAt = this.ticks;
    this.isUnanswered = false;
    this.pingedAt = Infinity;
  }

  /** Closes it once its calls have ended, or in a few seconds. */
  close(): void {
    this.closedAt = this.ticks;
    this.retire();
  }

  destroy(loss: string): void {
    this.loss ??= loss;
    this.session.destroy();
  }

  private retire(): void {
    this.isRetired = true;
    this.endIdle();
    // Node.js sends requests in the next turn, and would drop them if the session were closed before that.
    setImmediate(() => this.session.close());
  }

  private endIdle(usedUntil = Infinity): void {
    for (const [call, usedAt] of this.idle) {
      if (usedAt > usedUntil) break;
      this.idle.delete(call);
      call.end();
    }
  }

  private tick(): void {
    const isInUse = this.busy.size > 0 || this.isUnanswered || this.usedAt === this.ticks;
    const now = ++this.ticks;
    if (this.session.destroyed) {
      if (++this.lingered >= LINGER_TICKS) this.socket.destroy();
      return;
    }
    this.endIdle(now - IDLE_TICKS);
    if (now - this.closedAt >= CLOSE_TICKS) return this.destroy("the client is closed");
    if (now - this.pingedAt >= this.pingWait) return this.destroy("it does not answer pings");
    if (!isInUse || now - this.heardAt < PING_TICKS || this.pingedAt < Infinity) return;
    this.pingedAt = now;
    // After GOAWAY, Node.js sends no pings, so only data shows that the server lives.
    this.session.ping((error) => error || this.hear());
  }
}
