/**
 * Decodes the events of a page in one pass. The generic decoder builds each message twice, which would be most of the
 * cost of a load. The numbers of the fields are those of `evener.proto`.
 */

import type * as pb from "./messages.js";

const [VARINT, FIXED64, BYTES, FIXED32] = [0, 1, 2, 5];
/** The tag of `events` in the messages of reads and tails. */
const EVENTS = tag(1, BYTES);

/** Returns a page. `generic` decodes all its fields other than the events. */
export function withDirectEvents<Page extends object>(bytes: Buffer, generic: (bytes: Buffer) => Page) {
  const [reader, events, others] = [new Reader(bytes), [] as pb.StoredEvent[], [] as Buffer[]];
  while (reader.at < bytes.length) {
    const [begin, field] = [reader.at, reader.varint()];
    if (field === EVENTS) events.push(storedEvent(reader));
    else others.push(bytes.subarray(begin, reader.skip(field)));
  }
  return Object.assign(generic(Buffer.concat(others)), { events });
}

function storedEvent(reader: Reader): pb.StoredEvent {
  const stored: pb.StoredEvent = { position: undefined, revision: undefined, recordedMs: undefined, event: undefined };
  for (const end = reader.end(); reader.at < end; ) {
    const field = reader.varint();
    if (field === tag(1, VARINT)) stored.position = reader.varint();
    else if (field === tag(2, VARINT)) stored.revision = reader.varint();
    else if (field === tag(3, VARINT)) stored.recordedMs = reader.varint();
    else if (field === tag(4, BYTES)) stored.event = event(reader);
    else reader.skip(field);
  }
  return stored;
}

function event(reader: Reader): pb.ReceivedEvent {
  const event: pb.ReceivedEvent = { tags: [] };
  for (const end = reader.end(); reader.at < end; ) {
    const field = reader.varint();
    if (field === tag(1, BYTES)) event.id = reader.text();
    else if (field === tag(2, BYTES)) event.source = reader.text();
    else if (field === tag(3, BYTES)) event.type = reader.text();
    else if (field === tag(4, BYTES)) event.subject = reader.text();
    else if (field === tag(5, BYTES)) event.key = reader.text();
    else if (field === tag(6, BYTES)) event.tags.push(reader.text());
    else if (field === tag(7, BYTES)) event.time = reader.text();
    else if (field === tag(8, BYTES)) event.dataContentType = reader.text();
    else if (field === tag(9, BYTES)) event.dataSchema = reader.text();
    else if (field === tag(10, BYTES)) addEntry(reader, (event.extensions ??= {}));
    else if (field === tag(11, BYTES)) event.json = reader.text();
    else if (field === tag(12, BYTES)) event.binary = reader.copy();
    else if (field === tag(13, VARINT)) event.erased = reader.varint() !== 0;
    else reader.skip(field);
  }
  return event;
}

function addEntry(reader: Reader, map: Record<string, string>): void {
  let [key, value] = ["", ""];
  for (const end = reader.end(); reader.at < end; ) {
    const field = reader.varint();
    if (field === tag(1, BYTES)) key = reader.text();
    else if (field === tag(2, BYTES)) value = reader.text();
    else reader.skip(field);
  }
  map[key] = value;
}

function tag(field: number, wireType: number): number {
  return (field << 3) | wireType;
}

/** A position in a message of Protocol Buffers. */
class Reader {
  at = 0;

  constructor(private readonly bytes: Buffer) {}

  varint(): number {
    for (let value = 0, factor = 1; ; factor *= 128) {
      const byte = this.bytes[this.at++];
      if (byte === undefined) throw new RangeError("a number is cut short");
      value += (byte & 127) * factor;
      if (byte < 128) return value;
    }
  }

  /** Reads the length of a value, and returns where the value ends. */
  end(length = this.varint()): number {
    if (this.at + length <= this.bytes.length) return this.at + length;
    throw new RangeError("a field is cut short");
  }

  text(): string {
    const end = this.end();
    return this.bytes.toString("utf8", this.at, (this.at = end));
  }

  /** Returns a copy, because a view would keep the whole page in memory. */
  copy(): Buffer {
    const end = this.end();
    return Buffer.from(this.bytes.subarray(this.at, (this.at = end)));
  }

  /** Skips the value that follows this tag, and returns the new position. */
  skip(field: number): number {
    const wireType = field & 7;
    if (wireType === VARINT) this.varint();
    else if (wireType === BYTES) this.at = this.end();
    else if (wireType === FIXED64 || wireType === FIXED32) this.at = this.end(wireType === FIXED64 ? 8 : 4);
    else throw new RangeError(`the wire type ${wireType} is unknown`);
    return this.at;
  }
}
