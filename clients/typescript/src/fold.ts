/** Reading the events of an aggregate into its state, and saving its snapshots. */

import { isDeepStrictEqual } from "node:util";

import type { Appended, AppendOptions } from "./append.js";
import type { Codec } from "./codec.js";
import { type Criteria, items, type Selection } from "./criteria.js";
import { EvenerError } from "./error.js";
import { type NewEvent, PROCESS_ENDED, type StoredEvent, type Untyped } from "./event.js";
import { NotJson, stringify } from "./json.js";
import type * as pb from "./messages.js";
import { warnOnce } from "./options.js";
import { EMPTY_HISTORY, snapshotOf } from "./reading.js";
import { Past, Shape } from "./shape.js";
import type { Timer } from "./timer.js";
import { ran } from "./unrun.js";

/** The default number of events between snapshots: less than one page of a read. */
const SNAPSHOT_EVENTS = 100;
/** How long a call waits for its snapshot to be saved, in milliseconds. The next call tries again. */
const SNAPSHOT_TIMEOUT = 2000;

/** How a state is derived from events. */
export interface Aggregate<State, Stored = StoredEvent> {
  /** Returns the state before the first event. */
  initial: () => State;
  /** Returns the state after an event. It may change and return the state that it gets. */
  evolve: (state: State, event: Stored) => State;
  /** Lets a long stream be read from its newest snapshot. Aggregates by tags have none. */
  snapshots?: Snapshots<State>;
}

export interface Snapshots<State> {
  /** Includes a version, such as `account.v1`. Change it when a function that `evolve` calls changes the state. */
  name: string;
  /** The types that `evolve` handles without naming them, such as the keys of a table. They do not filter events. */
  types?: readonly string[];
  /** A snapshot is saved once this many events were read after the last one: by default 100. */
  every?: number;
  /** Convert a state that is not plain JSON, such as one with a `Set`. If `decode` throws, all events are read. */
  encode?: (state: State) => unknown;
  decode?: (data: Untyped) => State;
}

/** The state of an aggregate, and what an append needs to be conditional on it. */
export interface Loaded<State> {
  state: State;
  /** For `expect`: the revision of the stream's last event; null if it has none, or if the query has no stream. */
  revision: number | null;
  /** For `unless`. */
  marker: number;
  /** How many events were read: those after the snapshot, if there is one. */
  events: number;
}

/** What a decision is based on: a stream, or the events that match. */
export interface Query extends Selection {
  stream?: string;
  context?: string;
  /** What to do at an erased event: by default the call fails with an `ErasedError`. */
  erased?: "fail" | "skip" | "stubs";
  /** How often the decision is made if others append first: by default 32. */
  attempts?: number;
  /** Saves a round trip to the quorum. The function may first get a stale state, so it must have no side effects. */
  pure?: boolean;
  /** Identifies the request within the context: a repetition returns the first result without deciding again. */
  idempotencyKey?: string | null;
  /** Any text that stands for the request's content. The same key with another one fails with EV0211. */
  fingerprint?: string | null;
}

/** A query that may be limited to the positions from `from` (inclusive) to `to` (exclusive). */
export type QueryInRange = Query & {
  from?: number;
  to?: number;
  /** Returns the whole answer to the first read, if a node has sent it already. */
  given?: () => pb.ReadResponse | undefined;
};

/** A client and its settings. */
export interface Owner {
  client: {
    append(changes: (NewEvent | Timer)[], options: AppendOptions): Promise<Appended>;
  };
  load: (request: pb.ReadRequest, signal?: AbortSignal) => AsyncIterable<pb.ReadResponse>;
  save: (request: pb.SaveSnapshotRequest, timeout: number) => Promise<unknown>;
  findDecision: (request: pb.FindDecisionRequest) => Promise<pb.FindDecisionResponse>;
  codec: Codec;
}

/** The snapshot with which the books were closed. */
interface Books<State> {
  state: State;
  position: number;
}

