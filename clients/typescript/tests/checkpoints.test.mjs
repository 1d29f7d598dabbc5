import assert from "node:assert/strict";
import { once } from "node:events";

import { CHECKPOINT_TABLES, SetAside, Skip, Timer } from "evener";

import { DATABASES, postgres, seen } from "./databases.mjs";
import { caughtUp, deadLetter, gate, sharedNode, test, until, withDeadline, work } from "./support.mjs";

const { client } = await sharedNode();
const append = (type, ...all) => client.append(all.map((data) => ({ type, subject: `${type}-${data % 10}`, data })));
const insert = ({ run }, { transaction, event }) => run(transaction, `INSERT INTO seen VALUES (${event.data})`);

for (const [kind, open] of Object.entries(DATABASES)) {
  test(`${kind}: failures, dead letters and a replay leave each event once`, async ({ t, name }) => {
    const db = await open();
    let [isFixed, replayed] = [false, 0];
    const handler = async (delivery) => {
      const { event, attempt, replaying } = delivery;
      await insert(db, delivery);
      if (event.data === 1 && attempt === 1) throw new Error("once");
      if (event.data === 2 && !isFixed) throw new SetAside("two");
      if (event.data === 3) throw new Skip("three");
      if (replaying) replayed++;
    };
    let hooks = 0;
    const beforeReplay = async ({ transaction }) => {
      await db.run(transaction, ++hooks === 1 ? "INSERT INTO seen VALUES (-1)" : "DELETE FROM seen WHERE n > 0");
      if (hooks === 1) throw new Error("not yet");
    };
    await append(name, 1, 2, 3, 12, 4);
    work(t, client, name, handler, { database: db.database, beforeReplay, create: { segments: 2 } });
    const { sequence } = await deadLetter(client, name);
    await until(async () => `${await seen(db)}` === "1,4");
    isFixed = true;
    await client.admin.deadLetterRetry(name, { sequence });
    await until(async () => (await client.admin.deadLetterList(name)).length === 0);
    await caughtUp(client, name);
    assert.deepEqual(await seen(db), [1, 2, 4, 12]);
    await client.admin.processorReset(name, { to: "beginning" });
    await until(() => replayed === 4);
    await caughtUp(client, name);
    assert.deepEqual(await seen(db), [1, 2, 4, 12]);
  });

  test(`${kind}: a cancelled handler loses its locks and its later writes`, async ({ t, name }) => {
    const [db, stuck] = [await open(), gate(t)];
    let [isCancelled, late] = [false];
    const handler = async (delivery) => {
      await insert(db, delivery);
      if (isCancelled) return;
      if (!delivery.signal.aborted) await once(delivery.signal, "abort");
      isCancelled = true;
      await stuck;
      late = await insert(db, delivery).then(() => "written", () => "refused");
    };
    await append(name, 1);
    work(t, client, name, handler, { database: db.database, create: withDeadline("1s") });
    await until(() => isCancelled);
    await db.query(kind === "pg" ? "BEGIN; LOCK TABLE seen; COMMIT" : "INSERT INTO seen VALUES (0); DELETE FROM seen");
    stuck.open();
    await caughtUp(client, name);
    assert.deepEqual([late, await seen(db)], ["refused", [1]]);
  });

  test(`${kind}: a handler may use savepoints, but neither emit nor commit`, async ({ t, name }) => {
    const db = await open();
    const handler = async (delivery) => {
      const { event, transaction, emit } = delivery;
      await insert(db, delivery);
      if (event.data === 1) emit({ type: "never" });
      if (event.data === 2) await db.run(transaction, "COMMIT; BEGIN");
      if (event.data === 3) await db.run(transaction, "SAVEPOINT own; DELETE FROM seen; ROLLBACK TO own");
      if (event.data === 4) await db.run(transaction, "ROLLBACK");
      if (event.data === 5) emit(Timer.after(name, 0, { type: "never" }));
    };
    await append(name, 1, 2, 3, 4, 5);
    work(t, client, name, handler, { database: db.database });
    await caughtUp(client, name);
    const causes = (await client.admin.deadLetterList(name)).map(({ cause }) => cause).sort();
    assert.match(causes.join("\n"), /^(.*cannot emit.*\n){2}(.*has committed or rolled back.*\n?){2}$/);
    assert.deepEqual(await seen(db), [2, 3]);
  });

  test(`${kind}: tables of a later version are left alone`, async ({ t, name, logged }) => {
    const db = await open();
    for (const statement of CHECKPOINT_TABLES) await db.query(statement);
    await db.query("INSERT INTO evener_checkpoints VALUES ('evener/version', 0, 0, 0, 2, '')");
    await append(name, 1);
    work(t, client, name, (delivery) => insert(db, delivery), { database: db.database });
    await until(() => logged.some((line) => line.includes("tables have version 2")));
    assert.deepEqual(await seen(db), []);
  });
}

