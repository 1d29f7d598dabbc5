/** The interface of the servers, from the same file as theirs. */

import { fileURLToPath } from "node:url";

import { loadSync, type MessageTypeDefinition } from "@grpc/proto-loader";

import type { EventsDefinition } from "./generated/evener/v1/Events.js";
import type { ProcessingDefinition } from "./generated/evener/v1/Processing.js";
import { CallError, Status } from "./grpc/status.js";
import type * as pb from "./messages.js";
import { withDirectEvents } from "./page-decoder.js";

const FILE = fileURLToPath(new URL("../proto/evener.proto", import.meta.url));

/** The path and the encodings of a method. */
export interface Method<Request, Answer> {
  path: string;
  requestSerialize(request: Request): Uint8Array;
  responseDeserialize(bytes: Buffer): Answer;
}

// The script `generate` in `package.json` must have the same options, or the types do not match the messages.
const definition = loadSync(FILE, { longs: Number, enums: String, arrays: true });
const events = definition["evener.v1.Events"] as unknown as EventsDefinition;

export const PROCESSING = definition["evener.v1.Processing"] as unknown as ProcessingDefinition;
export const EVENTS = {
  ...events,
  Read: paged(events.Read),
  ReadPage: paged(events.ReadPage),
  ReadPages: paged(events.ReadPages),
  Tail: paged(events.Tail),
};

function paged(method: Method<pb.ReadRequest, Omit<pb.ReadResponse, "events">>) {
  const responseDeserialize = (bytes: Buffer): pb.ReadResponse => withDirectEvents(bytes, method.responseDeserialize);
  return { ...method, responseDeserialize };
}

export function encode<Request>(method: Method<Request, unknown>, request: Request): Uint8Array {
  try {
    return method.requestSerialize(request);
  } catch (error) {
    throw new CallError(Status.INTERNAL, `Request message serialization failure: ${(error as Error).message}`);
  }
}

export function decode<Answer>(method: Method<never, Answer>, bytes: Buffer): Answer {
  try {
    return method.responseDeserialize(bytes);
  } catch (error) {
    throw new CallError(Status.INTERNAL, `Response message parsing error: ${(error as Error).message}`);
  }
}

/** Decodes the error in the metadata of a failed call. */
export function decodeError(bytes: Buffer): pb.Error {
  return (definition["evener.v1.Error"] as MessageTypeDefinition<object, pb.Error>).deserialize(bytes);
}

/** Returns the size of an encoded answer. Throws if it cannot be encoded. */
export function answerBytes(answer: pb.Answer): number {
  return PROCESSING.Work.requestSerialize({ answer }).length;
}
