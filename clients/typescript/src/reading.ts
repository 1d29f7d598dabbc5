/** The events of a read. */

import { stored, type StoredEvent } from "./event.js";
import type * as pb from "./messages.js";

/**
 * The events of a read, in order. At its end `marker` is set: the condition of an append that is based on the read. Each
 * iteration begins a new read.
 */
export class Reading<Data = any> implements AsyncIterable<StoredEvent<Data>> {
  marker?: number;

  constructor(
    private readonly pages: () => AsyncGenerator<pb.ReadResponse | pb.TailResponse>,
    private readonly isTail: boolean,
  ) {}

  async *[Symbol.asyncIterator](): AsyncGenerator<StoredEvent<Data>> {
    for await (const page of this.pages()) {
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
