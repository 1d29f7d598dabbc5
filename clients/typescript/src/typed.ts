/** The types of a client for a union of events. Nothing here exists at run time. */

import type { Aggregates, Managers } from "./aggregate.js";
import type { Appended, AppendOptions } from "./append.js";
import type { Database } from "./checkpoint/database.js";
import type { Decided } from "./decide.js";
import type { NewEvent, StoredEvent } from "./event.js";
import type { Aggregate, Query } from "./fold.js";
import type { Options, TailOptions } from "./read-options.js";
import type { Reading } from "./reading.js";
import type { Timer } from "./timer.js";
import type { Handlers, WorkerOptions, Wrapper } from "./work.js";

/** A member of a union of events, such as `{ type: "paid"; data: { cents: number } }`. */
export interface EventType {
  type: string;
  data?: unknown;
}

/** One of these events, to append. */
export type NewOf<Events extends EventType> = Events extends unknown ? Omit<NewEvent, "type" | "data"> & Events : never;

/** One of these events, as it is stored. A check of `type` narrows `data`. */
export type StoredOf<Events extends EventType> = Events extends unknown
  ? Omit<StoredEvent, "type" | "data" | "erased"> & Events & { erased?: false }
  : never;

/** The stub of one of these events, which was erased. */
export type StubOf<Events extends EventType> = Omit<StoredEvent, "type" | "data" | "erased"> & {
  type: Events["type"];
  data?: undefined;
  erased: true;
};

/** An upcaster from one of the `Earlier` events to a current one, or to another earlier one. */
export type UpcasterOf<Earlier extends EventType, Events extends EventType> = {
  [From in Earlier["type"]]: {
    [To in (Earlier | Events)["type"]]: Step<From, To, DataOf<Earlier | Events, From>, Next<Earlier, Events, From, To>>;
  }[(Earlier | Events)["type"]];
}[Earlier["type"]];

type DataOf<Events, Type> = Events extends { type: Type }
  ? "data" extends keyof Events
    ? Events["data"]
    : undefined
  : never;

/** The data after a step. A step that keeps a current type must return its current form. */
type Next<Earlier, Events extends EventType, From, To> = DataOf<
  To extends From & Events["type"] ? Events : Earlier | Events,
  To
>;

type Step<From, To, Old, New> = (To extends From ? { from: From; to?: To } : { from: From; to: To }) &
  ([Old] extends [New] ? Partial<Conversion<Old, New>> : Conversion<Old, New>);

type Conversion<Old, New> = { data: (data: Old, event: StoredEvent<Old>) => New };

/** One of these events, to append now or with a timer. */
type Change<Events extends EventType> = NewOf<Events> | Timer<NewOf<Events>>;

type Erased = NonNullable<Options["erased"]>;
/** The events of these types. No type selects all, which is also what a `manager` within `work` must infer. */
type Only<Events extends EventType, Type> = [Type] extends [never] ? Events : Extract<Events, { type: Type }>;

/** What a read returns that selects these types, and treats erased events in this way. */
type Selected<Events extends EventType, Type, Mode> =
  | StoredOf<Only<Events, Type>>
  | ("stubs" extends Mode ? StubOf<Only<Events, Type>> : never);

/** Options whose `types` and `erased` determine what is read. */
type Selecting<Base, Events extends EventType, Type, Mode> = Omit<Base, "types" | "criteria" | "erased"> & {
  types?: Type[];
  criteria?: { types?: Events["type"][]; tags?: string[] }[];
  erased?: Mode;
};

type Declaration = Exclude<WorkerOptions["create"], boolean | undefined>;

/** The calls of a client that depend on the types of its events. */
export interface TypedCalls<Events extends EventType> {
  append(events: Change<Events> | Change<Events>[], options?: AppendOptions): Promise<Appended>;

  read<Type extends Events["type"] = Events["type"], Mode extends Erased = "fail">(
    options?: Selecting<Options, Events, Type, Mode>,
  ): Reading<unknown, Selected<Events, Type, Mode>>;

  tail<Type extends Events["type"] = Events["type"], Mode extends Erased = "skip">(
    options?: Selecting<TailOptions, Events, Type, Mode>,
  ): Reading<unknown, Selected<Events, Type, Mode>>;

  decide<Type extends Events["type"] = Events["type"], Mode extends Erased = "fail">(
    query: Selecting<Query, Events, Type, Mode>,
    decision: (events: Selected<Events, Type, Mode>[]) => Decided<Change<Events>>,
  ): Promise<Appended>;

  /** Its calls take `erased: "stubs"` only if the parameter of `evolve` includes `StubOf<Events>`. */
  aggregate<State, Stored extends StoredOf<Events> | StubOf<Events> = StoredOf<Events>>(
    aggregate: Aggregate<State, Stored | StoredOf<Events>>,
  ): Aggregates<
    State,
    Change<Events>,
    Selecting<Query, Events, Events["type"], StubOf<Events> extends Stored ? Erased : "fail" | "skip">
  > &
    Managers<State, NewOf<Events>, StoredOf<Events>>;

  /** The handler gets the types that `create` declares, or else all. */
  work<Type extends Events["type"] = Events["type"], Db extends Database = never, Stubs extends boolean = false>(
    processor: string,
    handler: Handlers<Selected<Events, Type, true extends Stubs ? "stubs" : "skip">, Change<Events>, Db>,
    options?: Omit<WorkerOptions<Db, StoredOf<Only<Events, Type>>>, "create" | "wrap"> & {
      wrap?: Wrapper<Selected<Events, Type, true extends Stubs ? "stubs" : "skip">, Db>;
      create?: boolean | (Omit<Declaration, "types" | "stubs"> & { types?: Type[]; stubs?: Stubs });
    },
  ): Promise<void>;
}