/** An aggregate, as far as its events are read. */
export class Fold<State> {
  readonly criteria: Criteria[];
  /** The tags of the criteria that no event has had so far. */
  readonly unseenTags: Set<string>;
  loaded: Loaded<State>;
  /** Whether the next read may be answered without a majority. */
  allowsStale = false;
  /** Set while the state may be stale: the read version with which an append or the next read confirms it. */
  unconfirmed?: string;
  /** Whether the last `update` may have changed the state. */
  hasChanged = false;
  /** Whether `evolve` has failed at an event, as opposed to the read. */
  hasEvolveFailed = false;
  private readonly snapshots?: Snapshots<State>;
  private history = EMPTY_HISTORY;
  /** The position of the last event, unless it is erased: a snapshot at an erased event is refused. */
  private last?: number;
  private unsaved = 0;

  constructor(
    readonly owner: Owner,
    private readonly aggregate: Aggregate<State>,
    readonly query: QueryInRange,
    private readonly signal?: AbortSignal,
  ) {
    this.criteria = items(query);
    if ((query.stream === undefined) === (this.criteria.length === 0)) {
      throw new TypeError("a decision needs either `stream`, or `types`, `tags` or `criteria`");
    }
    this.unseenTags = new Set(this.criteria.flatMap(({ tags = [] }) => tags));
    this.snapshots = query.stream === undefined ? undefined : aggregate.snapshots;
    this.loaded = this.empty();
  }

  /** Reads the events that were appended since the last call, and confirms the earlier ones. */
  async update(): Promise<Loaded<State>> {
    this.hasChanged = false;
    try {
      await this.readNew();
    } catch (error) {
      const mayBeStale = this.allowsStale || this.unconfirmed !== undefined;
      if (!mayBeStale || (error instanceof EvenerError && error.isTemporary)) throw error;
      [this.loaded, this.history, this.last, this.unsaved] = [this.empty(), EMPTY_HISTORY, undefined, 0];
      [this.allowsStale, this.unconfirmed, this.hasChanged] = [false, undefined, true];
      await this.readNew();
    }
    this.loaded.revision ??= await this.revisionBeforeRange();
    return { ...this.loaded };
  }

  /** Applies the next event. */
  apply(event: StoredEvent): void {
    const { loaded, query } = this;
    if (query.stream !== undefined) loaded.revision = event.revision ?? null;
    this.last = event.erased ? undefined : event.position;
    for (const tag of event.tags ?? []) this.unseenTags.delete(tag);
    const isEnd = event.type === PROCESS_ENDED && query.stream !== undefined;
    if (event.erased && query.erased === "skip" && !isEnd) return;
    loaded.state = isEnd ? this.aggregate.initial() : this.evolved(event);
    loaded.events++;
    this.unsaved++;
  }

  /** Saves a snapshot if one is due. It takes the state before it returns, and never fails. */
  async saveSnapshot(): Promise<void> {
    await this.takeSnapshot()?.();
  }

  /** Returns the function that saves the current state, if a snapshot is due. Neither fails. */
  takeSnapshot(): (() => Promise<unknown>) | undefined {
    const { snapshots, last: position, query, owner } = this;
    if (!snapshots || position === undefined || this.unsaved < Math.max(snapshots.every ?? SNAPSHOT_EVENTS, 1)) return;
    const { name, encode = (state) => state, decode = (data) => data } = snapshots;
    const warn = (error: unknown) => console.warn(`failed to save the snapshot ${name} of ${query.stream}: ${error}`);
    const hint = "give them `encode` and `decode`";
    const changed = () => void warnOnce(`the snapshots ${name} are not saved: JSON would change the state; ${hint}`);
    try {
      const text = stringify(encode(this.loaded.state));
      if (!isEqual(decode(owner.codec.parse(text)), this.loaded.state)) return changed();
      const { stream, context } = query;
      const request = { stream, context, name, position, json: Buffer.from(text), shape: shapeOf(this.aggregate).text };
      return () => {
        this.unsaved = 0;
        return owner.save(request, SNAPSHOT_TIMEOUT).catch(warn);
      };
    } catch (error) {
      if (error instanceof NotJson) return changed();
      this.unsaved = 0;
      warn(`it cannot be encoded and decoded (${kindOf(error)})`);
    }
  }

  private empty(): Loaded<State> {
    return { state: this.aggregate.initial(), revision: null, marker: 0, events: 0 };
  }

