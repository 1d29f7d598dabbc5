/** The interface of the servers, from the same file as theirs. */

import { fileURLToPath } from "node:url";

import * as grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";

import type { Tls } from "./credentials.js";
import type { ProtoGrpcType } from "./generated/evener.js";
import type { EventsClient } from "./generated/evener/v1/Events.js";
import type { ProcessingClient } from "./generated/evener/v1/Processing.js";
import type * as pb from "./messages.js";

const FILE = fileURLToPath(new URL("../proto/evener.proto", import.meta.url));
/** Events may have a megabyte, and a page has at least one. */
const MESSAGE_BYTES_MAX = 8 << 20;
/** The longest pause between attempts to connect, in milliseconds, so that a restarted node is soon used again. */
const RECONNECT_WAIT_MAX = 1000;

/** How often a silent connection is checked, and how long the server may take to answer, in milliseconds. */
const [PING_INTERVAL, PING_WAIT] = [2000, 4000];
/** The same wait for deliveries. A handler may block the event loop, and a lost connection fails its event. */
const WORK_PING_WAIT = 10_000;

/** How long an attempt to reach a server may take, in milliseconds. */
const CONNECT_TIMEOUT = 2000;
/** How long a server that was not reached may take to fail a call, which says why. */
const CAUSE_TIMEOUT = 500;

// The script `generate` in `package.json` must have the same options, or the types do not match the messages.
const definition = loadSync(FILE, { longs: Number, enums: String, arrays: true });
const { v1 } = (grpc.loadPackageDefinition(definition) as unknown as ProtoGrpcType).evener;

/** The path and the encoding of the call of workers. */
export const WORK = v1.Processing.service.Work;

interface Services {
  events: EventsClient;
  processing: ProcessingClient;
}

/** The connections to a server at `host:port`, or under a path of a proxy there. The first call opens them. */
export class Server {
  readonly address: string;
  readonly path: string;
  /** Whether there ever was a connection. */
  wasReached = false;
  /** Whether a TLS handshake ever failed. */
  handshakeFailed = false;
  /** The `performance.now()` until which it is assumed not to know `ReadPage`. */
  lacksPagesUntil = 0;
  /** The connections by the CAs that they trust, since calls may outlast a CA. */
  private readonly byCa = new Map<string | undefined, Services>();

  constructor(
    location: string,
    readonly tls?: Tls,
  ) {
    this.address = location.replace(/\/.*/, "");
    this.path = location.slice(this.address.length);
    this.services();
  }

  get events(): EventsClient {
    return this.services().events;
  }

  get processing(): ProcessingClient {
    return this.services().processing;
  }

  close(): void {
    for (const { events, processing } of this.byCa.values()) [events, processing].forEach((it) => it.close());
  }

  private services(): Services {
    const ca = this.tls?.current().ca;
    const services = this.byCa.get(ca) ?? this.connect(ca);
    this.byCa.set(ca, services);
    return services;
  }

  private connect(ca?: string): Services {
    const [credentials, tlsOptions] = this.tls?.channel(this.address, ca) ?? [grpc.credentials.createInsecure(), {}];
    const options = {
      ...tlsOptions,
      // Its statistics cost time in every call.
      "grpc.enable_channelz": 0,
      "grpc.max_receive_message_length": MESSAGE_BYTES_MAX,
      "grpc.max_reconnect_backoff_ms": RECONNECT_WAIT_MAX,
      "grpc.keepalive_time_ms": PING_INTERVAL,
      "grpc.keepalive_timeout_ms": PING_WAIT,
    };
    // Without a buffer, a write completes only when its message has left the process, which `extend` waits for.
    const patient = { ...options, "grpc.keepalive_timeout_ms": WORK_PING_WAIT, "grpc.per_rpc_retry_buffer_size": 0 };
    // The default port of gRPC is 443, even without TLS.
    const target = this.tls || /:\d+$/.test(this.address) ? this.address : `${this.address}:80`;
    return {
      events: new (underPath(v1.Events, this.path))(target, credentials, options),
      processing: new (underPath(v1.Processing, this.path))(target, credentials, patient),
    };
  }
}

/** Returns the client class of a service whose methods are under a path. */
function underPath<Client extends { service: object }>(client: Client, path: string): Client {
  const methods = Object.entries(client.service).map(([name, it]) => [name, { ...it, path: path + it.path }]);
  return grpc.makeClientConstructor(Object.fromEntries(methods), "") as unknown as Client;
}

/** Decodes the error in the metadata of a failed call. */
export function decodeError(bytes: Buffer): pb.Error {
  return v1.Error.deserialize(bytes);
}

/** Returns the size of an encoded answer. Throws if it cannot be encoded. */
export function answerBytes(answer: pb.Answer): number {
  return v1.WorkRequest.serialize({ answer }).length;
}

/**
 * Waits until there is a connection: a call would wait for ever for a server that accepts connections and never answers.
 */
export async function reachable(server: Server, timeout = Infinity): Promise<void> {
  const [deadline, wait] = [Date.now() + timeout, Math.min(timeout, CONNECT_TIMEOUT)];
  if (await isConnected(server.events.getChannel(), Date.now() + wait)) {
    server.wasReached = true;
    return;
  }
  // Only a call says why there is no connection.
  const left = Math.min(deadline - Date.now(), CAUSE_TIMEOUT);
  await unary(left, (options, done) => server.events.head({}, options, done)).catch(
    (failed: grpc.ServiceError) => {
      if (failed.code === grpc.status.UNAVAILABLE) throw failed;
    },
  );
  const details = `No connection was accepted for ${wait / 1000} s`;
  throw Object.assign(new Error(details), { code: grpc.status.UNAVAILABLE, details });
}

/** Waits until an attempt to connect has succeeded or failed, or until the deadline. */
async function isConnected(channel: grpc.ChannelInterface, deadline: number): Promise<boolean> {
  for (;;) {
    const state = channel.getConnectivityState(true);
    if (state === grpc.connectivityState.READY) return true;
    if (state === grpc.connectivityState.TRANSIENT_FAILURE) return false;
    const hasChanged = await new Promise<boolean>((resolve) => {
      channel.watchConnectivityState(state, deadline, (error) => resolve(!error));
    });
    if (!hasChanged) return false;
  }
}

/** Calls a method with one request and one answer, which must arrive within this time, in milliseconds. */
export function unary<Answer>(
  timeout: number,
  call: (options: grpc.CallOptions, done: grpc.requestCallback<Answer>) => void,
): Promise<Answer> {
  return new Promise((resolve, reject) => {
    // grpc-js captures a stack trace for every call, which would show only this package.
    const { stackTraceLimit } = Error;
    Reflect.set(Error, "stackTraceLimit", 0);
    try {
      call({ deadline: Date.now() + timeout }, (error, answer) => (error ? reject(error) : resolve(answer!)));
    } finally {
      Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
    }
  });
}

/** Returns the messages of a stream with their type: the stream's own iterator yields `any`. */
export function received<Message>(call: grpc.ClientReadableStream<Message>): AsyncIterableIterator<Message> {
  return call[Symbol.asyncIterator]();
}
