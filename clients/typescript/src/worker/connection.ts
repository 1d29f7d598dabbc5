/** A worker's connection to one server. */

import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";

import type { Creation } from "../creation.js";
import type { Access } from "../credentials.js";
import { converted, EvenerError, hasCode, isMisconfigured, isRepeatable, isReplaced } from "../error.js";
import { PORT_HINT, unanswered } from "../error.js";
import type * as pb from "../messages.js";
import type { Server } from "../server.js";
import type { Servers } from "../servers.js";
import type { Dispatcher } from "./dispatcher.js";
import { WorkCall } from "./relay.js";
import type { Withdraw } from "./ring.js";
import { type Host, Run } from "./run.js";
import { type Send, Task } from "./task.js";

/** Wait before a broken connection is opened again, in milliseconds. */
const RECONNECT_WAIT = 1000;
/** How long a node may be silent, in seconds. It sends a heartbeat every five. */
const SILENCE_MAX = 15;
/** How long an answer may wait for the rest of its run, in milliseconds. If the worker is killed, it is lost. */
const HOLD = 5;
/** From this many running calls on, answers wait a millisecond for each other: each write costs more than a call. */
const [CALLS_BUSY, HOLD_BUSY] = [128, 1];
const LOSS_HINT = "check the node and the network, and that nothing blocks the event loop beyond a handler's deadline";

/** What the connections of a worker share. */
export interface Worker {
  servers: Servers;
  creation: Creation;
  dispatcher: Dispatcher;
  offer: pb.Offer;
  stop: AbortSignal;
  /** The servers that have accepted the worker, and that it has not asked to stop sending events. */
  serving: Set<Server>;
}

/** Serves a server, and connects again until the worker stops. Throws if it is refused permanently. */
export async function stayConnected(server: Server, worker: Worker): Promise<void> {
  const { servers, creation, offer, stop } = worker;
  // Each loss of the connection is logged once, and so are a server that does not answer from the beginning, and a
  // refused token.
  const logged = new Set<string>();
  while (!stop.aborted && !servers.isClosed) {
    const access = server.tls?.current();
    let wasAccepted = false;
    const onAccepted = () => {
      wasAccepted = true;
      logged.clear();
    };
    try {
      await server.reach();
      if (!stop.aborted) await new Connection(server, worker, onAccepted).serve(access);
    } catch (failed) {
      const error = await creation.resolve(server, converted(failed, server));
      if (!error || isReplaced(server, access, error)) continue;
      const waitsForToken = hasCode(error, "EV0700") && server.tls?.hasTokenFile && creation.hasExisted;
      const isFinal = error instanceof EvenerError && !isRepeatable(error) && !waitsForToken;
      if (isFinal || isMisconfigured(servers.all)) throw error;
      const state = waitsForToken
        ? `is refused by ${server.address}, and waits for a new token in its token file`
        : `is not connected to ${server.address}, and tries again`;
      const why = wasAccepted ? error.message.replace(PORT_HINT, LOSS_HINT) : error.message;
      if (!logged.has(state)) console.warn(`${offer.processor} ${state}: ${why}`);
      logged.add(state);
      await sleep(RECONNECT_WAIT, undefined, { signal: stop }).catch(() => {});
    }
  }
}

/** One call of `Work`. */
class Connection implements Host {
  /** The unanswered deliveries and hooks, by their numbers. */
  private readonly tasks = new Map<number, Task>();
  /** The unanswered deliveries that have brought a state, which an erasure makes invalid. */
  private readonly withState = new Map<number, pb.Delivery>();
  /** The key of the processor's rows in the tables of checkpoints. */
  private processor: string;
  private isStopping = false;
  private readonly call: WorkCall;
  /** Silence is measured in checks instead of time: while a handler blocks the event loop, nothing is received. */
  private checksLeft = SILENCE_MAX;
  private isOffered = false;

  constructor(
    private readonly server: Server,
    private readonly worker: Worker,
    private readonly onAccepted: () => void,
  ) {
    this.processor = worker.creation.offered;
    this.call = new WorkCall(server, { connected: this.offer, received: this.receive });
  }

