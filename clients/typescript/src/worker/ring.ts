/**
 * Messages that the main thread leaves for the relay's thread in shared memory. To post a message wakes that thread,
 * which costs more than a short handler.
 */

/** The bytes for messages. It is a power of two, so that the counters may overflow. */
const SIZE = 1 << 16;
/** The places of the counters: the bytes that were written and read, and whether the reader will look again. */
const [WRITTEN, READ, IS_WATCHED] = [0, 1, 2];
/** The bytes before a message: whether it is still to be sent, and its length in two bytes. */
const HEADER = 3;

/** Takes a message back, and returns whether that was in time. */
export type Withdraw = () => boolean;

/** A queue with one writer and one reader. */
export class Ring {
  private readonly bytes: Uint8Array;
  private readonly counters: Uint32Array;

  constructor(readonly memory = new SharedArrayBuffer(SIZE + 12)) {
    [this.bytes, this.counters] = [new Uint8Array(memory, 0, SIZE), new Uint32Array(memory, SIZE)];
  }

  /** The end of the messages so far. */
  get end(): number {
    return Atomics.load(this.counters, WRITTEN);
  }

  /** Adds a message, unless there is no room. */
  push(message: Uint8Array): Withdraw | undefined {
    const { bytes, end } = this;
    const { length } = message;
    const unread = () => (end - Atomics.load(this.counters, READ)) | 0;
    if (unread() + HEADER + length > SIZE) return undefined;
    [bytes[end % SIZE], bytes[(end + 1) % SIZE], bytes[(end + 2) % SIZE]] = [1, length, length >> 8];
    for (let nth = 0; nth < length; nth++) bytes[(end + HEADER + nth) % SIZE] = message[nth]!;
    Atomics.store(this.counters, WRITTEN, end + HEADER + length);
    // Once the reader has passed the message, its place may hold another one.
    return () => unread() >= 0 && this.claim(end);
  }

  /** Removes the messages before an earlier `end`, and returns those that were not withdrawn. */
  take(end: number): Uint8Array[] {
    const messages = [];
    const at = (index: number) => this.bytes[index % SIZE]!;
    let next = Atomics.load(this.counters, READ);
    for (let length; ((end - next) | 0) > 0; next += HEADER + length) {
      length = at(next + 1) | (at(next + 2) << 8);
      if (!this.claim(next)) continue;
      const message = Buffer.allocUnsafe(length);
      for (let nth = 0; nth < length; nth++) message[nth] = at(next + HEADER + nth);
      messages.push(message);
    }
    Atomics.store(this.counters, READ, next);
    return messages;
  }

  /** Records whether the reader will look again without a further call, and returns whether that was so before. */
  setWatched(isWatched: boolean): boolean {
    return Atomics.exchange(this.counters, IS_WATCHED, Number(isWatched)) === 1;
  }

  /** Returns whether the caller is first to claim a message: the reader to send it, or the writer to withdraw it. */
  private claim(start: number): boolean {
    return Atomics.exchange(this.bytes, start % SIZE, 0) === 1;
  }
}
