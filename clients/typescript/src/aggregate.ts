/** Aggregates: values that are derived from events, and on which decisions are based. */

import type { Appended } from "./append.js";
import { decide, type Decided } from "./decide.js";
import type { NewEvent, StoredEvent } from "./event.js";
import { type Aggregate, Fold, type Loaded, type Owner, type Query, type QueryInRange } from "./fold.js";
import { handlerOf, type Manager } from "./manager.js";
import { refuseMore, refuseUnknown } from "./options.js";
import { refuseTable } from "./table.js";
import type { Timer } from "./timer.js";
import { refuseGenerator } from "./unrun.js";
import type { EventHandler } from "./work.js";

const QUERY_OPTIONS = ["stream", "types", "tags", "criteria", "context", "erased"];
const DECIDE_OPTIONS = [...QUERY_OPTIONS, "attempts", "idempotencyKey", "fingerprint", "pure"];

/** The calls for an aggregate. */
export interface Aggregates<State, New = NewEvent, On = Query> {
  load(query: Omit<On, "attempts" | "idempotencyKey" | "fingerprint" | "pure">): Promise<Loaded<State>>;
  /** As `Client.decide`, with the state instead of the events. The function must not change the state. */
  decide(query: On, decision: (state: State) => Decided<New>): Promise<Appended>;
}

/** The call that makes an aggregate the state of a process manager. */
export interface Managers<State, Recorded = NewEvent, Known = StoredEvent> {
  /**
   * Returns a handler that has this state for each sequence, and is not called for replayed events. Within a typed
   * client's `work`, it has the event types of that call; elsewhere, those of the aggregate's client.
   */
  manager<Stored = Known, New = Recorded | Timer<Recorded>>(
    manager: Manager<State, Recorded, Stored, New>,
  ): EventHandler<Stored, New, never>;
}

export function aggregateOn<State>(
  owner: Owner,
  aggregate: Aggregate<State>,
): Aggregates<State, NewEvent | Timer> & Managers<State> {
  const { initial, evolve, snapshots } = aggregate;
  if (typeof initial !== "function" || typeof evolve !== "function") {
    throw new TypeError("an aggregate needs the functions `initial` and `evolve`");
  }
  refuseGenerator("`evolve`", evolve);
  refuseUnknown("a field of an aggregate", aggregate, ["initial", "evolve", "snapshots"]);
  if (snapshots && typeof snapshots.name !== "string") throw new TypeError("`snapshots` needs a `name`");
  refuseUnknown("a field of `snapshots`", snapshots ?? {}, ["name", "types", "every", "encode", "decode"]);
  if (snapshots && !snapshots.types) refuseTable(evolve);
  if (!Array.isArray(snapshots?.types ?? [])) throw new TypeError("`types` of `snapshots` must be an array");
  return {
    async load(query, ...more: unknown[]) {
      refuseMore("load", more);
      refuseUnknown("an option of load", query, QUERY_OPTIONS);
      const fold = new Fold(owner, aggregate, query);
      const loaded = await fold.update();
      await fold.saveSnapshot();
      return loaded;
    },
    async decide(query, decision, ...more: unknown[]) {
      refuseMore("decide", more);
      refuseUnknown("an option of decide", query, DECIDE_OPTIONS);
      return decide(new Fold(owner, aggregate, query), decision);
    },
    manager(manager, ...more: unknown[]) {
      refuseMore("manager", more);
      const foldOf = (query: QueryInRange, signal: AbortSignal) => new Fold(owner, aggregate, query, signal);
      // The types of the events are checked at compile time only.
      return handlerOf(manager as never, foldOf, aggregate.snapshots?.name) as never;
    },
  };
}
