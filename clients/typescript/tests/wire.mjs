// Servers that work at the level of HTTP/2 frames.

import { once } from "node:events";
import http2 from "node:http2";
import { connect, createServer } from "node:net";

import { Client } from "evener";

import { v1 } from "./support.mjs";

export const GRPC = { ":status": 200, "content-type": "application/grpc" };
const METHODS = { ...v1.Events.service, ...v1.Processing.service };
const FRAME_TYPES = "DATA HEADERS PRIORITY RST_STREAM SETTINGS PUSH_PROMISE PING GOAWAY WINDOW_UPDATE".split(" ");
const [PREFACE_BYTES, FRAME_HEADER_BYTES] = [24, 9];

export function framed(bytes) {
  const frame = Buffer.concat([Buffer.alloc(5), bytes]);
  frame.writeUInt32BE(bytes.length, 1);
  return frame;
}

/** Listens until the end of the test, and returns the address. */
export async function listen(t, server) {
  const sockets = [];
  server.on("connection", (socket) => sockets.push(socket.on("error", () => {})));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => (server.close(), sockets.forEach((socket) => socket.destroy())));
  return `127.0.0.1:${server.address().port}`;
}

export function clientOf(t, address, options = {}) {
  const client = new Client(address, options);
  t.after(() => client.close());
  return client;
}

/** Starts a server with these methods. Each gets a call, and `calls` lists all of them. With a `key`, it has TLS. */
export async function rawNode(t, methods, options = {}) {
  const server = options.key ? http2.createSecureServer(options) : http2.createServer(options);
  const [calls, sessions] = [[], []];
  server.on("session", (session) => sessions.push(session.on("error", () => {})));
  server.on("stream", (stream, headers) => {
    const call = callOn(stream.on("error", () => {}), headers);
    calls.push(call);
    (methods[call.name] ?? (() => call.refuse(12)))(call);
  });
  const address = await listen(t, server);
  const named = (name) => calls.filter((call) => call.name === name);
  return { address, calls, sessions, named, client: clientOf(t, address) };
}

function callOn(stream, headers) {
  const name = headers[":path"].split("/").at(-1);
  const { requestDeserialize, responseSerialize } = METHODS[name];
  const accept = () => stream.headersSent || stream.respond(GRPC, { waitForTrailers: true });
  const encode = (message) => framed(responseSerialize(message));
  const call = {
    name,
    stream,
    headers,
    accept,
    encode,
    requests: [],
    onRequest: () => {},
    send: (...messages) => (accept(), stream.write(Buffer.concat(messages.map(encode)))),
    /** Answers with only trailers. */
    refuse: (code, more) => stream.respond({ ...GRPC, "grpc-status": code, ...more }, { endStream: true }),
    end(trailers = { "grpc-status": 0 }) {
      if (stream.destroyed || stream.writableEnded) return;
      accept();
      stream.once("wantTrailers", () => stream.sendTrailers(trailers)).end();
    },
  };
  let rest = Buffer.alloc(0);
  stream.on("data", (chunk) => {
    rest = Buffer.concat([rest, chunk]);
    for (let end; rest.length >= 5 && rest.length >= (end = 5 + rest.readUInt32BE(1)); rest = rest.subarray(end)) {
      call.requests.push(requestDeserialize(rest.subarray(5, end)));
      call.onRequest(call.requests.at(-1));
    }
  });
  return call;
}

/** Returns a method that gives this answer to its request. */
export const unary = (answer) => (call) => (call.onRequest = () => (call.send(answer), call.end()));

/** Returns a method that accepts a stream, passes each request to a function, and ends when the client does. */
export const streaming = (onRequest) => (call) => {
  call.accept();
  call.onRequest = (request) => onRequest(call, request);
  call.stream.on("end", () => call.end());
};

/** Returns the trailer with an error of a node. */
export function errorTrailer(error) {
  return { "evener-error-bin": Buffer.from(v1.Error.serialize(error)).toString("base64").replace(/=+$/, "") };
}

/**
 * Starts a TCP proxy that lists the types of the `frames` that clients send. Each socket write has at least one, so
 * they bound the writes, however the proxy reads them. It forwards nothing while `isFrozen` is set.
 */
export async function tap(t, url) {
  const link = { frames: [], isFrozen: false };
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ port: Number(url.split(":").at(-1)), host: "127.0.0.1", noDelay: true });
    let [rest, at] = [Buffer.alloc(0), PREFACE_BYTES];
    near.on("data", (chunk) => {
      for (rest = Buffer.concat([rest, chunk]); at + FRAME_HEADER_BYTES <= rest.length; ) {
        link.frames.push(FRAME_TYPES[rest[at + 3]]);
        at += FRAME_HEADER_BYTES + rest.readUIntBE(at, 3);
      }
      [rest, at] = [rest.subarray(at), Math.max(at - rest.length, 0)];
    });
    for (const [from, to] of [[near, far], [far, near]]) {
      from.on("data", (chunk) => link.isFrozen || to.write(chunk));
      from.on("error", () => {}).on("close", () => to.end());
    }
  });
  return Object.assign(link, { address: await listen(t, server) });
}
