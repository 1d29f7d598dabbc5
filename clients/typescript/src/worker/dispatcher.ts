/** The functions of a worker, and how each request of a node calls them. */

import { setMaxListeners } from "node:events";

import { Checkpoints } from "../checkpoint/checkpoints.js";
import type { Database } from "../checkpoint/database.js";
import type { Codec, Decode } from "../codec.js";
import { namedTypes } from "../criteria.js";
import { dataOf, type NewEvent, type StoredEvent } from "../event.js";
import { isManager, ownStatesOf, setOwnStream } from "../manager.js";
import type * as pb from "../messages.js";
import { refuseUnknown } from "../options.js";
import type { Timer } from "../timer.js";
import { refuseGenerator } from "../unrun.js";
import type { BatchHandler, EventHandler, Handlers, WorkerOptions } from "../work.js";
import { causeOf, shown, wellFormed } from "./cause.js";
import { Emission, type Emitted } from "./emission.js";
import { checkResult } from "./result.js";
import { Running } from "./running.js";
import type { Task } from "./task.js";
import { SetAside, Unable, UnknownOutcome, verdictOf } from "./verdict.js";
import { wrapped } from "./wrap.js";

const BATCH_EVENTS_MAX = 256;

type Handler = EventHandler<StoredEvent, NewEvent | Timer> | BatchHandler;
type AllHandlers = Handlers<StoredEvent, NewEvent | Timer>;

export class Dispatcher {
  /** The part of the offer that follows from the functions. */
  readonly abilities: pb.Offer;
  readonly hasBatches: boolean;
  /** By component. The one for "" takes the events of all components. */
  private readonly handlers: Map<string, Handler>;
  private readonly checkpoints?: Checkpoints;
  private readonly decode: Decode;
  /** The stored types that the handlers get; none if they take all. */
  private readonly types: Set<string>;
  private readonly running = new Running();
  private readonly unfinished = new Set<Promise<unknown>>();
  /** Why the latest claim has failed. The node repeats it several times a second. */
  private claimFailure?: string;

  constructor(
    handlers: AllHandlers,
    private readonly options: WorkerOptions<Database>,
    private readonly codec: Codec,
  ) {
    const create = options.create === true ? {} : options.create || {};
    this.decode = codec.decoder(create);
    this.handlers = byComponent(handlers);
    if (options.wrap != null && typeof options.wrap !== "function") {
      throw new TypeError(`\`wrap\` must be a function, not ${shown(options.wrap)}`);
    }
    for (const name of ["beforeReplay", "afterReplay", "wrap"] as const) refuseGenerator(`\`${name}\``, options[name]);
    const batches = [...this.handlers].flatMap(([component, handler]) => {
      return typeof handler === "function" ? [] : [[component, handler.size ?? BATCH_EVENTS_MAX] as const];
    });
    this.hasBatches = batches.length > 0;
    const functions = offeredFunctions(options);
    const ownStreams = hasManager([...this.handlers.values()], options);
    if (options.database !== undefined) this.checkpoints = new Checkpoints(options.database);
    const [hooks, checkpoint] = [Boolean(options.beforeReplay ?? options.afterReplay), Boolean(this.checkpoints)];
    const mayShare = Boolean(options.shareTransactions) && !options.transactionPerEvent;
    const sharesTransactions = checkpoint && mayShare && batches.length < this.handlers.size;
    const takesOtherTypes = options.onlyDeclaredTypes === false;
    this.types = new Set(takesOtherTypes ? [] : namedTypes(codec.upcasters.widened(create)));
    const modes = { ownStreams, ownRanges: ownStreams, ownRecords: ownStreams, sharesTransactions, takesOtherTypes };
    const ownStates = ownStatesOf(this.handlers);
    const replays = { hooks, lacksBeforeReplay: !options.beforeReplay };
    this.abilities = { ...replays, checkpoint, functions, ...modes, ownStates, batches: Object.fromEntries(batches) };
  }

  /** Handles an event or a batch, and returns the answer. */
  async handle(task: Task, message: pb.Delivery, processor: string): Promise<pb.Answer> {
    const { segment = 0, component, sequence, following, event } = message;
    const scope = { segment, component, sequences: sequence.length > 0 ? sequence : undefined };
    const isShared = following.length > 0 && typeof this.handlerOf(component) === "function";
    // Each call may add its own listeners.
    if (isShared) setMaxListeners(0, task.signal);
    try {
      for (const stored of [event, ...following]) this.checkDeclared(stored?.event);
      const calls = (isShared ? [event, ...following] : [event]).map((stored) => {
        return (transaction: unknown) => this.callHandler(task, processor, message, stored, transaction);
      });
      const emitted = await this.running.run(task, scope, () => this.transact(task, processor, message.save, calls));
      const verdict = emitted?.timers.length ? "VERDICT_HANDLED_WITH_TIMERS" : "VERDICT_HANDLED";
      return { verdict, ...emitted, ...(task.isCommitBound && this.couldShare(component) && { commitBound: true }) };
    } catch (error) {
      const reason = error instanceof UnknownOutcome ? error : (task.reason ?? error);
      if (isShared) {
        const events = `the events at positions ${event?.position ?? 0} to ${following.at(-1)!.position}`;
        return verdictOf(reason, `the transaction of ${events} failed, so each is repeated alone`);
      }
      const retried = `the ${following.length > 0 ? "batch" : "event"} at position ${event?.position ?? 0} is retried`;
      return verdictOf(reason, `the handler failed, and ${retried}`, retried);
    }
  }

