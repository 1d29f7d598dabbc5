/**
 * A run: deliveries that a worker handles one after the other, and of which it returns those that it does not get to.
 * Each has its own task and verdict, and its deadline begins when the previous one is answered.
 */

import { setImmediate as nextTurn } from "node:timers/promises";

import type * as pb from "../messages.js";
import { answerBytes } from "../proto.js";
import type { Withdraw } from "./ring.js";
import type { Send, Task } from "./task.js";

/** How long a run may go on without a turn of the event loop, which brings cancellations, in milliseconds. */
const SLICE = 2;
/** The bytes from which on an answer ends its run, and is sent alone: a node limits the size of a message. */
const ANSWER_BYTES_MAX = 16 << 10;
const UINT32_MAX = 2 ** 32 - 1;

/** What a run needs of its connection. */
export interface Host {
  /** Starts the deadline of a delivery, of which so many milliseconds are over. The task extends it through `send`. */
  begin(delivery: pb.Delivery, waited: number, send: Send): Task;
  handle(task: Task, delivery: pb.Delivery): Promise<pb.Answer>;
  /** Forgets a delivery, and ends its task if it has one. */
  forget(delivery: number): void;
  send: Send;
  /** Sends a message within a few milliseconds, even if a handler blocks the event loop, unless it is withdrawn. */
  hold(request: pb.WorkRequest): Withdraw;
}

export class Run {
  /** The deliveries that have not begun. */
  private readonly waiting: pb.Delivery[];
  /** The answers so far. The node must get them even if a later handler blocks, or it would blame the wrong event. */
  private readonly held: { answer: pb.Answer; withdraw: Withdraw; endsRun: boolean }[] = [];
  /** The sequences whose handlers have emitted something. The node may refuse that, and the event has failed then. */
  private readonly emitting: number[] = [];
  private readonly beginUntil: number;
  private begunAt?: number;
  private hasEnded = false;

  /** The run has waited so many milliseconds for the event loop. */
  constructor(
    private readonly host: Host,
    { deliveries, beginWithinMs = 0 }: pb.Run,
    private readonly waited: number,
  ) {
    this.waiting = deliveries;
    this.beginUntil = performance.now() - waited + beginWithinMs;
  }

  /** Handles the deliveries, as long as they succeed and may begin. The first one begins in any case. */
  async handle(): Promise<void> {
    const { host, waiting } = this;
    const left = Math.max(this.beginUntil - performance.now(), 0);
    const timer = waiting.length > 1 ? setTimeout(() => this.end(), left) : undefined;
    // After a pause of this process, the delivery's `Cancel` may have arrived with it.
    let turnAt = -Infinity;
    for (let delivery, { waited } = this; (delivery = waiting.shift()); waited = 0) {
      const task = host.begin(delivery, waited, this.extend);
      if (performance.now() - turnAt > SLICE) turnAt = await nextTurn().then(() => performance.now());
      this.begunAt ??= performance.now();
      const answer = await host.handle(task, delivery);
      host.forget(task.number);
      answer.delivery = task.number;
      this.answer(answer, delivery);
    }
    clearTimeout(timer);
  }

  private answer(answer: pb.Answer, { sequence }: pb.Delivery): void {
    const isHandled = answer.verdict === "VERDICT_HANDLED" || answer.verdict === "VERDICT_HANDLED_WITH_TIMERS";
    const hasEmitted = Boolean(answer.emit?.length || answer.timers?.length);
    if (hasEmitted) this.emitting.push(...sequence);
    const isLarge = (hasEmitted || !isHandled) && answerBytes(answer) > ANSWER_BYTES_MAX;
    if (isHandled && !isLarge && this.mayContinue()) {
      // If the last handler is slow, nothing is left to return, so this answer must tell the node that the run is over.
      const endsRun = this.waiting.length === 1;
      const request = endsRun ? { answers: { answers: [answer], tookUs: this.tookUs() } } : { answer };
      this.held.push({ answer, withdraw: this.host.hold(request), endsRun });
    } else if (!this.end(isLarge ? undefined : answer)) {
      this.host.send({ answer });
    }
  }

  private mayContinue(): boolean {
    const isFree = this.waiting[0]?.sequence.every((sequence) => !this.emitting.includes(sequence));
    return isFree === true && performance.now() < this.beginUntil;
  }

  /** Sends the answers that the node lacks, and returns what has not begun. Returns whether it has sent `last`, too. */
  private end(last?: pb.Answer): boolean {
    const answers: pb.Answer[] = [];
    // The thread sends from the front, so withdrawing from the back keeps the order.
    for (const { answer, withdraw, endsRun } of this.held.splice(0).reverse()) {
      if (!withdraw()) {
        this.hasEnded ||= endsRun;
        break;
      }
      answers.unshift(answer);
    }
    if (last) answers.push(last);
    const returned = this.waiting.splice(0).map(({ delivery = 0 }) => delivery);
    if (this.hasEnded || answers.length + returned.length === 0) return false;
    this.hasEnded = true;
    for (const delivery of returned) this.host.forget(delivery);
    this.host.send({ answers: { answers, returned, tookUs: this.tookUs() } });
    return last !== undefined;
  }

  private tookUs(): number {
    const took = this.begunAt === undefined ? 0 : performance.now() - this.begunAt;
    return Math.min(Math.ceil(took * 1000), UINT32_MAX);
  }

  /** Ends the run before an extension, because the answer to an earlier delivery would set the deadline anew. */
  private readonly extend: Send = (request, sent) => {
    this.end();
    this.host.send(request, sent);
  };
}
