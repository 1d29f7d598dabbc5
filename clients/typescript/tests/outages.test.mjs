// Errors of a database that say nothing about the event.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import Database from "better-sqlite3";
import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { RetryAfter, SetAside } from "evener";
import pg from "pg";

import { DATABASES, postgres, seen } from "./databases.mjs";
import { caughtUp, sharedNode, test, until, work } from "./support.mjs";

const { client } = await sharedNode();
/** Linux answers each write to this device with ENOSPC. */
const FULL_DISK = "COPY (SELECT 1) TO '/dev/full'";
const TERMINATE = "SELECT pg_terminate_backend(pg_backend_pid())";
/** A sequence is dead once its event has used an attempt. */
const create = { retry: { first: "10ms", max: "10ms", attempts: 1 } };

/** Has one event meet each fault in turn, and checks that it then takes effect in its first attempt. */
async function survives(t, name, db, faults) {
  const handler = async ({ transaction }) => {
    const run = (statement) => db.run(transaction, statement);
    await faults.shift()?.(run);
    await run("INSERT INTO seen VALUES (1)");
  };
  await client.append({ type: name, subject: name });
  work(t, client, name, handler, { create, database: db.database });
  await caughtUp(client, name);
  assert.deepEqual([await client.admin.deadLetterList(name), faults, await seen(db)], [[], [], [1]]);
}

async function onDrizzle() {
  const db = await postgres();
  return { ...db, database: drizzle(db.database), run: (transaction, text) => transaction.execute(sql.raw(text)) };
}

for (const [kind, open] of Object.entries({ pg: postgres, Drizzle: onDrizzle })) {
  test(`${kind}: a full disk or a lost connection uses no attempt wherever it arises`, async ({ t, name }) => {
    const db = await open();
    for (const [called, body] of Object.entries({ fill: FULL_DISK, lose: TERMINATE.replace("SELECT", "PERFORM") })) {
      await db.query(`CREATE FUNCTION ${called}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ${body}; END $$`);
    }
    const trigger = (when, called) => (run) =>
      run(`CREATE CONSTRAINT TRIGGER fail AFTER ${when} FOR EACH ROW EXECUTE FUNCTION ${called}()`);
    const wrap = (cause) => Promise.reject(new Error("wrapped", { cause }));
    await survives(t, name, db, [
      // Only the first attempt updates the row: later ones are recorded as letters.
      trigger("UPDATE ON evener_checkpoints", "fill"),
      (run) => run(FULL_DISK),
      (run) => run(`SAVEPOINT own; ${FULL_DISK}`).finally(() => run("ROLLBACK TO own")).catch(wrap),
      (run) => run(FULL_DISK).catch(() => {}),
      (run) => run(TERMINATE),
      (run) => run(TERMINATE).catch(() => {}),
      (run) => run("SET transaction_read_only = on"),
      trigger("INSERT ON seen INITIALLY DEFERRED", "fill"),
      trigger("INSERT ON seen INITIALLY DEFERRED", "lose"),
    ]);
  });
}

for (const [kind, open] of Object.entries(DATABASES).filter(([kind]) => kind.includes("opened by the worker"))) {
  test(`${kind}: a full or read-only file uses no attempt, and is opened again`, async ({ t, name }) => {
    // Both settings last as long as their connection.
    await survives(t, name, open(), [
      (run) => run("PRAGMA max_page_count = 1; CREATE TABLE large AS SELECT zeroblob(100000)"),
      (run) => run("PRAGMA query_only = ON"),
    ]);
  });
}

test("a handler with its own connections uses attempts, and its pool recovers", async ({ t, name }) => {
  const [db, faults, attempts] = [await postgres(), [FULL_DISK, TERMINATE], []];
  const handler = async ({ attempt }) => {
    attempts.push(attempt);
    await db.database.query(faults.shift() ?? "INSERT INTO seen VALUES (1)");
  };
  await client.append({ type: name, subject: name });
  work(t, client, name, handler, { create: { retry: { ...create.retry, attempts: 3 } } });
  await until(async () => (await seen(db)).length > 0);
  assert.deepEqual(attempts, [1, 2, 3]);
});

test("a failure to connect, and a missing or damaged file, use no attempt of an exact projection", async ({ t, name }) => {
  const [db, folder] = [await postgres(), mkdtempSync(join(tmpdir(), "evener-outage-"))];
  t.after(() => rmSync(folder, { recursive: true }));
  writeFileSync(join(folder, "other"), "x".repeat(4096));
  const missing = new URL(db.database.options.connectionString);
  missing.pathname = "/missing";
  const faults = [
    () => new pg.Pool({ host: folder }).query("SELECT 1"),
    () => drizzle(new pg.Pool({ host: folder })).execute(sql`SELECT 1`),
    () => new pg.Pool({ connectionString: missing.href }).query("SELECT 1"),
    () => new Database(join(folder, "missing"), { fileMustExist: true }),
    () => new Database(join(folder, "other")).exec("CREATE TABLE seen (n INTEGER)"),
  ];
  await survives(t, name, db, faults);
});

test("what one event can cause stays its failure", async ({ t, name }) => {
  const db = await postgres();
  const decide = (verdict) => (run) =>
    run(`SAVEPOINT own; ${FULL_DISK}`)
      .finally(() => run("ROLLBACK TO own"))
      .catch((cause) => Promise.reject(verdict(cause)));
  const failures = {
    data: (run) => run("SELECT 1 / 0"),
    parameters: (run) => run("SELECT $1::int", [1, 2]),
    statement_timeout: (run) => run("SET LOCAL statement_timeout = 1; SELECT pg_sleep(10)"),
    program_limit_exceeded: (run) => run("SELECT repeat('x', 2000000000)"),
    locks: (run) => run("SELECT count(pg_advisory_xact_lock(n)) FROM generate_series(1, 100000) AS n"),
    idle: async (run) => {
      const { rows } = await run("SELECT pg_backend_pid() AS pid");
      await run("SET LOCAL idle_in_transaction_session_timeout = 1");
      await until(async () => (await db.query(`SELECT FROM pg_stat_activity WHERE pid = ${rows[0].pid}`)).length === 0);
    },
    foreign: () => Promise.reject(Object.assign(new Error("of another service"), { code: "53100" })),
    RetryAfter: decide((cause) => new RetryAfter(1, "decided", { cause })),
    SetAside: decide((cause) => new SetAside("decided", { cause })),
  };
  // Without successes of as many other sequences, these failures would look like an outage.
  const subjects = Object.keys(failures).flatMap((key) => [key, `good-${key}`]);
  await client.append(subjects.map((subject) => ({ type: name, subject })));
  const handler = ({ event, transaction }) => failures[event.subject]?.((...args) => transaction.query(...args));
  work(t, client, name, handler, { create: { ...create, segments: 1 }, database: db.database });
  await caughtUp(client, name);
  const dead = (await client.admin.deadLetterList(name)).map(({ sequence }) => sequence);
  assert.deepEqual(dead.sort(), Object.keys(failures).sort());
});