  /** Runs a hook of a replay, and returns the answer. */
  async runHook(task: Task, message: pb.Hook, processor: string): Promise<pb.Answer> {
    const { after, segment = 0, from = 0, generation = 0, epoch = 0 } = message;
    const hook = after ? "afterReplay" : "beforeReplay";
    const call = async (transaction: unknown) => {
      const reset = { from, generation, epoch, ...this.contextOf(message) };
      const given = withHidden(reset, task, { transaction });
      checkResult("the hook", await this.options[hook]?.(given as never));
    };
    try {
      await this.running.run(task, { segment, hook }, () => this.transact(task, processor, message.save, [call]));
      return { verdict: "VERDICT_HANDLED" };
    } catch (error) {
      const answer = verdictOf(task.reason ?? error, `the hook ${hook} failed, and is retried`);
      return { ...answer, verdict: "VERDICT_RETRY" };
    }
  }

  /** Reads or changes the tables of checkpoints, and returns the parts of the answer. */
  async claim(claim: pb.ClaimCheckpoint, processor: string): Promise<pb.CheckpointTables[]> {
    try {
      if (!this.checkpoints) throw new Error("this worker has no `database`");
      const parts = await this.checkpoints.claim(processor, claim);
      this.claimFailure = undefined;
      return parts;
    } catch (error) {
      const cause = causeOf(error);
      if (cause !== this.claimFailure) console.warn(`${processor} cannot use its database, and tries again: ${cause}`);
      this.claimFailure = cause;
      return [{ number: claim.number, error: cause }];
    }
  }

  nameSequences({ number, function: name = "", events }: pb.NameSequences): pb.SequenceNames {
    try {
      const names = events.map((event) => {
        const named = this.options.functions![name]!(this.decode(event)) ?? "";
        if (typeof named === "string") return wellFormed(named);
        throw new TypeError(`it must return a string, not ${shown(named)}`);
      });
      return { number, names };
    } catch (error) {
      console.error(`the function ${name} failed to name a sequence: ${shown(error)}`);
      return { number, error: `the function ${name} failed: ${causeOf(error)}` };
    }
  }

  /** Makes `close` wait for a request. */
  track(request: Promise<unknown>): void {
    this.unfinished.add(request);
    void request.finally(() => this.unfinished.delete(request));
  }

  /** Waits for all requests, including those whose connection was lost. */
  async close(): Promise<void> {
    await Promise.all(this.unfinished);
    this.checkpoints?.close();
  }

  /** Calls functions, in one transaction if there is progress to save. A cancelled function has never succeeded. */
  private async transact<Result>(
    task: Task,
    processor: string,
    save: pb.CheckpointSave | undefined,
    calls: ((transaction: unknown) => Promise<Result>)[],
  ): Promise<Result | undefined> {
    const checked = calls.map((call, nth) => async (transaction?: unknown) => {
      if (nth === 0) await task.renew();
      task.throwIfCancelled();
      const result = await call(transaction);
      task.throwIfCancelled();
      return result;
    });
    if (save && this.checkpoints) return void (await this.checkpoints.transact(task, processor, save, checked));
    let result: Result | undefined;
    for (const call of checked) result = await call();
    return result;
  }

  /** Returns whether a component could share transactions, and the worker has neither asked for nor refused that. */
  private couldShare(component?: string): boolean {
    const { shareTransactions, transactionPerEvent } = this.options;
    return shareTransactions === undefined && !transactionPerEvent && typeof this.handlerOf(component) === "function";
  }

  /** Keeps an undeclared type from the handlers. A processor that selects every type delivers those. */
  private checkDeclared({ type = "", erased = false }: Partial<pb.Event> = {}): void {
    if (this.types.size === 0 || this.types.has(type) || erased) return;
    const remedy = "add it to `create`, or limit the processor with `evener processor edit --type`";
    throw new Unable(`this worker does not declare the type ${shown(type)}: ${remedy}`);
  }

  private handlerOf(component = ""): Handler | undefined {
    return this.handlers.get(component) ?? this.handlers.get("");
  }

