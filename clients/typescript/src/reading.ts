/** The events of a read. */

import type { Decode } from "./codec.js";
import { dataOf, type StoredEvent } from "./event.js";
import type { Parse } from "./json.js";
import type * as pb from "./messages.js";

/** The history of a reader that has seen nothing. */
export const EMPTY_HISTORY = "0";

/** What was derived from a stream, up to its event with this position and revision. */
export interface Snapshot<Data = any> {
  name: string;
  data: Data;
  position: number;
  revision: number;
}

/** Returns the snapshot that the events of a page follow. */
export function snapshotOf({ snapshot }: pb.ReadResponse, parse: Parse): Snapshot | undefined {
  if (!snapshot) return undefined;
  const { name = "", position = 0, revision = 0, json, binary } = snapshot;
  return { name, position, revision, data: json ? dataOf(json.toString(), parse) : binary };
}

/**
 * The events of a read, in order. At its end `marker` is set: the condition of an append that is based on the read. Each
 * iteration begins a new read.
 */
export class Reading<Data = any, Item = StoredEvent<Data>> implements AsyncIterable<Item> {
  marker?: number;
  /** The snapshot that the events follow. It is set before the first event is returned. */
  snapshot?: Snapshot;

  constructor(
    private readonly pages: () => AsyncGenerator<pb.ReadResponse>,
    private readonly isTail: boolean,
    /** Identifies the events that the positions refer to. To resume, pass it together with `from`. */
    public history: string,
    private readonly parse: Parse,
    private readonly decode: Decode,
    /** The types of the events that are left out. */
    private readonly hidden: readonly string[],
  ) {}

  async *[Symbol.asyncIterator](): AsyncGenerator<Item> {
    this.snapshot = undefined;
    for await (const page of this.pages()) {
      this.history = page.history ?? this.history;
      this.snapshot = snapshotOf(page, this.parse) ?? this.snapshot;
      for (const message of page.events) {
        if (!this.hidden.includes(message.event?.type ?? "")) yield this.decode(message) as Item;
      }
      if (page.marker !== undefined || this.isTail) this.marker = page.marker ?? 0;
    }
  }

  /** Returns all events. */
  all(): Promise<Item[]> {
    return Array.fromAsync(this);
  }
}
