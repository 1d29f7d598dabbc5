/** Appending, reading and following events. */

import { randomUUID } from "node:crypto";

import { aggregateOn, type Aggregates, type Managers } from "./aggregate.js";
import { Admin, type Processor } from "./api.js";
import type { Appended, AppendOptions } from "./append.js";
import { caughtUp, type CaughtUpOptions } from "./caught-up.js";
import type { Database } from "./checkpoint/database.js";
import { Codec } from "./codec.js";
import { CONDITION_OPTIONS, conditionFields } from "./conditions.js";
import { Creation, ON_ACCEPTED } from "./creation.js";
import { type Credentials } from "./credentials.js";
import { CONFIRMING, type Confirming, type Decide } from "./decide.js";
import { EvenerError, isUnencodable, ownError } from "./error.js";
import { identified, message, payload, timeText, type NewEvent, type StoredEvent } from "./event.js";
import type { Aggregate, Query } from "./fold.js";
import { handled, type HandledOptions } from "./handled.js";
import { sender } from "./http.js";
import { parseExactly } from "./json.js";
import { listed, type ListedStream, type ListedType, type ListOptions } from "./listing.js";
import type * as pb from "./messages.js";
import { type CallOptions, checkPosition, refuseMore, refuseUnknown } from "./options.js";
import { pages } from "./pages.js";
import { EVENTS, type Method } from "./proto.js";
import { type Options, READ_ONLY, type TailOptions } from "./read-options.js";
import { EMPTY_HISTORY, Reading } from "./reading.js";
import type { Limits, Stub } from "./server.js";
import { ANSWER_TIMEOUT, Attempts, Servers } from "./servers.js";
import { isEvent, isTimer, type Timer, timerMessage } from "./timer.js";
import type { EventType, TypedCalls } from "./typed.js";
import { type Upcaster, Upcasters } from "./upcast.js";
import type { Handlers, WorkerOptions } from "./work.js";
import type { Worker } from "./worker/connection.js";
import { work } from "./worker/supervisor.js";

/** The slowest upload that an append waits for, in bytes per millisecond: half of what the server accepts. */
const BYTES_PER_MS_MIN = 32;

const CLIENT_OPTIONS = ["ca", "token", "tokenFile", "timeout", "strict", "exactNumbers", "upcasters"];
const CALL_OPTIONS = ["context", "timeout"];
const APPEND_OPTIONS = [...CONDITION_OPTIONS, "tracking", ...CALL_OPTIONS];
const RANGE_OPTIONS = ["from", "to", "since", "limit", "history", "erased"];
const TAIL_OPTIONS = ["types", "tags", "criteria", "stream", ...RANGE_OPTIONS, ...CALL_OPTIONS, "signal"];
const HOOKS = ["beforeReplay", "afterReplay"];
const LIMIT_OPTIONS = ["slots", "credits", "concurrency", "rateLimit"];
const WORKER_OPTIONS = ["create", ...LIMIT_OPTIONS, "signal", "functions", "worker", "release", "wrap"];
const DATABASE_OPTIONS = ["database", "shareTransactions", "transactionPerEvent"];
const WORK_OPTIONS = [...WORKER_OPTIONS, "onlyDeclaredTypes", ...HOOKS, ...DATABASE_OPTIONS];

export interface ClientOptions extends Credentials {
  /** How long a call may take with all its attempts, in milliseconds, unless the call has its own timeout. */
  timeout?: number;
  /** Changes nothing: every client refuses unknown options. */
  strict?: true;
  /** By default large integers are read as `bigint`, and long decimals as `ExactNumber`; false rounds them. */
  exactNumbers?: boolean;
  /** Convert earlier forms of events wherever they are read. Filters and conditions include the earlier types. */
  upcasters?: readonly Upcaster[];
}

