/** The time of a test node. */

import { EvenerError } from "../error.js";
import type { Send } from "../http.js";
import { refuseUnknown } from "../options.js";
import { checkMilliseconds } from "../worker/verdict.js";
import type { Workers } from "./workers.js";

/** How long a node may take to settle by default, in milliseconds. */
const SETTLE_TIMEOUT = 30_000;
const ADVANCE = { method: "POST", path: "/test/advance", known: [] };

export interface SettleOptions {
  /** In milliseconds of real time: by default 30 s. */
  timeout?: number;
  /** Accepts sequences that are set aside. Otherwise the call fails with EV0312 and the cause. */
  allowFailures?: boolean;
}

interface Progress {
  settled: boolean;
  now: string;
  waits_for: string | null;
}

export class Clock {
  /** The sum of all advances, in milliseconds. A call continues an advance that has failed. */
  private skipped = 0;

  constructor(
    private readonly send: Send,
    private readonly workers: Workers,
  ) {}

  async advance(milliseconds: number, options: SettleOptions = {}): Promise<void> {
    refuseUnknown("an option of advance and settle", options, ["timeout", "allowFailures"]);
    const { timeout = SETTLE_TIMEOUT, allowFailures = false } = options;
    checkMilliseconds("the argument of `advance`", milliseconds);
    checkMilliseconds("`timeout`", timeout);
    const [skipped, deadline] = [(this.skipped += Math.ceil(milliseconds)), performance.now() + timeout];
    for (;;) {
      const progress = await this.step(skipped, allowFailures).finally(() => this.workers.throwIfCrashed());
      if (progress.settled) return;
      if (performance.now() < deadline) continue;
      const message = `the node has not settled within ${timeout} ms: ${progress.waits_for}`;
      throw new EvenerError({ code: "EV0606", message, hint: "run a worker for each processor, or raise `timeout`" });
    }
  }

  async now(): Promise<Date> {
    return new Date((await this.step(0, true)).now);
  }

  private step(skipped: number, allowFailures: boolean): Promise<Progress> {
    return this.send(ADVANCE, { skipped_ms: skipped, allow_failures: allowFailures }, {});
  }
}
