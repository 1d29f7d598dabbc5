/** Waiting until a processor has caught up. */

import type { Admin, Processor } from "./api.js";
import { EvenerError } from "./error.js";
import { CALL_WAIT_MAX } from "./handled.js";
import { refuseUnknown } from "./options.js";

/** How long a client waits for a processor by default, in milliseconds. */
const CAUGHT_UP_TIMEOUT = 60_000;
/** How long the last reply may take beyond the timeout, in milliseconds. It says what the processor waits for. */
const ANSWER_WAIT = 1000;

export interface CaughtUpOptions {
  /** Only the events before this position are waited for, such as the `next` of an append. */
  position?: number;
  /** In milliseconds: by default a minute. */
  timeout?: number;
}

/** Repeats a long poll. The first reply fixes the position. */
export async function caughtUp(admin: Admin, name: string, options: CaughtUpOptions): Promise<Processor> {
  refuseUnknown("an option of caughtUp", options, ["position", "timeout"]);
  const { timeout = CAUGHT_UP_TIMEOUT } = options;
  const deadline = performance.now() + timeout;
  const left = () => Math.max(Math.ceil(deadline - performance.now()), 0);
  for (let { position } = options; ; ) {
    const request = { position, wait_ms: Math.min(left(), CALL_WAIT_MAX), timeout: left() + ANSWER_WAIT };
    const reply = await admin.waitCaughtUp(name, request);
    if (reply.state === "caught-up") return reply.processor;
    position = reply.position;
    const why = [reply.waits_for, reply.cause].filter(Boolean).join(": ");
    const hint = reply.hint ?? `see \`evener processor show ${name}\``;
    if (reply.state === "dead") throw new EvenerError({ code: "EV0608", message: why, hint });
    if (left() > 0) continue;
    const message = `${name} has not reached position ${position} within ${timeout} ms: ${why}`;
    throw new EvenerError({ code: "EV0606", message, hint });
  }
}