  /** Returns when the node has ended the call. After `Stop` it does so once it has all answers. */
  async serve(access: Access | undefined): Promise<void> {
    const [{ server, call }, { stop, serving }] = [this, this.worker];
    stop.addEventListener("abort", this.stop);
    const watching = setInterval(() => {
      // A stream with replaced credentials ends in order, so that their revocation fails no event.
      if (server.tls?.current() !== access) this.stop();
      if (--this.checksLeft === 0) call.cancel();
    }, 1000);
    try {
      await call.ended;
    } catch (failed) {
      if (this.isStopping && !this.isOffered) return;
      throw this.checksLeft > 0 ? failed : unanswered(server, `it was silent for ${SILENCE_MAX} s`, true);
    } finally {
      serving.delete(server);
      clearInterval(watching);
      stop.removeEventListener("abort", this.stop);
      for (const task of this.tasks.values()) {
        task.isLost = true;
        task.cancel(`the connection to ${server.address} was lost`);
      }
    }
  }

  begin({ delivery = 0, deadlineMs }: Pick<pb.Delivery, "delivery" | "deadlineMs">, waited = 0, send = this.send) {
    const task = new Task(delivery, send, deadlineMs, waited);
    this.tasks.set(delivery, task);
    return task;
  }

  handle(task: Task, delivery: pb.Delivery): Promise<pb.Answer> {
    return this.worker.dispatcher.handle(task, delivery, this.processor);
  }

  forget(delivery: number): void {
    this.tasks.get(delivery)?.end();
    this.tasks.delete(delivery);
    this.withState.delete(delivery);
  }

  readonly send: Send = (request, sent) => {
    // A node expects lost answers only of a worker that takes runs.
    const mayWait = this.tasks.size >= CALLS_BUSY && this.worker.offer.runs && (request.answer ?? request.answers);
    if (mayWait) this.hold(request);
    else this.call.send(request, sent);
  };

  hold(request: pb.WorkRequest): Withdraw {
    return this.call.hold(request, this.tasks.size >= CALLS_BUSY ? HOLD_BUSY : HOLD);
  }

  private readonly offer = (): void => {
    const { offer, creation } = this.worker;
    this.isOffered = true;
    // Without the thread, a blocking handler would hold back the answers before it.
    const runs = offer.runs && this.call.isRelayed;
    this.send({ offer: { ...offer, runs, declaration: creation.declaration } });
  };

  private readonly receive = (response: pb.WorkResponse, waited: number): void => {
    const { accepted, delivery, run, hook, cancel, claim, name } = response;
    const { processor, worker: { dispatcher } } = this;
    this.checksLeft = SILENCE_MAX;
    for (const each of run?.deliveries ?? [delivery]) if (each?.ownState) this.withState.set(each.delivery ?? 0, each);
    if (accepted) {
      if (!this.isStopping) this.worker.serving.add(this.server);
      this.onAccepted();
      this.processor = accepted.processor || this.processor;
      this.worker.creation.accept(accepted);
    } else if (run) {
      dispatcher.track(new Run(this, run, waited).handle());
    } else if (delivery) {
      const task = this.begin(delivery, waited);
      // After a pause of this process, the delivery's `Cancel` may have arrived with it.
      this.start(task, nextTurn().then(() => this.handle(task, delivery)));
    } else if (response.dropStates) {
      this.withState.forEach((waiting) => (waiting.ownState = undefined));
    } else if (hook) {
      const task = this.begin({ delivery: hook.number });
      this.start(task, dispatcher.runHook(task, hook, processor));
    } else if (cancel) {
      this.tasks.get(cancel.delivery ?? 0)?.cancel(cancel.reason || "the node has cancelled the delivery");
    } else if (claim) {
      const claimed = dispatcher.claim(claim, processor);
      dispatcher.track(claimed.then((parts) => parts.forEach((tables) => this.send({ tables }))));
    } else if (name) {
      this.send({ names: dispatcher.nameSequences(name) });
    } else {
      this.send({});
    }
  };

  private start(task: Task, answering: Promise<pb.Answer>): void {
    const send = (answer: pb.Answer) => {
      this.forget(task.number);
      this.send({ answer: { ...answer, delivery: task.number } });
    };
    this.worker.dispatcher.track(answering.then(send));
  }

  private readonly stop = (): void => {
    if (!this.isOffered) this.call.cancel();
    else if (!this.isStopping) this.send({ stop: {} });
    this.isStopping = true;
    this.worker.serving.delete(this.server);
  };
}