  private async readNew(): Promise<void> {
    if (this.loaded.marker > 0) return void (await this.read());
    for (let end = await this.read(new Past(0), this.query.given?.()); end !== undefined; ) {
      const past = new Past(end);
      for await (const { events } of this.readPast(end)) {
        for (const { position, event } of events) past.see(position ?? 0, event?.type ?? "", Boolean(event?.erased));
      }
      const isNeeded = past.closedAt !== undefined || (past.lastErased !== undefined && !this.acceptsErased());
      // The snapshot is read again, because an erasure in the meantime may have taken it.
      end = await this.read(isNeeded ? past : undefined);
    }
  }

  private acceptsErased(): boolean {
    return (this.query.erased ?? "fail") !== "fail";
  }

  private readPast(to: number, snapshot?: string): AsyncIterable<pb.ReadResponse> {
    const { query: { stream, context, from = 0 }, owner, signal } = this;
    return owner.load({ stream, context, from, to, snapshot, erased: "stubs", history: EMPTY_HISTORY }, signal);
  }

  /**
   * Reads from the marker on; with `past`, from the newest snapshot. If that cannot be used without examining its
   * events, returns the position that follows them.
   */
  private async read(past?: Past, given?: pb.ReadResponse): Promise<number | undefined> {
    const snapshot = past && this.snapshots?.name;
    const { query, loaded, history, signal, owner: { codec, load } } = this;
    const { stream, context } = query;
    // The revision of a stream counts erased events, too.
    const erased = query.erased === "skip" ? "stubs" : query.erased;
    const [criteria, decode] = [codec.upcasters.criteria(query), codec.decoder({ criteria: this.criteria })];
    const from = Math.max(loaded.marker, query.from ?? 0);
    const request: pb.ReadRequest = { stream, criteria, context, erased, snapshot, history, from, to: query.to };
    [request.forDecision, request.basis] = [this.allowsStale, this.unconfirmed];
    let first: pb.ReadResponse | undefined;
    for await (const page of given ? [given] : load(request, signal)) {
      first ??= page;
      this.allowsStale = first.basis !== undefined;
      if (past && page.snapshot && !(await this.restore(page, past))) return (page.snapshot!.position ?? 0) + 1;
      for (const message of page.events) this.apply(decode(message));
      this.hasChanged ||= page.events.length > 0 || Boolean(page.snapshot);
      [loaded.marker, this.history] = [page.marker ?? loaded.marker, page.history ?? this.history];
    }
    [this.allowsStale, this.unconfirmed] = [false, first?.basis];
    return undefined;
  }

  /** The revisions of a stream continue after the end of a process. */
  private async revisionBeforeRange(): Promise<number | null> {
    const { query: { stream, context, from: to }, owner, signal } = this;
    if (!to) return null;
    const request = { stream, context, to, backwards: true, limit: 1, erased: "stubs", history: EMPTY_HISTORY };
    for await (const { events: [last] } of owner.load(request, signal)) if (last) return last.revision ?? null;
    return null;
  }

  /** Takes the state as of a page's snapshot. Returns false if its events have to be examined. */
  private async restore(page: pb.ReadResponse, past: Past): Promise<boolean> {
    const { name, position, revision } = snapshotOf(page, this.owner.codec.parse)!;
    // A snapshot from before the range is that of a process that has ended.
    if (position < (this.query.from ?? 0)) return true;
    const [saved, isExamined] = [page.snapshot?.shape, position + 1 === past.end];
    const isCurrent = saved === shapeOf(this.aggregate).text;
    if (!isCurrent && !isExamined) return false;
    let found = this.stateOf(page, past.types);
    if (isExamined && !(isCurrent && "state" in found)) {
      const books = await this.closedBooks(past);
      // A snapshot without a shape may complete the books, and any snapshot may include a later erased event.
      if (books && saved && (books.position === past.lastErased || this.acceptsErased())) {
        found = { state: await this.derived(past, books) };
      } else if ("state" in found && (books || past.needsConfirming(saved))) {
        if (!(await this.confirms(past, books, found.state))) {
          found = { lack: "the remaining events give another state" };
        }
      }
      // The next snapshot spares later loads the examination.
      this.unsaved = Infinity;
    }
    if ("state" in found) Object.assign(this.loaded, { state: found.state, revision });
    if ("state" in found || !isExamined) return "state" in found;
    const message = `the snapshot ${name} of ${this.query.stream} stands for erased events, but ${found.lack}`;
    const hint =
      "save the complete state under that name at the last event, and close the books there; " +
      'or add a missing field in `decode`; or rename it, and load with `erased: "skip"`';
    throw new EvenerError({ code: "EV0113", class: "CLASS_REFUSED", message, hint });
  }

