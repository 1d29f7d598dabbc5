// A worker, or its inserts without Evener. It takes the arguments of `work.py`, without the first.

import { createInterface } from "node:readline";

import { Client } from "evener";
import pg from "pg";

const [handler, url, connections] = process.argv.slice(2);
const INSERT = "INSERT INTO steps (position, subject, cents) VALUES ($1, $2, $3)";

async function work(server, processor) {
  const client = new Client(server);
  const total = client.aggregate({ initial: () => 0, evolve: (cents, { data }) => cents + data.cents });
  const handlers = {
    plain() {},
    manager: total.manager(({ event }, own) => own.record({ type: "counted", data: { cents: event.data.cents } })),
    async projection({ event, transaction }) {
      await transaction.query(INSERT, [event.position, event.subject, event.data.cents]);
    },
  };
  // Handlers leave one connection of the pool free.
  const pool = { connectionString: url, max: Number(connections) + 1 };
  const database = handler === "projection" ? new pg.Pool(pool) : undefined;
  await client.work(processor, handlers[handler], { create: { types: ["paid"] }, database });
}

async function insert(connection, end) {
  let done = 0;
  for (; performance.now() < end; done++) {
    await connection.query("BEGIN");
    await connection.query(INSERT, [done, `account-${done}`, 1]);
    await connection.query("COMMIT");
  }
  return done;
}

async function inserts() {
  const clients = Array.from({ length: Number(connections) }, () => new pg.Client(url));
  await Promise.all(clients.map((client) => client.connect()));
  for await (const seconds of createInterface(process.stdin)) {
    const begun = performance.now();
    const counts = await Promise.all(clients.map((client) => insert(client, begun + 1000 * seconds)));
    console.log((1000 * counts.reduce((sum, count) => sum + count)) / (performance.now() - begun));
  }
}

await (handler === "inserts" ? inserts() : work(...process.argv.slice(-2)));
