// Programs around a worker. Its handler blocks the event loop for the milliseconds in the event's data.

import { once } from "node:events";
import { createServer, get } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { Worker } from "node:worker_threads";

import { Client } from "evener";
import pg from "pg";
import { onExit } from "signal-exit";

const [url, name, host, deadline = "5m"] = process.argv.slice(2);
const client = new Client(url);

function handleOrder({ event, attempt }) {
  console.log(`attempt ${attempt}`);
  if (event.data === "fail") throw new Error("planned");
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, event.data ?? 0);
}

async function work(processor = name, options = {}) {
  const create = { types: [processor], deadline, retry: { attempts: 1 } };
  await client.work(processor, handleOrder, { create, ...options });
  console.log("returned");
}

const serve = () => createServer().listen(0, "127.0.0.1");

/** This is longer than a server may go on without cleaning up, in milliseconds. */
const LONG = 6000;

async function cleanup() {
  await work();
  await client.head();
}

async function longCleanup() {
  await cleanup();
  console.log(await sleep(LONG, "clean"));
}

await {
  alone: work,
  server: () => (serve(), work()),
  exitHook: () => (onExit(() => console.log("hook")), serve(), work()),
  thread: () => new Worker(new URL(import.meta.url), { argv: [url, name, "alone"] }),
  many: () => Promise.all([work(), ...Array.from({ length: 11 }, (_, nth) => work(`${name}-${nth}`))]),
  async loop() {
    for (;;) await work();
  },
  longCleanup,
  serverAndCleanup: () => (serve(), longCleanup()),
  callback: () => work().then(() => void setTimeout(console.log, LONG, "clean")),
  // The pool closes its idle connections after 10 s.
  projection: () => work(name, { database: new pg.Pool(JSON.parse(process.env.HOST_POOL)) }),
  async pending() {
    let end = Infinity;
    void work().then(() => (end = performance.now() + LONG));
    while (performance.now() < end) await sleep(20);
    console.log("flushed");
  },
  async background() {
    cleanup().catch(console.error);
    for (;;) await sleep(20);
  },
  async draining() {
    const server = serve();
    await once(server, "listening");
    get({ host: "127.0.0.1", port: server.address().port, agent: false }, (response) => response.resume());
    const [, response] = await once(server, "request");
    const timer = setTimeout(() => server.listening || response.end(() => console.log("answered")), LONG);
    await work();
    timer.refresh();
    server.close();
  },
  async listener() {
    const server = serve();
    process.once("SIGTERM", () => console.log("listener"));
    await work();
    await sleep(LONG);
    server.close();
  },
}[host]();
