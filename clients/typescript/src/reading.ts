/** The events of a read. */

import { stored, type StoredEvent } from "./event.js";
import type * as pb from "./messages.js";

/** The history of a reader that has seen nothing. */
export const EMPTY_HISTORY = "0";

/**
 * The events of a read, in order. At its end `marker` is set: the condition of an append that is based on the read. Each
 * iteration begins a new read.
 */
export class Reading<Data = any> implements AsyncIterable<StoredEvent<Data>> {
  marker?: number;

  constructor(
    private readonly pages: () => AsyncGenerator<pb.ReadResponse | pb.TailResponse>,
    private readonly isTail: boolean,
    /** Identifies the events that the positions refer to. To resume, pass it together with `from`. */
    public history: string = EMPTY_HISTORY,
  ) {}

  async *[Symbol.asyncIterator](): AsyncGenerator<StoredEvent<Data>> {
    for await (const page of this.pages()) {
      this.history = page.history ?? this.history;
      yield* page.events.map(stored);
      if (page.marker !== undefined || this.isTail) this.marker = page.marker ?? 0;
    }
  }

  /** Returns all events. */
  async all(): Promise<StoredEvent<Data>[]> {
    const events = [];
    for await (const event of this) events.push(event);
    return events;
  }
}
