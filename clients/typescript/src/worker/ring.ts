/**
 * Messages that the main thread leaves for the relay's thread in shared memory. To post a message wakes that thread,
 * which costs more than a short handler.
 */

/** The bytes for messages. It is a power of two, so that the counters may overflow. */
const SIZE = 1 << 16;
/** The places of the counters: the bytes that were written and read, and whether the reader will look again. */
const [WRITTEN, READ, IS_WATCHED] = [0, 1, 2];

/** A queue with one writer and one reader. Each message follows its length, which has two bytes. */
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

  /** Adds a message, and returns whether there was room. */
  push(message: Uint8Array): boolean {
    const { bytes, end } = this;
    const { length } = message;
    if (((end - Atomics.load(this.counters, READ)) >>> 0) + 2 + length > SIZE) return false;
    [bytes[end % SIZE], bytes[(end + 1) % SIZE]] = [length, length >> 8];
    for (let nth = 0; nth < length; nth++) bytes[(end + 2 + nth) % SIZE] = message[nth]!;
    Atomics.store(this.counters, WRITTEN, end + 2 + length);
    return true;
  }

  /** Removes the messages before an earlier `end`. */
  take(end: number): Uint8Array[] {
    const messages = [];
    const at = (index: number) => this.bytes[index % SIZE]!;
    let next = Atomics.load(this.counters, READ);
    while (((end - next) | 0) > 0) {
      const message = Buffer.allocUnsafe(at(next) | (at(next + 1) << 8));
      for (let nth = 0; nth < message.length; nth++) message[nth] = at(next + 2 + nth);
      messages.push(message);
      next += 2 + message.length;
    }
    Atomics.store(this.counters, READ, next);
    return messages;
  }

  /** Records whether the reader will look again without a further call, and returns whether that was so before. */
  setWatched(isWatched: boolean): boolean {
    return Atomics.exchange(this.counters, IS_WATCHED, Number(isWatched)) === 1;
  }
}