test("a stuck handler does not keep other sequences from an SQLite file that the worker opens", async ({ t, name }) => {
  const [db, stuck] = [DATABASES["better-sqlite3, opened by the worker"](), gate(t)];
  const handler = async (delivery) => {
    await insert(db, delivery);
    if (delivery.event.data === 1) await stuck;
  };
  await append(name, 1, 2);
  work(t, client, name, handler, { database: db.database, create: withDeadline("500ms") });
  await until(async () => `${await seen(db)}` === "2");
});

test("a fenced transaction commits nothing, and uses no attempt", async ({ t, name }) => {
  const [db, attempts] = [await postgres(), []];
  const handler = async (delivery) => {
    await insert(db, delivery);
    if (attempts.push(delivery.attempt) === 1) await db.query("DELETE FROM evener_checkpoints");
  };
  await append(name, 1);
  work(t, client, name, handler, { database: db.database });
  await caughtUp(client, name);
  assert.deepEqual([attempts, await seen(db)], [[1, 1], [1]]);
});

test("a commit whose answer is lost is not repeated", async ({ t, name }) => {
  const db = await postgres();
  let calls = 0;
  db.database.on("connect", (connection) => {
    const query = connection.query.bind(connection);
    connection.query = async (sql, values) => {
      const result = await query(sql, values);
      if (sql.text === "COMMIT" && calls === 1 && calls++) throw new Error("the connection was reset");
      return result;
    };
  });
  await append(name, 1);
  work(t, client, name, (delivery) => (calls++, insert(db, delivery)), { database: db.database });
  await caughtUp(client, name);
  assert.deepEqual([calls, await seen(db)], [2, [1]]);
});

test("a worker outlives the loss of its connections to PostgreSQL", async ({ t, name }) => {
  const [db, attempts] = [await postgres(), []];
  const handler = async (delivery) => {
    await insert(db, delivery);
    if (attempts.push(delivery.attempt) > 1) return;
    await db.database.query("SELECT 'leaves an idle connection'");
    const own = `FROM pg_stat_activity WHERE application_name = '${db.schema}'`;
    await db.query(`SELECT pg_terminate_backend(pid, 5000) ${own}`);
  };
  await append(name, 1);
  work(t, client, name, handler, { database: db.database });
  await caughtUp(client, name);
  assert.deepEqual([await seen(db), attempts], [[1], [1, 1]]);
});

test("handlers leave a connection of the pool, and lose their transaction when they end", async ({ t, name }) => {
  const [db, kept] = [await postgres({ max: 2 }), []];
  const handler = async (delivery) => {
    kept.push(delivery);
    await db.database.query("SELECT 1");
    await insert(db, delivery);
  };
  await append(name, 1, 2, 3, 4, 5, 6);
  work(t, client, name, handler, { database: db.database, create: { segments: 8 } });
  await caughtUp(client, name);
  await assert.rejects(insert(db, kept[0]), /has ended/);
  assert.deepEqual(await seen(db), [1, 2, 3, 4, 5, 6]);
});

test("tables go to the first schema of the path, unless release 0.1.0 has made them", async ({ t, name }) => {
  const schemaOf = async (db, processor) => {
    await append(processor, 1);
    work(t, client, processor, (delivery) => insert(db, delivery), { database: db.database });
    await caughtUp(client, processor);
    const table = "FROM pg_class WHERE oid = 'evener_checkpoints'::regclass";
    return (await db.query(`SELECT relnamespace::regnamespace::text AS it ${table}`))[0].it;
  };
  const old = await postgres();
  for (const statement of CHECKPOINT_TABLES) await old.query(statement);
  assert.equal(await schemaOf(await postgres({ path: [old.schema] }), `${name}-guest`), old.schema);
  const later = await postgres({ path: [old.schema] });
  assert.equal(await schemaOf(later, `${name}-later`), later.schema);
});
