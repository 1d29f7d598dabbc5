/** The errors of the servers. */

import { type Access, handshakeFailure } from "./credentials.js";
import { type Event } from "./event.js";
import { CallError, hasStatus, Status } from "./grpc/status.js";
import type * as pb from "./messages.js";
import { decodeError } from "./proto.js";
import type { Server } from "./server.js";
import type { Timer } from "./timer.js";

/** How the details of a failed call begin if no server has taken it. */
const UNSENT = /^(No connection established|No connection was accepted|Stream refused by server)/;
/** The statuses of a call whose connection has failed. */
const BROKEN = [Status.UNAVAILABLE, Status.DEADLINE_EXCEEDED, Status.CANCELLED, Status.INTERNAL, Status.UNKNOWN];
export const PORT_HINT = "check that a node runs there, and that it is the port for clients: by default 4750, not 4751";

/** An error of the server, or of the connection to it: `evener explain CODE` explains its `code`. */
export class EvenerError extends Error {
  readonly code: string;
  readonly hint: string;
  /** Whether the state differs from what the request expects: read and decide again. */
  readonly isConflict: boolean;
  /** Whether the same request may succeed later. */
  readonly isTemporary: boolean;
  /** Of a failed append: its events with their ids. If it may have been stored, repeat it with them: it is stored once. */
  events?: Event[];
  /** Of a failed append with timers, to repeat it: its timers, and its `requestId` if it has no events. */
  declare timers?: Timer[];
  declare requestId?: string;

  constructor({ code = "", class: kind, message = "", hint = "" }: pb.Error) {
    super(`${message} (${code}); ${hint}`);
    this.name = "EvenerError";
    this.code = code;
    this.hint = hint;
    this.isConflict = kind === "CLASS_CONFLICT";
    this.isTemporary = kind === "CLASS_OVERLOADED" || kind === "CLASS_UNKNOWN";
  }
}

/** A read, a decision or a repeated append has reached an erased event. */
export class ErasedError extends EvenerError {
  /** The position of the event. */
  readonly position: number;

  constructor(error: pb.Error) {
    super(error);
    this.name = "ErasedError";
    this.position = error.conflict?.position ?? 0;
  }
}

/** Returns the error of a failed call to this server: the server's own one, if it has answered. */
export function converted(error: unknown, server: Server): Error {
  if (!(error instanceof CallError)) return error as Error;
  const [details] = error.metadata.get("evener-error-bin");
  if (Buffer.isBuffer(details)) {
    server.wasReached = true;
    return ownError(decodeError(details));
  }
  if (!BROKEN.includes(error.code) || isUnencodable(error)) return error;
  return unanswered(server, error.details, !UNSENT.test(error.details));
}

/** Returns the error that a server has sent. */
export function ownError(own: pb.Error): EvenerError {
  return own.code === "EV0111" || own.code === "EV0112" ? new ErasedError(own) : new EvenerError(own);
}

/** Returns whether a call has failed because its request could not be encoded. */
export function isUnencodable(error: unknown): boolean {
  return error instanceof CallError && error.details.startsWith("Request message serialization");
}

/** Returns the error of a call that got no answer. If it was sent, it may have taken effect. */
export function unanswered(server: Server, details: string, wasSent: boolean): EvenerError {
  const kind: pb.Error = wasSent
    ? { code: "EV0401", class: "CLASS_UNKNOWN" }
    : { code: "EV0601", class: "CLASS_OVERLOADED" };
  const message = `no answer from ${server.address}: ${details}`;
  const failure = !wasSent && handshakeFailure(details);
  if (failure) {
    server.handshakeFailed = true;
    return new EvenerError({ ...failure, class: "CLASS_UNAUTHORIZED", message });
  }
  return new EvenerError({ ...kind, message, hint: PORT_HINT });
}

/** Returns whether TLS has failed with every server from the start, so that retries will not help. */
export function isMisconfigured(servers: Server[]): boolean {
  return servers.every(({ handshakeFailed, wasReached }) => handshakeFailed && !wasReached);
}

/** Returns whether a call that failed so is repeated. */
export function isRepeatable(error: Error): boolean {
  // A failed handshake may concern only this server.
  return (error instanceof EvenerError && error.isTemporary) || hasCode(error, "EV0740", "EV0741");
}

/** Returns whether an attempt has failed because of a CA or a token that the files no longer have. */
export function isReplaced({ tls }: Server, access: Access | undefined, error: Error): boolean {
  return tls !== undefined && hasCode(error, "EV0700", "EV0740") && tls.current(0) !== access;
}

/** Returns whether an error has one of these codes. */
export function hasCode(error: unknown, ...codes: string[]): boolean {
  return error instanceof EvenerError && codes.includes(error.code);
}
