// Makes commands on Evener or PostgreSQL, and prints their rate: `decide.mjs URL STREAMS DATA SECONDS [pure]`.

import assert from "node:assert/strict";
import { randomInt } from "node:crypto";
import { text } from "node:stream/consumers";

import { Client } from "evener";
import pg from "pg";

const url = process.argv[2];
const [streams, data, seconds] = process.argv.slice(3, 6).map((argument) => JSON.parse(argument));
const pure = process.argv[6] === "pure";
/** For the JIT compiler. Both sides have the same number, so that their streams grow alike. */
const WARM_UP_COMMANDS = Math.min(1000 * seconds, 3000);
const SELECT = "SELECT position, id, revision, data FROM streams WHERE stream = $1 ORDER BY revision";
const INSERT = "INSERT INTO streams (stream, revision, data) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING";

function decide(events) {
  assert(events.reduce((sum, event) => sum + event.data.cents, 0) >= 20);
  return data;
}

function onEvener() {
  const client = new Client(url);
  return (n) => client.decide({ stream: `account-${n}`, pure }, (events) => ({ type: "paid", data: decide(events) }));
}

async function onPostgres() {
  const client = new pg.Client(url);
  await client.connect();
  return async function command(stream) {
    const { rows } = await client.query({ name: "select", text: SELECT, values: [stream] });
    const values = [stream, rows.at(-1).revision + 1, decide(rows)];
    if ((await client.query({ name: "insert", text: INSERT, values })).rowCount === 0) await command(stream);
  };
}

const command = url.startsWith("postgres") ? await onPostgres() : onEvener();
for (let count = 0; count < WARM_UP_COMMANDS; count++) await command(randomInt(streams) + 1);
console.log("warm");
await text(process.stdin);
const begun = performance.now();
let count = 0;
for (; performance.now() - begun < 1000 * seconds; count++) await command(randomInt(streams) + 1);
process.stdout.write(`${(1000 * count) / (performance.now() - begun)}\n`, () => process.exit());
