/** A delivery or a hook from its arrival to its answer: its deadline, and its cancellation. */

import { setImmediate as nextTurn } from "node:timers/promises";

import type * as pb from "../messages.js";
import { within } from "../waiting.js";
import { setBusyUntil } from "./relay.js";
import { Cancelled, checkMilliseconds } from "./verdict.js";

/** The most that a node extends a deadline by, in milliseconds. */
const EXTENSION_MAX = 24 * 3600 * 1000;
/** How long after the deadline a task cancels itself, in milliseconds: the node's `Cancel` may be stuck on its way. */
const CANCEL_WAIT = 500;

/** Sends a message, and calls the function when it has left this thread. */
export type Send = (request: pb.WorkRequest, sent?: () => void) => void;

/** The tasks of all workers that have neither ended nor been cancelled. Any of them may block the event loop. */
const live = new Set<Task>();
/** The latest of their deadlines. */
let latest = 0;
/** How many handlers have begun. */
let begun = 0;

export class Task {
  /** Whether its connection was lost. */
  isLost = false;
  /** Whether saving the progress and committing have taken longer than the handler. */
  isCommitBound = false;
  /** Why it was cancelled, if it was. */
  reason?: Cancelled;
  // Both are created on demand: most tasks need neither, and a signal costs more than the rest of a task.
  private controller?: AbortController;
  private ending?: PromiseWithResolvers<void>;
  private deadline = Infinity;
  private timer?: NodeJS.Timeout;
  private hasEnded = false;

  /** `allowed` is the time until the deadline in milliseconds, if there is one, and `waited` the part that is over. */
  constructor(
    readonly number: number,
    private readonly send: Send,
    readonly allowed?: number,
    waited = 0,
  ) {
    live.add(this);
    if (allowed) this.expireIn(Math.max(allowed - waited, 0));
    else this.publishDeadline();
    if (this.isDelayed()) void this.extend(allowed!);
  }

  get signal(): AbortSignal {
    this.controller ??= new AbortController();
    if (this.reason) this.controller.abort(this.reason);
    return this.controller.signal;
  }

  /** Resolves when the task has ended. */
  get ended(): Promise<void> {
    return this.hasEnded ? Promise.resolve() : (this.ending ??= Promise.withResolvers()).promise;
  }

  readonly timeLeft = (): number => (this.reason ? 0 : Math.max(this.deadline - performance.now(), 0));

  readonly extend = (milliseconds: number): Promise<void> => {
    checkMilliseconds("the argument of `extend`", milliseconds);
    const [deadlineMs, left] = [Math.min(Math.ceil(milliseconds), EXTENSION_MAX), this.timeLeft()];
    if (this.hasEnded || left === 0 || deadlineMs <= left) return Promise.resolve();
    this.expireIn(deadlineMs);
    const sent = new Promise<void>((resolve) => this.send({ extend: { delivery: this.number, deadlineMs } }, resolve));
    return within(sent, Infinity, this.signal).catch(() => {});
  };

  /** Returns how long the worker may wait before the handler begins, so that giving up still meets the deadline. */
  patience(limit: number): number {
    return Math.min(limit, this.timeLeft() / 2);
  }

  /** Gives the handler its whole time. The other tasks get a turn to do the same before this handler can block them. */
  async renew(): Promise<void> {
    for (let seen; seen !== begun && this.isDelayed(); await nextTurn()) {
      seen = begun;
      await this.extend(this.allowed!);
    }
    begun++;
  }

  cancel(reason: string): void {
    this.retractDeadline();
    this.reason ??= new Cancelled(reason);
    this.controller?.abort(this.reason);
  }

  /** Throws if the result no longer counts. A handler that blocks the thread also delays the node's `Cancel`. */
  throwIfCancelled(): void {
    if (this.timeLeft() === 0) this.cancel("the handler missed its deadline");
    if (this.reason) throw this.reason;
  }

  end(): void {
    this.hasEnded = true;
    this.retractDeadline();
    clearTimeout(this.timer);
    this.ending?.resolve();
  }

  private publishDeadline(): void {
    if (this.deadline > latest) setBusyUntil((latest = this.deadline));
  }

  /** Only the task with the latest deadline goes through the others, of which there may be a thousand. */
  private retractDeadline(): void {
    if (!live.delete(this) || this.deadline < latest) return;
    latest = 0;
    for (const { deadline } of live) latest = Math.max(latest, deadline);
    setBusyUntil(latest);
  }

  /** Returns whether the worker has used a tenth of the handler's time for waiting, but not all of it. */
  private isDelayed(): boolean {
    const left = this.timeLeft();
    return left > 0 && left < 0.9 * (this.allowed ?? 0);
  }

  private expireIn(milliseconds: number): void {
    this.deadline = performance.now() + milliseconds;
    this.publishDeadline();
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.cancel("the handler missed its deadline"), milliseconds + CANCEL_WAIT);
  }
}