/** A client of the nodes at these addresses, such as `127.0.0.1:4750`. A call uses the first one that answers. */
export class Client {
  /** The operator verbs. */
  readonly admin: Admin;
  private readonly servers: Servers;
  private readonly codec: Codec;
  private readonly workers = new Set<Worker>();

  /** A string may list several addresses with commas; the default is EVENER_SERVER. Options follow the addresses. */
  constructor(...args: (string | ClientOptions)[]) {
    // An unset variable must not mean the default server.
    if (args.length > 0 && args[0] == null) throw new TypeError("name the servers first, each as a string");
    const addresses = args.filter((arg) => typeof arg === "string");
    const [options = {}, ...more] = args.filter((arg): arg is ClientOptions => typeof arg !== "string" && arg != null);
    if (Array.isArray(options) || options instanceof URL) throw new TypeError("name each server as a string");
    refuseUnknown("an option of Client", options, CLIENT_OPTIONS);
    refuseMore("Client", more);
    if (!(options.strict ?? true)) throw new TypeError("unknown options are always refused: remove `strict`");
    const parse = (options.exactNumbers ?? true) ? parseExactly : JSON.parse;
    this.codec = new Codec(parse, new Upcasters(options.upcasters));
    this.servers = new Servers(addresses, options, options.timeout);
    this.admin = new Admin(sender(this.servers, parse));
  }

  /** Returns this client with the types of a union of events. It warns about data that is read as another type. */
  typed<Events extends EventType>(): TypedClient<Events> {
    return Object.create(this, { codec: { value: new Codec(this.codec.parse, this.codec.upcasters, true) } });
  }

  /** Appends events, and sets and cancels timers: all or none. */
  async append(appended: NewEvent | Timer | (NewEvent | Timer)[], options: AppendOptions = {}): Promise<Appended> {
    const { context, tracking, timeout } = options;
    refuseUnknown("a field of `tracking`", tracking ?? {}, ["source", "position"]);
    if (tracking) checkPosition("the `position` of `tracking`", tracking.position);
    // Repeating it with the same ids stores the events once, and revives no timer.
    const all = [appended].flat().map(this.codec.outgoing);
    const [given, timers] = [all.filter(isEvent).map(identified), all.filter(isTimer)];
    if (timers.some(({ afterEventMs }) => afterEventMs !== undefined)) {
      throw new TypeError("`Timer.afterEvent` is only for a handler's `emit`: use `Timer.after` or `Timer.at`");
    }
    const confirming = (options as { [CONFIRMING]?: Confirming })[CONFIRMING];
    const key = confirming?.key;
    const requestId = key?.requestId ?? (given.length === 0 ? (options.requestId ?? randomUUID()) : undefined);
    refuseUnknown("an option of append", options, [...APPEND_OPTIONS, ...(given.length === 0 ? ["requestId"] : [])]);
    const events = given.map((event) => message(event));
    const conditions = conditionFields(this.codec.upcasters.conditions(options));
    const request: pb.AppendRequest = { events, ...conditions, tracking, context, basis: confirming?.readVersion };
    if (key?.condition) request.conditions!.push(key.condition);
    const changes = timers.map(timerMessage);
    const append: Call<pb.AppendResponse> = async (stub, limits) => {
      if (timers.length === 0) return appendEvents(stub, request, limits);
      return stub.unary(EVENTS.AppendWithTimers, { append: request, timers: changes, requestId }, limits);
    };
    const attempts = new Attempts(this.servers, timeout);
    try {
      const payloads = [...events, ...changes.flatMap(({ event }) => event ?? [])];
      const { first = 0, next = 0, alreadyStored = false } = await send(append, attempts, payloads);
      return { first, next, alreadyStored };
    } catch (failed) {
      const isAnswered = failed instanceof EvenerError && !attempts.unknown;
      if (confirming) confirming.mayBeStored = !isAnswered && !isUnencodable(failed);
      if (failed instanceof EvenerError) {
        Object.assign(failed, { events: given }, timers.length && { timers, requestId });
      }
      throw failed;
    }
  }