  /** Returns what the handler has emitted, if anything. */
  private async callHandler(
    task: Task,
    processor: string,
    message: pb.Delivery,
    stored: pb.StoredEvent | undefined,
    transaction: unknown,
  ): Promise<Emitted | undefined> {
    const { segment = 0, mask = 0, epoch = 0, attempt = 1, replaying = false, component } = message;
    const handler = this.handlerOf(component);
    if (!handler) throw new Unable(`this worker has no handler for ${component ?? "a processor without components"}`);
    const common = { segment, mask, epoch, attempt, replaying, ...this.contextOf(message) };
    if (component) Object.assign(common, { component });
    const hidden = { timeLeft: task.timeLeft, extend: task.extend, transaction };
    const event = this.decode(stored);
    const { wrap } = this.options;
    const around = (given: { event?: StoredEvent; events: StoredEvent[] }, invoke: () => unknown) => {
      const call = async () => checkResult("the handler", await invoke());
      if (!wrap) return call();
      const attempt = withHidden({ processor, ...given, ...common }, task, hidden);
      return wrapped((handle) => wrap(attempt as never, handle), call);
    };
    if (typeof handler !== "function") {
      const events: StoredEvent[] = [event, ...message.following.map(this.decode)];
      await around({ events }, () => handler.batch(withHidden({ events, ...common }, task, hidden)));
      return undefined;
    }
    const emission = new Emission(this.codec);
    const delivery = withHidden({ event, ...common }, task, { ...hidden, emit: emission.emit });
    if (isManager(handler)) setOwnStream(delivery, message);
    await around({ event, events: [event] }, () => handler(delivery));
    const emitted = emission.close();
    if (!emitted || !this.checkpoints) return emitted;
    throw new SetAside("a handler with a `database` cannot emit events or timers; emit them from another processor");
  }

  /** Returns an object with the context of the reset, if one was given. */
  private contextOf({ context }: pb.Delivery | pb.Hook): { context?: unknown } {
    return context === undefined ? {} : { context: dataOf(context, this.codec.parse) };
  }
}

const TASK = Symbol("task");
/** The property `signal`, which creates the signal only for a function that uses it. */
const SIGNAL: PropertyDescriptor & ThisType<{ [TASK]: Task }> = {
  get() {
    return this[TASK].signal;
  },
  set(value) {
    Object.defineProperty(this, "signal", { value, writable: true, configurable: true });
  },
  configurable: true,
};

/** Adds properties that are not enumerable: with a function, an object cannot be cloned or sent to a worker thread. */
function withHidden<Shown extends object, Hidden extends object>(object: Shown, task: Task, hidden: Hidden) {
  Object.defineProperty(object, TASK, { value: task });
  Object.defineProperty(object, "signal", SIGNAL);
  for (const name in hidden) {
    Object.defineProperty(object, name, { value: hidden[name], writable: true, configurable: true });
  }
  return object as Shown & Hidden & { signal: AbortSignal };
}

function byComponent(handlers: AllHandlers): Map<string, Handler> {
  const hasComponents = typeof handlers === "object" && handlers !== null && "components" in handlers;
  if (hasComponents) refuseUnknown("a field beside `components`", handlers, ["components"]);
  const all = new Map(Object.entries(hasComponents ? handlers.components : { "": handlers }));
  if (all.size === 0) throw new TypeError("`components` is empty: name a handler for each component");
  for (const handler of all.values()) {
    refuseGenerator("the handler", typeof handler === "function" ? handler : handler?.batch);
    if (typeof handler === "function") continue;
    if (typeof handler?.batch !== "function") {
      throw new TypeError(`a handler must be a function or \`{ batch: function }\`, not ${shown(handler)}`);
    }
    refuseUnknown("a field of a batch handler", handler, ["batch", "size"]);
    const { size = BATCH_EVENTS_MAX } = handler;
    if (!Number.isInteger(size) || size < 1 || size > BATCH_EVENTS_MAX) {
      throw new TypeError(`the \`size\` of a batch is ${shown(size)}: it must be from 1 to ${BATCH_EVENTS_MAX}`);
    }
  }
  return all;
}

/** Returns whether a handler is a process manager. Throws if the worker has something that cannot emit events. */
function hasManager(handlers: Handler[], { database }: WorkerOptions<Database>): boolean {
  if (!handlers.some((handler) => isManager(typeof handler === "function" ? handler : handler.batch))) return false;
  const refused = (what: string) => {
    return new TypeError(`a process manager emits events, so its processor cannot have ${what}: use two processors`);
  };
  if (database !== undefined) throw refused("a `database`");
  if (handlers.some((handler) => typeof handler !== "function")) throw refused("a batch handler");
  return true;
}

/** Returns the name of the function of each component whose declared policy is `function:NAME`. */
function offeredFunctions({ create, functions }: WorkerOptions<Database>): Record<string, string> {
  if (!functions) return {};
  const { sequencing, components } = typeof create === "object" ? create : {};
  const offered = Object.entries(components ?? { "": sequencing }).flatMap(([component, policy]) => {
    const name = /^function:(.+)/.exec(String(policy))?.[1];
    if (name === undefined) return [];
    if (typeof functions[name] === "function") return [[component, name] as const];
    throw new TypeError(`\`create\` declares the policy function:${name}, but \`functions\` has no ${name}`);
  });
  const unused = Object.keys(functions).find((name) => !offered.some(([, used]) => used === name));
  if (unused === undefined) return Object.fromEntries(offered);
  throw new TypeError(`the function ${unused} is unused: declare \`sequencing: "function:${unused}"\` in \`create\``);
}
