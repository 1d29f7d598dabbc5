/** How a gRPC call ends. */

import { constants, type IncomingHttpHeaders } from "node:http2";
import { unescape } from "node:querystring";

/** The status codes of gRPC. */
export enum Status {
  OK,
  CANCELLED,
  UNKNOWN,
  INVALID_ARGUMENT,
  DEADLINE_EXCEEDED,
  NOT_FOUND,
  ALREADY_EXISTS,
  PERMISSION_DENIED,
  RESOURCE_EXHAUSTED,
  FAILED_PRECONDITION,
  ABORTED,
  OUT_OF_RANGE,
  UNIMPLEMENTED,
  INTERNAL,
  UNAVAILABLE,
  DATA_LOSS,
  UNAUTHENTICATED,
}

/** The meaning of an HTTP status in an answer without a gRPC status, which is a proxy's. */
const BY_HTTP_STATUS: Record<number, Status> = {
  400: Status.INTERNAL,
  401: Status.UNAUTHENTICATED,
  403: Status.PERMISSION_DENIED,
  404: Status.UNIMPLEMENTED,
  429: Status.UNAVAILABLE,
  502: Status.UNAVAILABLE,
  503: Status.UNAVAILABLE,
  504: Status.UNAVAILABLE,
};

const BY_RESET_CODE: Record<number, [Status, string]> = {
  [constants.NGHTTP2_REFUSED_STREAM]: [Status.UNAVAILABLE, "Stream refused by server"],
  [constants.NGHTTP2_CANCEL]: [Status.CANCELLED, "Call cancelled"],
  [constants.NGHTTP2_ENHANCE_YOUR_CALM]: [Status.RESOURCE_EXHAUSTED, "Bandwidth exhausted or memory limit exceeded"],
  [constants.NGHTTP2_INADEQUATE_SECURITY]: [Status.PERMISSION_DENIED, "Protocol not secure enough"],
};

/** The failure of a call. Programs get it as it is if it is neither a node's error nor a broken connection. */
export class CallError extends Error {
  readonly metadata: { get(name: string): (string | Buffer)[] };

  constructor(
    readonly code: Status,
    readonly details: string,
    readonly trailers: IncomingHttpHeaders = {},
  ) {
    super(`${code} ${Status[code]}: ${details}`);
    this.metadata = { get: (name) => valuesOf(trailers, name.toLowerCase()) };
  }
}

/** Returns whether an error is the failure of a call with this status. */
export function hasStatus(error: unknown, code: Status): boolean {
  return error instanceof CallError && error.code === code;
}

/** Returns the failure that trailers with a `grpc-status` report, if any. */
export function failureIn(trailers: IncomingHttpHeaders): CallError | undefined {
  const code = Number(trailers["grpc-status"]);
  if (code === Status.OK) return undefined;
  const details = unescape(String(trailers["grpc-message"] ?? ""));
  return new CallError(code in Status ? code : Status.UNKNOWN, details, trailers);
}

export function httpFailure(status: number): CallError {
  return new CallError(BY_HTTP_STATUS[status] ?? Status.UNKNOWN, `Received HTTP status code ${status}`);
}

/** Returns the failure of a stream that has ended without a status, with this error code of HTTP/2. */
export function resetFailure(code: number): CallError {
  const details = code === 0 ? "Call ended without gRPC status" : `Received RST_STREAM with code ${code}`;
  return new CallError(...(BY_RESET_CODE[code] ?? [Status.INTERNAL, details]));
}

function valuesOf(trailers: IncomingHttpHeaders, name: string): (string | Buffer)[] {
  const values = [trailers[name] ?? []].flat();
  if (!name.endsWith("-bin")) return values;
  return values.flatMap((value) => value.split(",")).map((value) => Buffer.from(value, "base64"));
}
