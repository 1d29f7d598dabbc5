/** Opening an HTTP/2 session: directly or through a proxy's tunnel, with or without TLS. */

import { once } from "node:events";
import { request } from "node:http";
import http2 from "node:http2";
import net from "node:net";
import tls from "node:tls";

import { CallError, Status } from "./status.js";

/** How long opening may take, in milliseconds. Calls wait for less, but a later one can use a slow attempt. */
const DIAL_TIMEOUT = 10_000;
/** How long one address of a name is tried before the next, in milliseconds. The default fails distant servers. */
const ADDRESS_TIMEOUT = 1000;
/** The bytes that a server may send ahead, for one call and in all. The default needs many more window updates. */
const [STREAM_WINDOW, SESSION_WINDOW] = [1 << 20, 16 << 20];

/** Where a server is. It has only plain values, so that it can be sent to a thread. */
export interface Route {
  /** `host:port`, with an IPv6 address in brackets. */
  authority: string;
  host: string;
  port: number;
  tls?: { ca?: string; ciphers?: string };
  /** An HTTP proxy. `user` is empty, or `NAME:PASSWORD`. */
  proxy?: { host: string; port: number; user: string };
}

/** A session and its socket, which `session.socket` does not allow to destroy. */
export interface Link {
  session: http2.ClientHttp2Session;
  socket: net.Socket;
}

/** Returns a session once the server has sent its settings. Aborting the controller ends the attempt. */
export async function dial(route: Route, controller: AbortController): Promise<Link> {
  const { signal } = controller;
  const timer = setTimeout(() => controller.abort(new Error("the server does not answer")), DIAL_TIMEOUT).unref();
  const opened: { destroy(): void }[] = [];
  const ready = (step: NodeJS.EventEmitter & { destroy(): void }, event: string) => {
    // After the attempt, a failure shows in the calls.
    opened.push(step.on("error", () => {}));
    return once(step, event, { signal });
  };
  try {
    const { host, port } = route.proxy ?? route;
    let socket = net.connect({ host, port, noDelay: true, autoSelectFamilyAttemptTimeout: ADDRESS_TIMEOUT }).unref();
    await ready(socket, "connect");
    if (route.proxy) {
      const [{ statusCode }, , head] = await ready(tunnel(socket, route.authority, route.proxy.user), "connect");
      if (statusCode !== 200) throw new Error(`the proxy ${host}:${port} answers with status ${statusCode}`);
      if (head.length > 0) socket.unshift(head);
    }
    if (route.tls) await ready((socket = secured(socket, route)), "secureConnect");
    const session = http2.connect(`${route.tls ? "https" : "http"}://${route.authority}`, {
      createConnection: () => socket,
      settings: { enablePush: false, initialWindowSize: STREAM_WINDOW },
      maxSessionMemory: Number.MAX_SAFE_INTEGER,
    });
    session.once("close", () => controller.abort(new Error("the connection was closed")));
    await ready(session, "remoteSettings");
    session.setLocalWindowSize(SESSION_WINDOW);
    return { session, socket };
  } catch (error) {
    for (const step of opened) step.destroy();
    const causes = [signal.reason ?? error].flatMap((it) => (it instanceof AggregateError ? it.errors : it));
    throw new CallError(Status.UNAVAILABLE, `No connection established. Last error: ${causes.join("; ").trim()}`);
  } finally {
    clearTimeout(timer);
  }
}

function tunnel(socket: net.Socket, authority: string, user: string) {
  const credentials = user && { "proxy-authorization": `Basic ${Buffer.from(user).toString("base64")}` };
  const headers = { host: authority, connection: "keep-alive", ...credentials };
  return request({ method: "CONNECT", path: authority, headers, createConnection: () => socket }).end();
}

function secured(socket: net.Socket, { host, tls: trust }: Route): tls.TLSSocket {
  // TLS allows no IP address as the server's name. NODE_TLS_REJECT_UNAUTHORIZED must not expose the token.
  const servername = net.isIP(host) === 0 ? host : undefined;
  return tls.connect({ ...trust, socket, host, servername, ALPNProtocols: ["h2"], rejectUnauthorized: true });
}