  /** Reads existing events. */
  read<Data = any>(options: Options = {}): Reading<Data> {
    return this.reading("read", options, [...TAIL_OPTIONS, ...READ_ONLY]);
  }

  /** Reads existing events and then new ones. */
  tail<Data = any>(options: TailOptions = {}): Reading<Data> {
    return this.reading("tail", options, TAIL_OPTIONS);
  }

  /**
   * Calls a function with the events of a stream, or those that match, and appends the events and timers that it
   * returns. If others have appended such events meanwhile, it reads them and calls the function again.
   */
  decide<Data = any>(query: Query, decision: Decide<Data, NewEvent | Timer>, ...more: never[]): Promise<Appended> {
    refuseMore("decide", more);
    const list: Aggregate<StoredEvent<Data>[]> = { initial: () => [], evolve: (all, event) => (all.push(event), all) };
    return this.aggregate(list).decide(query, (events) => decision([...events]));
  }

  /** Returns the calls that load an aggregate, decide on it, and make it the state of a process manager. */
  aggregate<State>(aggregate: Aggregate<State>): Aggregates<State, NewEvent | Timer> & Managers<State> {
    const load = (request: pb.ReadRequest, signal?: AbortSignal) => pages(this.servers, "load", request, { signal });
    const findDecision = (request: pb.FindDecisionRequest) => this.call(EVENTS.FindDecision, request);
    const save = (request: pb.SaveSnapshotRequest, timeout: number) => {
      return this.call(EVENTS.SaveSnapshot, request, timeout, [request]);
    };
    return aggregateOn({ client: this, load, save, findDecision, codec: this.codec }, aggregate);
  }

  /** Saves what was derived from a stream up to its event at `position`, and returns that event's revision. */
  async saveSnapshot(stream: string, name: string, data: unknown, options: CallOptions & { position: number }) {
    refuseUnknown("an option of saveSnapshot", options, ["position", ...CALL_OPTIONS]);
    if (typeof options.position !== "number") throw new TypeError("a snapshot needs the `position` of its last event");
    const request = { stream, name, position: options.position, context: options.context, ...payload(data) };
    return (await this.call(EVENTS.SaveSnapshot, request, options.timeout, [request])).revision ?? 0;
  }

  /** Returns the position of the next event. */
  async head(options: CallOptions = {}): Promise<number> {
    refuseUnknown("an option of head", options, CALL_OPTIONS);
    return (await this.call(EVENTS.Head, { context: options.context }, options.timeout)).head ?? 0;
  }

  /** Returns the last position that appends have recorded for a source with `tracking`. */
  async tracked(source: string, options: CallOptions = {}): Promise<number | undefined> {
    refuseUnknown("an option of tracked", options, CALL_OPTIONS);
    const { context, timeout } = options;
    const { position } = await this.call(EVENTS.Tracked, { source, context }, timeout);
    // A client in another language may have recorded a position that a number cannot hold.
    checkPosition(`the tracked position of ${source}`, position ?? 0);
    return position;
  }

  /** Lists the streams with their revisions, in the order of the UTF-8 bytes of their names. */
  async *streams(options: ListOptions = {}): AsyncGenerator<ListedStream> {
    const pages = listed("streams", options, (request) => this.call(EVENTS.ListStreams, request, options.timeout));
    for await (const page of pages) {
      yield* page.streams.map(({ stream = "", revision = 0 }) => ({ stream, revision }));
    }
  }

  /** Lists the event types with their counts, in the order of their UTF-8 bytes. */
  async *types(options: ListOptions = {}): AsyncGenerator<ListedType> {
    const pages = listed("types", options, (request) => this.call(EVENTS.ListTypes, request, options.timeout));
    for await (const page of pages) {
      yield* page.types.map(({ type = "", count = 0 }) => ({ type, count }));
    }
  }

