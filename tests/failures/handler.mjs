// The TypeScript worker of the failure matrix.

import { appendFileSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, RetryAfter, Unavailable } from "evener";

const { env } = process;
const place = env.FAILURES_PLACE;
const CAUSE = "planned failure";
/** How often a waiting handler looks for a repair. */
const POLL_INTERVAL_MS = 200;

function ruleFor(key) {
  const rules = JSON.parse(readFileSync(`${env.FAILURES_FOLDER}/control.json`, "utf8"));
  return rules[key] ?? rules[place] ?? rules["*"] ?? ["ok", 0];
}

async function handle({ event: { subject: key, position }, segment, signal }) {
  const line = (what) => `${JSON.stringify({ what, place, key, position, segment })}\n`;
  const journal = (what) => appendFileSync(`${env.FAILURES_FOLDER}/journal.ndjson`, line(what));
  journal("begin");
  const [[action, ms], began] = [ruleFor(key), performance.now()];
  while (performance.now() - began < ms && ruleFor(key)[0] === action) {
    if (action === "block") Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, POLL_INTERVAL_MS);
    else await sleep(POLL_INTERVAL_MS);
    if (signal.aborted) journal("cancelled");
    signal.throwIfAborted();
  }
  if (action === "crash") process.abort();
  if (action === "panic") throw new Error(CAUSE);
  if (action === "unavailable") throw new Unavailable(1000, CAUSE);
  if (action !== "ok") throw new RetryAfter(200, CAUSE);
  journal("end");
}

const client = new Client();
const create = JSON.parse(env.FAILURES_CREATE);
const concurrency = env.FAILURES_CONCURRENCY ? Number(env.FAILURES_CONCURRENCY) : undefined;
await client.work("steps", handle, { create, concurrency });
client.close();
