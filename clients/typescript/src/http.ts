/** Sending the operator verbs, which use HTTP. */

import { randomUUID } from "node:crypto";
import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";

import { EvenerError, PORT_HINT, unanswered } from "./error.js";
import { type Parse, parseExactly, stringify } from "./json.js";
import type * as pb from "./messages.js";
import { refuseUnknown } from "./options.js";
import type { Server } from "./server.js";
import { ANSWER_TIMEOUT, Attempts, type Servers } from "./servers.js";

/** How long a server may take to show that it runs, in milliseconds. */
const PROBE_TIMEOUT = 2000;
/** How long a server may take to answer a long poll after its `wait_ms`, in milliseconds. */
const POLL_MARGIN = 4000;

/** The route of a verb, and the names of its options. */
export interface Route {
  method: string;
  path: string;
  known: string[];
}

/** Sends a verb to the first server that answers, and returns its reply. */
export type Send = <Reply>(route: Route, named: object, options: { timeout?: number }) => Promise<Reply>;

interface Request {
  method: string;
  path: string;
  body?: string;
}

export function sender(servers: Servers, parse: Parse = parseExactly): Send {
  return async <Reply>(route: Route, named: object, given: { timeout?: number }) => {
    refuseUnknown(`an option of ${route.method} ${route.path}`, given, [...route.known, "timeout"]);
    const { timeout, ...options } = given;
    const fields: Record<string, unknown> = { ...options, ...named };
    // A change that is repeated with the same id is made once.
    const id = route.known.find((name) => name === "operation" || name === "request_id");
    if (id) fields[id] ??= randomUUID();
    const [request, attempts] = [encode(route, fields), new Attempts(servers, timeout)];
    const limit = typeof fields.wait_ms === "number" ? fields.wait_ms + POLL_MARGIN : ANSWER_TIMEOUT;
    const attempt = async (server: Server) => {
      // A frozen node still accepts connections, and a change that it has received would have an unknown outcome.
      await exchange(server, { method: "GET", path: "/livez" }, attempts.left(PROBE_TIMEOUT), false);
      server.wasReached = true;
      return decode(server, parse, ...(await exchange(server, request, attempts.left(limit), true))) as Reply;
    };
    return attempts.run(attempt, route.method === "GET" || id !== undefined);
  };
}

function encode({ method, path: route }: Route, fields: Record<string, unknown>): Request {
  const encoded = (value: unknown) => encodeURIComponent(value instanceof Date ? value.toISOString() : String(value));
  const path = route.replace(/{(\w+)}/g, (_, name: string) => {
    if (typeof fields[name] !== "string") throw new TypeError(`the ${name} in ${method} ${route} must be a string`);
    if (name === "key" && fields.key === "") throw new TypeError(`the key in ${method} ${route} is empty`);
    return encoded(fields[name]);
  });
  const rest = Object.entries(fields).filter(([name]) => !route.includes(`{${name}}`));
  if (method === "POST") return { method, path, body: stringify(Object.fromEntries(rest)) };
  const query = rest.filter(([, value]) => value != null).map(([name, value]) => `${name}=${encoded(value)}`);
  return { method, path: `${path}?${query.join("&")}` };
}

/** Returns the status and the body of a response. */
async function exchange(server: Server, { body, ...request }: Request, timeout: number, hasEffect: boolean) {
  const { address, tls } = server;
  const headers = { "content-type": "application/json", ...tls?.headers() };
  const path = server.path + request.path;
  const options = { ...request, path, headers, ca: tls?.current().ca, signal: AbortSignal.timeout(timeout) };
  try {
    const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
      const sent = tls ? https.request(`https://${address}`, options) : http.request(`http://${address}`, options);
      sent.on("response", resolve).on("error", reject).end(body);
    });
    return [response.statusCode ?? 0, await text(response)] as const;
  } catch (error) {
    throw unanswered(server, options.signal.aborted ? `timed out after ${timeout} ms` : String(error), hasEffect);
  }
}

function decode(server: Server, parse: Parse, status: number, body: string): unknown {
  let error: pb.Error | undefined;
  try {
    if (status < 300) return parse(body);
    const reply = JSON.parse(body);
    error = { ...reply, class: `CLASS_${reply.class.toUpperCase()}` };
  } catch {
    if ([502, 503, 504].includes(status)) throw unanswered(server, `a proxy answers with status ${status}`, true);
  }
  const message = `${server.address} is not Evener (status ${status})`;
  throw new EvenerError(error ?? { code: "EV0602", message, hint: PORT_HINT });
}
