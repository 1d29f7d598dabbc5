import assert from "node:assert/strict";

import { sql } from "drizzle-orm";
import { drizzle as onSqlite } from "drizzle-orm/better-sqlite3";
import { drizzle as onPostgres } from "drizzle-orm/node-postgres";
import * as pgCore from "drizzle-orm/pg-core";
import * as sqliteCore from "drizzle-orm/sqlite-core";
import { SetAside } from "evener";
import pg from "pg";

import { DATABASES, postgres, seen } from "./databases.mjs";
import { caughtUp, deadLetter, gate, sharedNode, test, until, work } from "./support.mjs";

const { client } = await sharedNode();
const pgRows = pgCore.pgTable("seen", { n: pgCore.integer() });
const KINDS = {
  pg: { drizzle: onPostgres, rows: pgRows, run: (query, then) => query.then(then) },
  "better-sqlite3": {
    drizzle: onSqlite,
    rows: sqliteCore.sqliteTable("seen", { n: sqliteCore.integer() }),
    run: (query, then) => (query.run(), then?.()),
  },
};

const append = (type, ...numbers) => client.append(numbers.map((data) => ({ type, subject: `${data}`, data })));

for (const [kind, { drizzle, rows, run }] of Object.entries(KINDS)) {
  test(`${kind}: Drizzle writes in the worker's transaction, and nests its own`, async ({ t, name }) => {
    const db = await DATABASES[kind]();
    const handler = async ({ event: { data: n }, transaction, replaying }) => {
      await transaction.insert(rows).values({ n });
      if (!replaying) await transaction.transaction((nested) => run(nested.insert(rows).values({ n: 10 * n })));
      const undone = (nested) => run(nested.insert(rows).values({ n: -n }), () => nested.rollback());
      await assert.rejects(async () => transaction.transaction(undone), /Rollback/);
      assert((await transaction.query.rows.findMany()).some((row) => row.n === n));
      if (n === 2) throw new SetAside("planned");
    };
    await append(name, 1, 2, 3);
    const beforeReplay = ({ transaction }) => transaction.delete(rows);
    work(t, client, name, handler, { database: drizzle(db.database, { schema: { rows } }), beforeReplay });
    await caughtUp(client, name);
    assert.deepEqual(await seen(db), [1, 3, 10, 30]);
    await client.admin.processorReset(name, { to: "beginning" });
    await until(async () => `${await seen(db)}` === "1,3");
  });
}

for (const [kind, open] of Object.entries({ pg: (pool) => pool, Drizzle: onPostgres })) {
  test(`${kind}: each call of a shared transaction gets objects of its own`, async ({ t, name }) => {
    const [db, found] = [await postgres(), []];
    const handler = ({ event, transaction }) => {
      for (const it of [transaction, transaction.session ?? {}]) {
        if (it.tenant) found.push(it.tenant);
        it.tenant = event.subject;
      }
    };
    await append(name, 1, 2, 3, 4, 5, 6);
    work(t, client, name, handler, { database: open(db.database), shareTransactions: true });
    await caughtUp(client, name);
    assert.deepEqual(found, []);
  });
}

test("a deadlock that Drizzle has wrapped uses no attempt", async ({ t, name }) => {
  const db = await postgres({ options: "-c deadlock_timeout=10ms" });
  const [locked, codes] = [[gate(t), gate(t)], []];
  await db.query("INSERT INTO seen VALUES (0), (1)");
  const cross = async (nested, n) => {
    await nested.execute(sql`SELECT FROM seen WHERE n = ${n} FOR UPDATE`);
    locked[n].open();
    await locked[1 - n];
    await nested.execute(sql`SELECT FROM seen WHERE n = ${1 - n} FOR UPDATE`);
    await nested.insert(pgRows).values({ n: 10 + n });
  };
  const wrap = (_, handle) => handle().catch((error) => codes.push(error.cause.code));
  const options = { database: onPostgres(db.database), wrap, create: { retry: { attempts: 1 } } };
  for (const n of [0, 1]) {
    await append(`${name}-${n}`, n);
    // After the rollback to the savepoint, only the error says that it was a deadlock.
    work(t, client, `${name}-${n}`, ({ transaction }) => transaction.transaction((it) => cross(it, n)), options);
  }
  for (const n of [0, 1]) await caughtUp(client, `${name}-${n}`);
  assert.deepEqual([await seen(db), codes[0]], [[0, 1, 10, 11], "40P01"]);
});

test("a long query leaves room for the database's message, and its transaction ends", async ({ t, name }) => {
  let kept;
  const handler = ({ transaction }) => (kept = transaction).insert(pgRows).values(Array(300).fill({ n: "x" }));
  await append(name, 1);
  work(t, client, name, handler, { database: onPostgres((await postgres()).database) });
  assert.match((await deadLetter(client, name)).cause, /Failed query.*invalid input syntax/s);
  await assert.rejects(kept.insert(pgRows).values({ n: 1 }).execute(), ({ cause }) => /has ended/.test(cause));
});

test("Drizzle is refused unless it can join the transaction", async ({ name }) => {
  await assert.rejects(client.work(name, () => {}, { database: onPostgres(new pg.Client()) }), /must be a Pool/);
  await assert.rejects(client.work(name, () => {}, { database: { $client: new pg.Pool() } }), /pass its `\$client`/);
});
