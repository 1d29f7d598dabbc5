/** One gRPC call on an HTTP/2 stream. It carries messages as bytes. */

import { type ClientHttp2Stream, constants, type IncomingHttpHeaders, type OutgoingHttpHeaders } from "node:http2";

import type { Connection } from "./connection.js";
import { Deframer, framed } from "./framing.js";
import { CallError, failureIn, httpFailure, resetFailure, Status } from "./status.js";

/** The longest delay of a timer, in milliseconds. */
const DELAY_MAX = 2 ** 31 - 1;

export interface Listener {
  /** The server has begun to answer. */
  accepted?(): void;
  /** These messages have arrived together. An error that it throws ends the call. */
  received(messages: Buffer[]): void;
  /** The call is over, after all its messages. */
  ended(failure?: Error): void;
}

export class Call {
  private readonly stream: ClientHttp2Stream;
  private readonly deframer: Deframer;
  private trailers?: IncomingHttpHeaders;
  private isAccepted = false;
  private hasEnded = false;
  private unwatch?: () => void;

  constructor(
    private readonly connection: Connection,
    headers: OutgoingHttpHeaders,
    private readonly listener: Listener,
    messageBytesMax?: number,
  ) {
    if (!connection.isUsable) throw new CallError(Status.UNAVAILABLE, "No connection established. It was just closed");
    this.deframer = new Deframer(messageBytesMax);
    const stream = (this.stream = connection.request(this, headers));
    // A destroyed stream has lost its `session`.
    const session = stream.session!;
    const conclude = () => this.hasEnded || this.finish(this.failure(session.destroyed));
    stream.on("response", (headers) => this.begin(headers, headers[":status"]));
    stream.on("data", (chunk: Buffer) => this.receive(chunk));
    stream.on("trailers", (trailers) => (this.trailers = trailers));
    stream.on("end", conclude).on("error", conclude).on("close", conclude);
  }

  /** Whether it takes further requests. */
  get isOpen(): boolean {
    return !this.hasEnded && this.stream.writable;
  }

  /** Sends messages together, and calls the function once they have left the process or never will. */
  write(messages: Uint8Array[], written?: () => void): void {
    if (this.isOpen) this.stream.write(framed(messages), written);
    else written?.();
  }

  /** Ends the requests, with this one. */
  end(last?: Uint8Array): void {
    if (this.isOpen) this.stream.end(last && framed([last]));
  }

  /** Stops or resumes reading. The server can fill only the window of a paused call. */
  setPaused(isPaused: boolean): void {
    if (isPaused) this.stream.pause();
    else this.stream.resume();
  }

  /** Cancels the call after so many milliseconds, or when the signal is aborted, unless it rests or ends first. */
  watch(timeout: number, signal?: AbortSignal): void {
    const expire = () => {
      this.finish(new CallError(Status.DEADLINE_EXCEEDED, `Deadline exceeded after ${(timeout / 1000).toFixed(3)}s`));
    };
    const timer = timeout > DELAY_MAX ? undefined : setTimeout(expire, timeout);
    signal?.addEventListener("abort", this.cancel);
    this.unwatch = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", this.cancel);
    };
    this.connection.use(this);
  }

  /** Leaves the call open without waiting for anything. */
  rest(): void {
    this.unwatch?.();
    this.connection.rest(this);
  }

  readonly cancel = (): void => {
    if (!this.hasEnded) this.finish(new CallError(Status.CANCELLED, "Cancelled on client"));
  };

  /** Fails the call if the server, which takes no stream above this id, will never see it. */
  exclude(lastStreamId: number): void {
    const { stream } = this;
    if (this.isAccepted || stream.closed) return;
    // Node.js would keep a stream that waits for the server's limit until another stream ends.
    const isUnsent = stream.state.state === constants.NGHTTP2_STREAM_STATE_IDLE;
    if (isUnsent || stream.id! > lastStreamId) this.finish(resetFailure(constants.NGHTTP2_REFUSED_STREAM));
  }

  private begin(headers: IncomingHttpHeaders, status = 0): void {
    this.connection.hear();
    this.isAccepted = true;
    // A call that fails at once has only trailers.
    if ("grpc-status" in headers) this.finish(failureIn((this.trailers = headers)));
    else if (status !== 200) this.finish(httpFailure(status));
    else if (headers["content-type"]?.startsWith("application/grpc")) this.listener.accepted?.();
    else this.finish(new CallError(Status.UNKNOWN, `Received the content type ${headers["content-type"]}`));
  }

  private receive(chunk: Buffer): void {
    this.connection.hear();
    if (this.hasEnded) return;
    try {
      const messages = this.deframer.push(chunk);
      if (messages.length > 0) this.listener.received(messages);
    } catch (error) {
      this.finish(error as Error);
    }
  }

  /** Returns why the stream has ended, unless the call has succeeded. */
  private failure(isDisconnected: boolean): CallError | undefined {
    const { trailers, stream, deframer, connection } = this;
    const hasStatus = trailers !== undefined && "grpc-status" in trailers;
    const failure = hasStatus ? failureIn(trailers) : undefined;
    if (failure || (hasStatus && !deframer.isPartial && stream.readableLength === 0)) return failure;
    // Node.js gives the error code of GOAWAY to all streams, so that code says nothing about this call.
    if (isDisconnected) return new CallError(Status.UNAVAILABLE, connection.loss ?? "Connection dropped");
    if (hasStatus) return new CallError(Status.INTERNAL, "Call ended within a message");
    const isWithdrawn = this.isAccepted && stream.rstCode === constants.NGHTTP2_REFUSED_STREAM;
    if (isWithdrawn) return new CallError(Status.UNAVAILABLE, "The server has dropped a stream that it had accepted");
    return resetFailure(stream.rstCode ?? 0);
  }

  private finish(failure?: Error): void {
    if (this.hasEnded) return;
    this.hasEnded = true;
    this.unwatch?.();
    this.connection.forget(this);
    // A stream that both sides have ended closes by itself.
    if (!this.trailers || !this.stream.writableFinished) this.stream.close(constants.NGHTTP2_CANCEL);
    this.stream.resume();
    this.listener.ended(failure);
  }
}