  /** Returns the state of a page's snapshot, or what it lacks. `stored` has the types of its events. */
  private stateOf(page: pb.ReadResponse, stored: ReadonlySet<string>): { state: State } | { lack: string } {
    const { name, decode = (data) => data } = this.snapshots!;
    const [shape, saved] = [shapeOf(this.aggregate), page.snapshot?.shape];
    try {
      const state = decode(snapshotOf(page, this.owner.codec.parse)!.data);
      const lack = saved === shape.text ? undefined : shape.lack(state, saved, stored);
      return lack ? { lack } : { state };
    } catch (error) {
      console.warn(`the snapshot ${name} of ${this.query.stream} cannot be decoded: ${kindOf(error)}`);
      return { lack: "it cannot be decoded" };
    }
  }

  /** Returns the state with which the books were closed, if later events follow and that snapshot lacks nothing. */
  private async closedBooks(past: Past): Promise<Books<State> | undefined> {
    if (past.closedAt === undefined || !past.hasReadable) return undefined;
    for await (const page of this.readPast(past.closedAt + 1, this.snapshots?.name)) {
      const position = page.snapshot?.position ?? 0;
      const found = page.snapshot && position >= (this.query.from ?? 0) && this.stateOf(page, past.closedTypes);
      if (found && "state" in found) return { ...found, position };
    }
    return undefined;
  }

  /** Returns whether `derived` gives this state. */
  private async confirms(past: Past, books: Books<State> | undefined, state: State): Promise<boolean> {
    try {
      return isEqual(await this.derived(past, books), state);
    } catch (error) {
      // `evolve` may depend on an erased event.
      if (!this.hasEvolveFailed) throw error;
      this.hasEvolveFailed = false;
      return false;
    }
  }

  /** Applies the events to the closed books or the initial state. Only stubs after closed books can count. */
  private async derived(past: Past, books?: Books<State>): Promise<State> {
    const decode = this.owner.codec.decoder({ criteria: this.criteria });
    const stubsFrom = books && this.acceptsErased() ? books.position + 1 : past.end;
    this.loaded.state = books ? books.state : this.aggregate.initial();
    for await (const { events } of this.readPast(past.end)) {
      for (const message of events) {
        if (message.event?.erased && (message.position ?? 0) < stubsFrom) this.last = undefined;
        else this.apply(decode(message));
      }
    }
    return this.loaded.state;
  }

  private evolved(event: StoredEvent): State {
    const { loaded, aggregate } = this;
    try {
      const state = ran("`evolve`", aggregate.evolve(loaded.state, event));
      if (state instanceof Promise) {
        state.catch(() => {});
        throw new TypeError("`evolve` returned a promise instead of the state: write it without `async`");
      }
      if (state !== undefined || aggregate.initial() === undefined) return state;
      throw new TypeError(`\`evolve\` returned nothing for the event ${event.type} at position ${event.position}`);
    } catch (error) {
      this.hasEvolveFailed = true;
      throw error;
    }
  }
}

const shapes = new WeakMap<object, Shape>();

function shapeOf<State>(aggregate: Aggregate<State>): Shape {
  const { initial, evolve, snapshots } = aggregate;
  if (!shapes.has(aggregate)) {
    shapes.set(aggregate, new Shape(initial, evolve, [initial, snapshots?.encode], snapshots?.types));
  }
  return shapes.get(aggregate)!;
}

/** Returns the class of an error for the log. Its message may quote the state. */
function kindOf(error: unknown): string {
  return error instanceof Error ? error.name : typeof error;
}

/** Compares two states, in which a property that is undefined counts as absent. */
function isEqual(left: Untyped, right: Untyped): boolean {
  const isPlain = (value: unknown) => Array.isArray(value) || value?.constructor === Object;
  if (!isPlain(left) || !isPlain(right)) return left === right || isDeepStrictEqual(left, right);
  const keys = Object.keys({ ...left, ...right });
  return Array.isArray(left) === Array.isArray(right) && keys.every((key) => isEqual(left[key], right[key]));
}
