/** One server, and the gRPC calls to it. */

import type { Tls } from "./credentials.js";
import { Channel } from "./grpc/channel.js";
import type { Connection } from "./grpc/connection.js";
import { onOpenStream } from "./grpc/open-streams.js";
import { answersTo, answerTo, type Request } from "./grpc/requests.js";
import { routeTo } from "./grpc/route.js";
import { decode, encode, type Method } from "./proto.js";

/** How long an attempt to reach a server may take, in milliseconds. */
const CONNECT_TIMEOUT = 2000;

/** A server at `host:port`, or under a path of a proxy there. The first call opens the connection. */
export class Server {
  readonly address: string;
  readonly path: string;
  /** Whether there ever was a connection. */
  wasReached = false;
  /** Whether a TLS handshake ever failed. */
  handshakeFailed = false;
  /** The channels by the CAs that they trust, since calls may outlast a CA. */
  private readonly byCa = new Map<string | undefined, Channel>();
  private isClosed = false;

  constructor(
    location: string,
    readonly tls?: Tls,
  ) {
    this.address = location.replace(/\/.*/, "");
    this.path = location.slice(this.address.length);
    this.channel();
  }

  /** Waits for a connection, for at most so many milliseconds, and returns the calls on it. */
  async reach(timeout = Infinity): Promise<Stub> {
    const connection = await this.channel().connect(Math.min(timeout, CONNECT_TIMEOUT));
    this.wasReached = true;
    return new Stub(this, connection);
  }

  /** Returns the channel that trusts the current CAs. */
  channel(): Channel {
    if (this.isClosed) throw new Error("the client is closed");
    const ca = this.tls?.current().ca;
    return this.byCa.getOrInsertComputed(ca, () => Channel.acquire(routeTo(this.address, this.tls && { ca })));
  }

  /** Returns the headers of a call, with the current token. */
  headers({ path }: { path: string }): Request["headers"] {
    return { ":path": this.path + path, ...this.tls?.headers() };
  }

  close(): void {
    this.isClosed = true;
    for (const channel of this.byCa.values()) channel.release();
    this.byCa.clear();
  }
}

/** How long a call may take, in milliseconds, and what cancels it. */
export type Limits = Pick<Request, "timeout" | "signal">;

/** The calls on one connection to a server. */
export class Stub {
  constructor(
    private readonly server: Server,
    private readonly connection: Connection,
  ) {}

  async unary<Asked, Answer>(method: Method<Asked, Answer>, asked: Asked, limits: Limits): Promise<Answer> {
    return decode(method, await answerTo(this.request(method, asked, limits)));
  }

  /** Yields the answers of a method that has several. */
  async *stream<Asked, Answer>(method: Method<Asked, Answer>, asked: Asked, limits: Limits): AsyncGenerator<Answer> {
    for await (const bytes of answersTo(this.request(method, asked, limits))) yield decode(method, bytes);
  }

  /** Sends a request on an open stream of one method, or else in a unary call of another, within the same time. */
  async preferStream<Asked, Streamed, Answer>(
    streaming: Method<Asked, Streamed>,
    unary: Method<Asked, Answer>,
    asked: Asked,
    limits: Limits,
  ): Promise<Streamed | Answer> {
    const [request, begun] = [this.request(streaming, asked, limits), performance.now()];
    const streamed = await onOpenStream(request);
    if (streamed) return decode(streaming, streamed);
    limits.signal?.throwIfAborted();
    const timeout = Math.max(Math.ceil(limits.timeout - (performance.now() - begun)), 1);
    return decode(unary, await answerTo({ ...request, headers: this.server.headers(unary), timeout }));
  }

  private request<Asked>(method: Method<Asked, unknown>, asked: Asked, { timeout, signal }: Limits): Request {
    const { server, connection } = this;
    return { connection, headers: server.headers(method), bytes: encode(method, asked), timeout, signal };
  }
}
