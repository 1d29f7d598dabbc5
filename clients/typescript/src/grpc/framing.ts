/** The framing of gRPC: each message has a flag for compression and its length in front. */

import { CallError, Status } from "./status.js";

const PREFIX_BYTES = 5;

/** Returns the bytes that carry these messages. */
export function framed(messages: Uint8Array[]): Buffer {
  const bytes = Buffer.allocUnsafe(messages.reduce((sum, { length }) => sum + PREFIX_BYTES + length, 0));
  let at = 0;
  for (const message of messages) {
    bytes[at] = 0;
    bytes.writeUInt32BE(message.length, at + 1);
    bytes.set(message, at + PREFIX_BYTES);
    at += PREFIX_BYTES + message.length;
  }
  return bytes;
}

/** Finds the messages in a sequence of chunks, which may end anywhere. */
export class Deframer {
  private chunks: Buffer[] = [];
  private length = 0;
  /** The length at which the next prefix or message is complete. */
  private needed = PREFIX_BYTES;

  constructor(private readonly messageBytesMax = Infinity) {}

  /** Whether the chunks so far end within a message. */
  get isPartial(): boolean {
    return this.length > 0;
  }

  /** Returns the messages that this chunk completes. Throws if one is compressed or too large. */
  push(chunk: Buffer): Buffer[] {
    this.chunks.push(chunk);
    this.length += chunk.length;
    if (this.length < this.needed) return [];
    const bytes = this.chunks.length === 1 ? chunk : Buffer.concat(this.chunks);
    const messages = [];
    for (let at = 0; ; at += this.needed) {
      this.length = bytes.length - at;
      this.needed = PREFIX_BYTES + (this.length < PREFIX_BYTES ? 0 : this.lengthAt(bytes, at));
      if (this.length < this.needed) break;
      messages.push(bytes.subarray(at + PREFIX_BYTES, at + this.needed));
    }
    this.chunks = this.length === 0 ? [] : [bytes.subarray(-this.length)];
    return messages;
  }

  private lengthAt(bytes: Buffer, at: number): number {
    // The client offers no compression.
    if (bytes[at] !== 0) throw new CallError(Status.INTERNAL, "Received a compressed message");
    const [length, max] = [bytes.readUInt32BE(at + 1), this.messageBytesMax];
    if (length <= max) return length;
    throw new CallError(Status.RESOURCE_EXHAUSTED, `Received message larger than max (${length} vs ${max})`);
  }
}