  /** Waits until a processor has handled an append. Fails with EV0312 and the cause if it has given up. */
  handled(processor: string, appended: Appended, options: HandledOptions = {}): Promise<void> {
    return handled(this.servers, processor, appended, options);
  }

  /** Waits until a processor has handled the events so far, with retries. Fails with EV0608 if a sequence is dead. */
  caughtUp(processor: string, options: CaughtUpOptions = {}): Promise<Processor> {
    return caughtUp(this.admin, processor, options);
  }

  /**
   * Handles the events of a processor, which it creates if it is missing, until the signal is aborted, Ctrl-C or SIGTERM.
   * The worker is connected to all servers.
   */
  async work<Data = any, Db extends Database = any>(
    processor: string,
    handler: Handlers<StoredEvent<Data>, NewEvent | Timer, Db>,
    options: WorkerOptions<Db, StoredEvent<Data>> = {},
  ): Promise<void> {
    refuseUnknown("an option of work", options, WORK_OPTIONS);
    const creation = new Creation(this.admin, processor, options.create, this.codec.upcasters);
    creation.onAccepted = Reflect.get(options, ON_ACCEPTED);
    await work(this.servers, creation, handler, options, this.codec, this.workers);
  }

  /**
   * Returns whether this client runs workers, and each is connected to a node that has accepted it. A worker that is
   * stopping is not healthy. The check makes no request.
   */
  isHealthy(): boolean {
    return this.workers.size > 0 && this.workers.values().every(({ serving }) => serving.size > 0);
  }

  /** Closes the connections. */
  close(): void {
    this.servers.close();
  }

  private reading<Data>(method: "read" | "tail", options: Options, known: string[]): Reading<Data> {
    refuseUnknown(`an option of ${method}`, options, known);
    for (const name of ["from", "to", "limit"] as const) {
      if (options[name] !== Infinity) checkPosition(`\`${name}\``, options[name] ?? 0);
    }
    const history = options.history ?? EMPTY_HISTORY;
    const request: pb.ReadRequest = {
      ...Object.fromEntries(Object.entries(options).map(([name, value]) => [name, timeText(value)])),
      ...(options.local && { consistency: "CONSISTENCY_LOCAL" }),
      criteria: this.codec.upcasters.criteria(options),
      history,
    };
    const read = () => pages(this.servers, method, request, options);
    const { codec } = this;
    return new Reading(read, method === "tail", history, codec.parse, codec.decoder(options), codec.hidden(options));
  }

  private call<Asked, Answer>(method: Method<Asked, Answer>, asked: Asked, timeout?: number, payloads?: pb.Event[]) {
    return send((stub, limits) => stub.unary(method, asked, limits), new Attempts(this.servers, timeout), payloads);
  }
}

/** A client whose events are those of a union. */
export interface TypedClient<Events extends EventType>
  extends Omit<Client, keyof TypedCalls<EventType>>, TypedCalls<Events> {}

function send<Answer>(call: Call<Answer>, attempts: Attempts, payloads: pb.Event[] = []): Promise<Answer> {
  const bytes = payloads.reduce((sum, { json, binary }) => sum + (json ?? binary ?? "").length, 0);
  return attempts.run(async (server) => {
    const stub = await server.reach(attempts.left());
    return call(stub, { timeout: attempts.left(ANSWER_TIMEOUT + bytes / BYTES_PER_MS_MIN) });
  });
}

async function appendEvents(stub: Stub, request: pb.AppendRequest, limits: Limits): Promise<pb.AppendResponse> {
  const answer = await stub.preferStream(EVENTS.AppendStream, EVENTS.Append, request, limits);
  // On a stream, a refusal is an answer.
  const { error, appended = answer as pb.AppendResponse } = answer as pb.AppendStreamResponse;
  if (error) throw ownError(error);
  return appended;
}

/** A call with one answer. */
type Call<Answer> = (stub: Stub, limits: Limits) => Promise<Answer>;
