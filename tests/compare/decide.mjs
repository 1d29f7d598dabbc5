// Makes commands on Evener or PostgreSQL, as many as each line of stdin says: `decide.mjs URL STREAMS DATA [pure]`.

import assert from "node:assert/strict";
import { randomInt } from "node:crypto";
import { createInterface } from "node:readline";

import { Client } from "evener";
import pg from "pg";

const url = process.argv[2];
const [streams, data] = process.argv.slice(3, 5).map((argument) => JSON.parse(argument));
const pure = process.argv[5] === "pure";
const FIELDS = "position, revision, recorded_ms, id, source, type, subject, data";
const SELECT = `SELECT ${FIELDS} FROM streams WHERE subject = $1 ORDER BY revision`;
const INSERT =
  "INSERT INTO streams (source, type, subject, revision, data) VALUES ($1, $2, $3, $4, $5) ON CONFLICT DO NOTHING";

function decide(events) {
  assert(events.reduce((sum, event) => sum + event.data.cents, 0) > 0);
  return data;
}

function onEvener() {
  const client = new Client(url);
  return (stream) => client.decide({ stream, pure }, (events) => ({ type: "paid", data: decide(events) }));
}

async function onPostgres() {
  const client = new pg.Client(url);
  await client.connect();
  return async function command(stream) {
    const { rows } = await client.query({ name: "select", text: SELECT, values: [stream] });
    const values = ["typescript", "paid", stream, rows.at(-1).revision + 1, decide(rows)];
    if ((await client.query({ name: "insert", text: INSERT, values })).rowCount === 0) await command(stream);
  };
}

const command = url.startsWith("postgres") ? await onPostgres() : onEvener();
for await (const count of createInterface(process.stdin)) {
  for (let left = Number(count); left > 0; left--) await command(`account-${randomInt(streams) + 1}`);
  console.log("done");
}
