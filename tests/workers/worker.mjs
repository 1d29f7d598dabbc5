// The TypeScript worker of the conformance suite. Its environment says what it does.

import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, RetryAfter } from "evener";

const { env } = process;
const worker = env.EVENER_WORKER || String(process.pid);
const size = Math.min(Number(env.WORKER_BATCH || 1), 256);
const table = env.WORKER_TABLE || "steps";
const create = { types: ["step"], ...JSON.parse(env.WORKER_CREATE || "{}") };
/** The handlers ignore other types, as a `switch` on the type does. */
const isKnown = (event) => create.types.includes(event.type);

/** Returns the option `database`, and the functions that write with its transactions. */
async function connect(url) {
  if (!url) return {};
  if (!url.startsWith("sqlite:")) {
    const { default: pg } = await import("pg");
    const columns = "SELECT * FROM unnest($1::bigint[], $2::text[], $3::bigint[], $4::text[])";
    const insert = (transaction, rows) => {
      const values = [0, 1, 2, 3].map((nth) => rows.map((row) => row[nth]));
      return transaction.query(`INSERT INTO ${table} (position, key, n, worker) ${columns}`, values);
    };
    const clear = (transaction, from) => transaction.query(`DELETE FROM ${table} WHERE position >= $1`, [from]);
    return { database: new pg.Pool({ connectionString: url, max: 17 }), insert, clear };
  }
  const { DatabaseSync } = await import("node:sqlite");
  const insert = (transaction, rows) => {
    const values = rows.map(() => "(?, ?, ?, ?)").join();
    transaction.prepare(`INSERT INTO ${table} (position, key, n, worker) VALUES ${values}`).run(...rows.flat());
  };
  const clear = (transaction, from) => transaction.prepare(`DELETE FROM ${table} WHERE position >= ?`).run(from);
  return { database: () => new DatabaseSync(url.slice("sqlite:".length)), insert, clear };
}

const { database, insert, clear } = await connect(env.WORKER_DATABASE);

function journal(what, { segment, mask, epoch, attempt, replaying, timeLeft }, events) {
  if (!env.WORKER_JOURNAL) return;
  const deadline_ms = Number.isFinite(timeLeft()) ? Math.floor(timeLeft()) : null;
  const common = { segment, mask, epoch, attempt, replaying, deadline_ms, at_us: microseconds() };
  const line = ({ position, subject }) => `${JSON.stringify({ what, worker, position, key: subject, ...common })}\n`;
  appendFileSync(env.WORKER_JOURNAL, events.map(line).join(""));
}

/** Returns the system clock. `Date` has only milliseconds, and the precise clock does not follow adjustments. */
function microseconds() {
  const [coarse, precise] = [Date.now(), performance.timeOrigin + performance.now()];
  return Math.floor(1000 * Math.min(Math.max(precise, coarse), coarse + 0.999));
}

/** Runs the steps of a handler between its lines in the journal. */
async function journalled(delivery, events, steps) {
  journal("begin", delivery, events);
  while (env.WORKER_HANG && existsSync(env.WORKER_HANG)) await sleep(20);
  try {
    await steps();
  } catch (error) {
    journal(error.name === "AbortError" ? "cancelled" : "failed", delivery, events);
    throw error;
  }
  journal("end", delivery, events);
}

function write({ transaction }, events) {
  return insert?.(transaction, events.map(({ position, subject, data }) => [position, subject, data.n, worker]));
}

function handle(delivery) {
  const { event, attempt, signal } = delivery;
  if (!isKnown(event)) return;
  const { extend_ms, sleep_ms, block_ms, fail = 0, retry_after_ms, emit_bytes, crash } = event.data;
  return journalled(delivery, [event], async () => {
    if (extend_ms) await delivery.extend(extend_ms);
    if (sleep_ms && attempt === 1) await sleep(sleep_ms, undefined, { signal });
    if (block_ms && attempt === 1) await sleep(block_ms);
    await write(delivery, [event]);
    if (crash) process.kill(process.pid, "SIGKILL");
    if (attempt <= fail && retry_after_ms != null) throw new RetryAfter(retry_after_ms, "planned");
    if (attempt <= fail) throw new Error("planned");
    if (emit_bytes && !database) delivery.emit({ type: "big", data: "x".repeat(emit_bytes) });
  });
}

function batch(delivery) {
  const { signal } = delivery;
  const events = delivery.events.filter(isKnown);
  if (events.length === 0) return;
  return journalled(delivery, events, async () => {
    const wait = events.reduce((sum, { data }) => sum + (data.sleep_ms ?? 0), 0);
    if (wait > 0) await sleep(wait, undefined, { signal });
    await write(delivery, events);
  });
}

const client = new Client();
await client.work(env.WORKER_PROCESSOR, size > 1 ? { batch, size } : handle, {
  create,
  concurrency: env.WORKER_CONCURRENCY ? Number(env.WORKER_CONCURRENCY) : undefined,
  database,
  shareTransactions: !env.WORKER_NO_SHARING,
  beforeReplay: clear && !env.WORKER_NO_HOOK ? ({ transaction, from }) => clear(transaction, from) : undefined,
});
client.close();
await database?.end?.();
