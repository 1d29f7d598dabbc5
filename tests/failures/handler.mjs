// The TypeScript worker of the failure matrix.

import { once } from "node:events";
import { appendFileSync, readFileSync } from "node:fs";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, RetryAfter, Unavailable } from "evener";

const { env } = process;
const place = env.FAILURES_PLACE;
const CAUSE = "planned failure";
/** How often a waiting handler looks for a repair. */
const POLL_INTERVAL_MS = 200;

const readRules = () => JSON.parse(readFileSync(`${env.FAILURES_FOLDER}/control.json`, "utf8"));

async function isAboveLimit() {
  const { limit } = readRules();
  return limit !== undefined && String(await once(connect(limit, "127.0.0.1"), "data")) !== "y";
}

function ruleFor(key) {
  const rules = readRules();
  return rules[key] ?? rules[place] ?? rules["*"] ?? ["ok", 0];
}

async function handle({ event: { subject: key, position }, segment, signal }) {
  const line = (what) => `${JSON.stringify({ what, place, key, position, segment })}\n`;
  const journal = (what) => appendFileSync(`${env.FAILURES_FOLDER}/journal.ndjson`, line(what));
  journal("begin");
  const [[rule, ms], began] = [ruleFor(key), performance.now()];
  let action = rule;
  while (performance.now() - began < ms && ruleFor(key)[0] === action) {
    if (action === "block") Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, POLL_INTERVAL_MS);
    else await sleep(POLL_INTERVAL_MS);
    if (signal.aborted) journal("cancelled");
    signal.throwIfAborted();
  }
  if (rule.endsWith("-above-limit")) action = (await isAboveLimit()) ? rule.replace("-above-limit", "") : "ok";
  if (action === "crash") process.abort();
  if (action === "panic") throw new Error(CAUSE);
  if (action === "unavailable") throw new Unavailable(1000, CAUSE);
  if (action !== "ok") throw new RetryAfter(200, CAUSE);
  journal("end");
}

const client = new Client();
const create = JSON.parse(env.FAILURES_CREATE);
const concurrency = env.FAILURES_CONCURRENCY ? Number(env.FAILURES_CONCURRENCY) : undefined;
const rateLimit = env.FAILURES_RATE_LIMIT ? Number(env.FAILURES_RATE_LIMIT) : undefined;
await client.work("steps", handle, { create, concurrency, rateLimit });
client.close();
