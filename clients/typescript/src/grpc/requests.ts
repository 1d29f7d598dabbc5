/** Calls with one request. */

import { Call } from "./call.js";
import type { Connection } from "./connection.js";
import { CallError, Status } from "./status.js";

/** Events may have a megabyte, and a page has at least one. */
export const MESSAGE_BYTES_MAX = 8 << 20;
/** The header of a timeout has at most eight digits. */
const TIMEOUT_HEADER_MAX = 99_999_999;

export interface Request {
  connection: Connection;
  /** The path of the method, and the token. */
  headers: { ":path": string; authorization?: string };
  bytes: Uint8Array;
  /** How long the call may take, in milliseconds. */
  timeout: number;
  /** Cancels the call. It must not be aborted yet. */
  signal?: AbortSignal;
}

/** Returns the only answer to a request. */
export async function answerTo(request: Request): Promise<Buffer> {
  let only: Buffer | undefined;
  for await (const answer of answersTo(request)) {
    if (only) throw new CallError(Status.UNIMPLEMENTED, "Too many responses received");
    only = answer;
  }
  if (only) return only;
  throw new CallError(Status.UNIMPLEMENTED, "No message received");
}

/** Yields the answers to a request, and reads only as fast as they are taken. Leaving the loop cancels the call. */
export async function* answersTo({ connection, headers, bytes, timeout, signal }: Request): AsyncGenerator<Buffer> {
  const waiting: Buffer[] = [];
  let end: { failure?: Error } | undefined;
  let wake = () => {};
  const received = (messages: Buffer[]) => {
    if (waiting.length > 0) call.setPaused(true);
    for (const message of messages) waiting.push(message);
    wake();
  };
  const ended = (failure?: Error) => {
    end = { failure };
    wake();
  };
  const limit = timeout <= TIMEOUT_HEADER_MAX && { "grpc-timeout": `${Math.ceil(timeout)}m` };
  const call = new Call(connection, { ...headers, ...limit }, { received, ended }, MESSAGE_BYTES_MAX);
  call.watch(timeout, signal);
  call.end(bytes);
  try {
    while (waiting.length > 0 || !end) {
      signal?.throwIfAborted();
      if (waiting.length > 0) {
        yield waiting.shift()!;
      } else {
        call.setPaused(false);
        await new Promise<void>((resolve) => (wake = resolve));
      }
    }
    if (end.failure) throw end.failure;
  } finally {
    call.cancel();
  }
}
