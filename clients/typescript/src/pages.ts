/** The pages of a read or a tail, which continues on the next server if one fails. */

import { unanswered } from "./error.js";
import { hasStatus, Status } from "./grpc/status.js";
import type * as pb from "./messages.js";
import { EVENTS } from "./proto.js";
import { ANSWER_TIMEOUT, Attempts, type Servers } from "./servers.js";

/** The longest that a tail waits for a page, in milliseconds. */
const PAGE_TIMEOUT_MAX = 16 * ANSWER_TIMEOUT;

/** How long a reading waits. */
export interface Waits {
  /** How long no server may answer, in milliseconds. */
  timeout?: number;
  /** Makes the reading throw the signal's reason once it is aborted. */
  signal?: AbortSignal;
}

/**
 * Yields the pages of a request. The messages of a tail have some of the fields of those of a read. A load is a read
 * that usually has one page, and so begins with a request for that page.
 */
export async function* pages(
  servers: Servers,
  method: "read" | "tail" | "load",
  first: pb.ReadRequest,
  { timeout, signal }: Waits,
): AsyncGenerator<pb.ReadResponse> {
  const request = { ...first };
  let attempts: Attempts | undefined;
  let newestEnd = 0;
  let pageTimeout = ANSWER_TIMEOUT;
  let isFirst = true;
  for (;;) {
    attempts ??= new Attempts(servers, timeout);
    const server = attempts.server();
    const { access } = attempts;
    const isUnary = method === "load" && isFirst;
    try {
      const stub = await server.reach(attempts.left());
      signal?.throwIfAborted();
      // Pings end at a proxy. A tail has a page every few seconds, so a call that expires without one has failed.
      const limits = { timeout: attempts.left(method === "tail" ? pageTimeout : Infinity), signal };
      const answers: Iterable<pb.ReadResponse> | AsyncIterable<pb.ReadResponse> = isUnary
        ? [await stub.preferStream(EVENTS.ReadPages, EVENTS.ReadPage, request, limits)]
        : stub.stream(method === "tail" ? EVENTS.Tail : EVENTS.Read, request, limits);
      for await (const page of answers) {
        // The rest may come from a node that is behind this read version, and so lacks an erasure.
        if (isFirst && request.forDecision) Object.assign(request, { forDecision: !!page.basis, basis: page.basis });
        isFirst = false;
        attempts = undefined;
        pageTimeout = ANSWER_TIMEOUT;
        const isFinished = advance(request, page, method === "tail");
        if (request.backwards) {
          // A resumed call has a lower `to`, so its marker does not cover what earlier calls returned.
          if (page.events[0]) newestEnd = Math.max(newestEnd, (page.events[0].position ?? 0) + 1);
          if (page.marker !== undefined) page.marker = Math.max(page.marker, newestEnd);
        }
        yield page;
        if (isFinished) return;
      }
      if (!isUnary) throw unanswered(server, "the call ended early", true);
    } catch (failed) {
      signal?.throwIfAborted();
      const isExpired = hasStatus(failed, Status.DEADLINE_EXCEEDED);
      // The timeout is for waiting, so a call that has delivered pages is renewed.
      if (isExpired && !attempts) continue;
      // The page may be large, and the link slow.
      if (isExpired) pageTimeout = Math.min(2 * pageTimeout, PAGE_TIMEOUT_MAX);
      attempts ??= new Attempts(servers, timeout);
      attempts.access = access;
      await attempts.failed(server, failed);
    }
  }
}

/** Makes a request continue after a page, and returns whether that was the last. */
function advance(request: pb.ReadRequest, page: pb.ReadResponse, isTail: boolean): boolean {
  const { next = 0, history = request.history } = page;
  // Another server might have a newer snapshot, which includes events that were returned.
  Object.assign(request, { history, snapshot: undefined });
  if (request.limit != null) request.limit = Number(request.limit) - page.events.length;
  if (request.backwards) request.to = next;
  else request.from = Math.max(Number(request.from ?? 0), next);
  return isTail ? request.limit === 0 || next >= Number(request.to ?? Infinity) : page.marker !== undefined;
}
