/** Upcasters, which convert stored events to their current form as they are read. The log never changes. */

import type { Conditions } from "./append.js";
import { type Criteria, items, namedTypes, type Selection } from "./criteria.js";
import type { NewEvent, StoredEvent, Untyped } from "./event.js";
import { refuseUnknown } from "./options.js";
import { causeOf, shown } from "./worker/cause.js";

/** A step from an earlier form of an event to the next one. `UpcasterOf` has the types of a program's events. */
export interface Upcaster {
  from: string;
  /** The next type. Without it the type stays, so `data` also gets events that have the new form already. */
  to?: string;
  /** Returns the next data; by default it stays. It is not called for the stub of an erased event. */
  data?: (data: Untyped, event: StoredEvent) => unknown;
}

/** An upcaster has failed at an event. */
export class UpcastError extends Error {
  override name = "UpcastError";
}

export class Upcasters {
  /** All steps from each type to its newest form. */
  private readonly chains = new Map<string, Upcaster[]>();

  constructor(upcasters: readonly Upcaster[] = []) {
    if (!Array.isArray(upcasters)) throw new TypeError("`upcasters` must be an array of `{ from, to, data }`");
    upcasters.forEach(check);
    for (const { from } of upcasters) this.chains.set(from, chainOf(from, upcasters, []));
  }

  get isEmpty(): boolean {
    return this.chains.size === 0;
  }

  /** Returns the conversion of selected events. If the selection names types, it ends at the newest of them. */
  converter(selection: Selection = {}): (event: StoredEvent) => StoredEvent {
    if (this.chains.size === 0) return (event) => event;
    const named = namedTypes(selection);
    return (event) => {
      const chain = this.chains.get(event.type) ?? [];
      const length = [event.type, ...chain.map(targetOf)].findLastIndex((type) => named.includes(type));
      return (length < 0 ? chain : chain.slice(0, length)).reduce(apply, event);
    };
  }

  /** Returns a selection that also has the earlier names of its types. */
  widened<Given extends Selection>(selection: Given): Given {
    if (this.chains.size === 0) return selection;
    const { types, criteria } = selection;
    return {
      ...selection,
      ...(Array.isArray(types) && { types: this.storedNames(types) }),
      ...(Array.isArray(criteria) && { criteria: criteria.map((item) => this.widened(item)) }),
    };
  }

  /** Returns the criteria that match the stored events of a selection. */
  criteria(selection: Selection): Criteria[] {
    return items(selection).map((item) => this.widened(item));
  }

  /** Returns conditions that an event also violates under an earlier name. */
  conditions({ unless, marker, expect }: Conditions): Conditions {
    return { unless: unless && [unless].flat().map((item) => this.widened(item)), marker, expect };
  }

  /** Returns an event that tells the node the other names of its type, for the conditions of pending timers. */
  withFormerTypes(event: NewEvent): NewEvent {
    if (this.chains.size === 0) return event;
    const formertypes = this.storedNames([event.type]).slice(1);
    return formertypes.length === 0 ? event : { ...event, extensions: { ...event.extensions, formertypes } };
  }

  private storedNames(types: string[]): string[] {
    const earlier = [...this.chains].filter(([, chain]) => chain.some((step) => types.includes(targetOf(step))));
    return [...new Set([...types, ...earlier.map(([type]) => type)])];
  }
}

function targetOf({ from, to = from }: Upcaster): string {
  return to;
}

function check(upcaster: Upcaster): void {
  refuseUnknown("a field of an upcaster", upcaster ?? {}, ["from", "to", "data"]);
  const { from, to = from, data } = upcaster ?? {};
  const hasEffect = data === undefined ? to !== from : typeof data === "function";
  if (hasEffect && [from, to].every((type) => typeof type === "string" && type !== "")) return;
  const needs = "a type in `from`, and another type in `to` or a function in `data`";
  throw new TypeError(`the upcaster ${shown(upcaster)} needs ${needs}`);
}

/** Returns the steps that keep a type, in their order, and then those that lead away from it. */
function chainOf(type: string, all: readonly Upcaster[], earlier: string[]): Upcaster[] {
  const path = [...earlier, type];
  if (earlier.includes(type)) throw new TypeError(`the upcasters form a cycle, ${path.join(" -> ")}: remove one`);
  const own = all.filter(({ from }) => from === type);
  const [next, rival] = own.filter((step) => targetOf(step) !== type);
  if (!next) return own;
  if (rival) throw new TypeError(`${type} is upcast to both ${next.to} and ${rival.to}: keep one, or chain them`);
  return [...own.filter((step) => step !== next), next, ...chainOf(targetOf(next), all, path)];
}

function apply(event: StoredEvent, step: Upcaster): StoredEvent {
  const next = { ...event, type: targetOf(step) };
  if (!step.data || event.erased) return next;
  try {
    next.data = step.data(event.data, event);
    if (next.data === undefined && event.data !== undefined) throw new TypeError("it must return the data, or null");
    if (next.data instanceof Promise) {
      next.data.catch(() => {});
      throw new TypeError("it must not be async");
    }
  } catch (cause) {
    const why = `the upcaster from ${step.from} failed at position ${event.position}: ${causeOf(cause)}`;
    throw new UpcastError(why, { cause });
  }
  if (event.data instanceof Uint8Array !== next.data instanceof Uint8Array) delete next.dataContentType;
  return next;
}
