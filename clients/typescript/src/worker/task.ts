/** A delivery or a hook from its arrival to its answer: its deadline, and its cancellation. */

import type * as pb from "../messages.js";
import { within } from "../waiting.js";
import { Cancelled, checkMilliseconds } from "./verdict.js";

/** The most that a node extends a deadline by, in milliseconds. */
const EXTENSION_MAX = 24 * 3600 * 1000;
/** How long after the deadline a task cancels itself, in milliseconds: the node's `Cancel` may be stuck on its way. */
const CANCEL_WAIT = 500;

/** Sends a message, and calls the function when it has left the process. */
export type Send = (request: pb.WorkRequest, sent?: () => void) => void;

export class Task {
  /** Whether its connection was lost. */
  isLost = false;
  /** Resolves when the task has ended. */
  readonly ended: Promise<void>;
  private readonly controller = new AbortController();
  private deadline = Infinity;
  private timer?: NodeJS.Timeout;
  private hasEnded = false;
  private resolveEnded!: () => void;

  /** `allowed` is the time until the deadline in milliseconds, if there is one. */
  constructor(
    readonly number: number,
    private readonly send: Send,
    private readonly allowed?: number,
  ) {
    this.ended = new Promise((resolve) => (this.resolveEnded = resolve));
    if (allowed) this.expireIn(allowed);
  }

  get signal(): AbortSignal {
    return this.controller.signal;
  }

  readonly timeLeft = (): number => (this.signal.aborted ? 0 : Math.max(this.deadline - performance.now(), 0));

  readonly extend = (milliseconds: number): Promise<void> => {
    checkMilliseconds("the argument of `extend`", milliseconds);
    const [deadlineMs, left] = [Math.min(Math.ceil(milliseconds), EXTENSION_MAX), this.timeLeft()];
    // Without a deadline the time left is infinite, so an older node gets no message that it does not know.
    if (this.hasEnded || left === 0 || deadlineMs <= left) return Promise.resolve();
    this.expireIn(deadlineMs);
    const sent = new Promise<void>((resolve) => this.send({ extend: { delivery: this.number, deadlineMs } }, resolve));
    return within(sent, Infinity, this.signal).catch(() => {});
  };

  /** Returns how long the worker may wait before the handler begins, so that giving up still meets the deadline. */
  patience(limit: number): number {
    return Math.min(limit, this.timeLeft() / 2);
  }

  /** Gives the handler its whole time if the worker has used a tenth of it for waiting. */
  async renew(): Promise<void> {
    if (this.allowed && this.timeLeft() < 0.9 * this.allowed) await this.extend(this.allowed);
  }

  cancel(reason: string): void {
    if (!this.signal.aborted) this.controller.abort(new Cancelled(reason));
  }

  /** Throws if the result no longer counts. A handler that blocks the thread also delays the node's `Cancel`. */
  throwIfCancelled(): void {
    if (this.timeLeft() === 0) this.cancel("the handler missed its deadline");
    this.signal.throwIfAborted();
  }

  end(): void {
    this.hasEnded = true;
    clearTimeout(this.timer);
    this.resolveEnded();
  }

  private expireIn(milliseconds: number): void {
    this.deadline = performance.now() + milliseconds;
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.cancel("the handler missed its deadline"), milliseconds + CANCEL_WAIT);
  }
}
