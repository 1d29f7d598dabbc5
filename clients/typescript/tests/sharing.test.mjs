// Waiting events that share a transaction, and handlers that misuse it.

import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";

import { DATABASES, postgres, seen } from "./databases.mjs";
import { caughtUp, sharedNode, test, withDeadline, work } from "./support.mjs";

const { client } = await sharedNode();
const ALL = [...Array(12).keys()];
/** The second transaction has the events 1 to 4, unless the first one was slow. */
const ODD = 3;
const insert = ({ run }, { transaction, event }) => run(transaction, `INSERT INTO seen VALUES (${event.data})`);

/** Handles a backlog, and returns its first position. */
async function project({ t, name }, { database }, handler, options, all = ALL) {
  const { first } = await client.append(all.map((data) => ({ type: name, subject: `s${data}`, data })));
  const create = { retry: { attempts: 1 } };
  work(t, client, name, handler, { database, shareTransactions: true, create, ...options });
  await caughtUp(client, name);
  return first;
}

async function checkOnlyOddFailed({ name }, db) {
  assert.deepEqual(await seen(db), ALL.toSpliced(ODD, 1));
  assert.deepEqual((await client.admin.deadLetterList(name)).map(({ sequence }) => sequence), [`s${ODD}`]);
}

for (const [options, shares] of [
  [{ shareTransactions: undefined }, false],
  [{ shareTransactions: true }, true],
  [{ shareTransactions: true, transactionPerEvent: true }, false],
  [{ shareTransactions: undefined, transactionPerEvent: false }, false],
]) {
  test(`with ${JSON.stringify(options)}, events ${shares ? "share a" : "have their own"} transaction`, async (it) => {
    const db = await postgres();
    await project(it, db, (delivery) => insert(db, delivery), options);
    assert.deepEqual(await seen(db), ALL);
    assert.equal((await db.query("SELECT DISTINCT xmin::text FROM seen")).length < ALL.length, shares);
  });
}

for (const [kind, open] of Object.entries(DATABASES)) {
  test(`${kind}: by default, another connection sees the rows of all earlier events`, async (context) => {
    const [db, counts] = [await open(), []];
    const handler = async (delivery) => {
      counts.push((await seen(db)).length);
      await insert(db, delivery);
    };
    await project(context, db, handler, { shareTransactions: undefined });
    assert.deepEqual(counts, ALL);
  });
}

for (const [kind, open] of Object.entries(DATABASES)) {
  for (const statement of ["COMMIT", "ROLLBACK"]) {
    test(`${kind}: a ${statement} harms no other event`, async (context) => {
      const db = await open();
      await project(context, db, (delivery) => {
        if (delivery.event.data !== ODD) return insert(db, delivery);
        const running = db.run(delivery.transaction, statement);
        // A statement that is not awaited runs after its handler has returned.
        return kind === "pg" ? void running.catch(() => {}) : running;
      });
      await checkOnlyOddFailed(context, db);
    });
  }
}

test("without foreign keys, a COMMIT harms no other event either", async (context) => {
  const db = DATABASES["better-sqlite3"]();
  db.database.exec("PRAGMA foreign_keys = OFF");
  await project(context, db, (it) => (it.event.data === ODD ? db.run(it.transaction, "COMMIT") : insert(db, it)));
  await checkOnlyOddFailed(context, db);
});

test("the next handler cannot hide a swallowed error, and only its event is blamed", async (context) => {
  const db = await postgres();
  const first = await project(context, db, async (delivery) => {
    const { query } = delivery.transaction;
    await query("SAVEPOINT own").then(() => insert(db, delivery), () => query("ROLLBACK TO own"));
    if (delivery.event.data === ODD) await query("SELECT 1 / 0").catch(() => {});
  });
  await checkOnlyOddFailed(context, db);
  assert.deepEqual(context.logged.join().match(/\w+ at position \d+/g), [`event at position ${first + ODD}`]);
});

test("a handler cannot use its transaction during the next call", async (context) => {
  const db = await postgres();
  let kept;
  await project(context, db, async (delivery) => {
    if (kept) await assert.rejects(insert(db, kept), /has ended/);
    await insert(db, (kept = delivery));
  });
  assert.deepEqual(await seen(db), ALL);
});

test("no handler is called after a cancellation", async (context) => {
  const db = await postgres();
  let [hasWaited, late] = [false, 0];
  const handler = async (delivery) => {
    if (delivery.signal.aborted) late++;
    await insert(db, delivery);
    if (delivery.event.data !== ODD || hasWaited) return;
    hasWaited = true;
    if (!delivery.signal.aborted) await once(delivery.signal, "abort");
  };
  await project(context, db, handler, { create: withDeadline("2s") });
  assert.deepEqual([await seen(db), late], [ALL, 0]);
});

test("a transaction that becomes slow is repeated event by event", async (context) => {
  const [db, calls, all] = [await postgres(), [], [...Array(100).keys()]];
  const repeated = () => calls.filter(({ n }, nth) => calls.findIndex((it) => it.n === n) < nth);
  const callsIn = ({ id }) => calls.filter((it) => it.id === id);
  // The size of a transaction depends on the time of the last one, so a second call may have no third.
  const handler = async (delivery) => {
    const [{ id }] = (await delivery.transaction.query("SELECT txid_current() AS id")).rows;
    calls.push({ id, n: delivery.event.data });
    if (callsIn({ id }).length === 2 && repeated().length === 0) await setTimeout(2100);
    await insert(db, delivery);
  };
  await project(context, db, handler, {}, all);
  assert.deepEqual(await seen(db), all);
  assert.deepEqual(repeated().slice(0, 2).map((it) => callsIn(it).length), [1, 1]);
  assert.equal(callsIn(calls.find(({ n }) => n === repeated()[0].n)).length, 2);
});
