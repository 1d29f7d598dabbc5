/** Waiting until a processor has handled one append. */

import type { Appended } from "./append.js";
import { EvenerError } from "./error.js";
import { refuseUnknown } from "./options.js";
import { PROCESSING } from "./proto.js";
import type { Server } from "./server.js";
import { Attempts, type Servers } from "./servers.js";
import { checkMilliseconds } from "./worker/verdict.js";

/** The default timeout, in milliseconds. */
const HANDLED_TIMEOUT = 10_000;
/** The longest wait that a node allows in one call, in milliseconds. */
export const CALL_WAIT_MAX = 2000;
/** How long a node may take to answer after its wait, in milliseconds. Then the next node is asked. */
const ANSWER_MARGIN = 2000;

export interface HandledOptions {
  /** The context of the append: by default `default`. */
  context?: string;
  /** In milliseconds: by default 10 s. */
  timeout?: number;
}

export async function handled(servers: Servers, processor: string, appended: Appended, options: HandledOptions) {
  refuseUnknown("an option of handled", options, ["context", "timeout"]);
  const [{ first, next }, { context, timeout = HANDLED_TIMEOUT }] = [{ ...appended }, options];
  // Missing positions would be sent as an empty range, which is always handled.
  if (!Number.isInteger(first) || !Number.isInteger(next)) {
    throw new TypeError("`handled` needs the result of `append` or `decide`: await that call, and pass its result");
  }
  checkMilliseconds("`timeout`", timeout);
  const deadline = performance.now() + timeout;
  const left = () => Math.max(Math.ceil(deadline - performance.now()), 0);
  const attempts = new Attempts(servers, timeout + ANSWER_MARGIN);
  const ask = async (server: Server) => {
    const stub = await server.reach(left() + ANSWER_MARGIN);
    const request = { processor, context, first, next, waitMs: Math.min(left(), CALL_WAIT_MAX) };
    return stub.unary(PROCESSING.AwaitHandled, request, { timeout: request.waitMs + ANSWER_MARGIN });
  };
  for (;;) {
    const answer = await attempts.run(ask);
    if (answer.handled) return;
    if (left() > 0) continue;
    const message = `${processor} has not handled the append within ${timeout} ms: ${answer.waitsFor}`;
    const hint = `the events are stored; wait again, or see \`evener processor show ${processor}\``;
    throw new EvenerError({ code: "EV0606", message, hint });
  }
}
