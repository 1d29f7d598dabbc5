// The databases are real. The node is a mock, which shows each answer as it is sent.

import assert from "node:assert/strict";

import { CHECKPOINT_TABLES, Skip } from "evener";

import { DATABASES, postgres, seen } from "./databases.mjs";
import { gate, mockNode, test, until, v1, work } from "./support.mjs";

const CLUSTER = "00000000-0000-0000-0000-000000000000";
const raise = (code) => `DO $$ BEGIN RAISE 'planned' USING ERRCODE = '${code}'; END $$`;
const isolated = (level) => postgres({ max: 9, options: `-c default_transaction_isolation=${level}` });

/** Runs the handlers at the same time, each in a segment of its own, and returns their verdicts. */
async function verdicts(t, db, handlers) {
  for (const statement of CHECKPOINT_TABLES) await db.query(statement);
  const rows = handlers.map((_, segment) => `('p', ${segment}, 7, 1, 0, '${CLUSTER}')`);
  await db.query(`INSERT INTO evener_checkpoints VALUES ${rows}; ANALYZE evener_checkpoints`);
  const answers = [];
  const deliver = (call) => {
    call.on("data", ({ answer, stop }) => (answer ? answers.push(answer) : stop && call.end()));
    call.write({ accepted: { checkpoint: true, deadlines: true } });
    for (const segment of handlers.keys()) {
      const save = { epoch: 1, parts: [{ segment, mask: 7, from: 0, to: 1 }] };
      call.write({ delivery: { delivery: segment + 1, segment, save, event: { event: { type: "p" } } } });
    }
  };
  const handler = ({ segment, transaction }) => handlers[segment]((sql) => db.run(transaction, sql));
  const stop = work(t, await mockNode(t, v1.Processing, { work: deliver }), "p", handler, { database: db.database });
  await until(() => answers.length === handlers.length);
  await stop();
  answers.sort((left, right) => left.delivery - right.delivery);
  return answers.map(({ verdict, conflict }) => verdict.replace("VERDICT_", "") + (conflict ? " conflict" : ""));
}

/** Returns a function whose promise resolves once it was called so many times. */
function barrier(t, count) {
  const all = gate(t);
  return () => (--count === 0 && all.open(), all);
}

for (const level of ["serializable", "repeatable\\ read"]) {
  test(`${level}: segments do not conflict over their checkpoints`, async ({ t }) => {
    const [db, meet] = [await isolated(level), barrier(t, 8)];
    const handler = async (run) => {
      await run("INSERT INTO seen VALUES (1)");
      await meet();
      assert.equal((await run("SHOW transaction_isolation")).rows[0].transaction_isolation, level.replace("\\", ""));
    };
    assert.deepEqual(await verdicts(t, db, Array(8).fill(handler)), Array(8).fill("HANDLED"));
  });
}

test("the loser of a write skew reports a conflict", async ({ t, logged }) => {
  const [db, meet] = [await isolated("serializable"), barrier(t, 2)];
  const handler = (run) => run("INSERT INTO seen SELECT count(*) FROM seen").then(meet);
  assert.deepEqual((await verdicts(t, db, [handler, handler])).sort(), ["HANDLED", "RETRY conflict"]);
  assert.deepEqual([await seen(db), logged], [[0], []]);
});

for (const code of ["40001", "40P01", "55P03"]) {
  test(`${code} is a conflict if it is thrown, wrapped, swallowed, or fails the commit`, async ({ t, logged }) => {
    const db = await postgres();
    await db.query(`CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS ${raise(code).slice(3)};
      CREATE CONSTRAINT TRIGGER late AFTER INSERT ON seen INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fail()`);
    const wrap = (cause) => Promise.reject(new Error("wrapped", { cause: new AggregateError([cause]) }));
    const handlers = [
      (run) => run(raise(code)),
      (run) => run(`SAVEPOINT own; ${raise(code)}`).finally(() => run("ROLLBACK TO own")).catch(wrap),
      (run) => run(raise(code)).catch(() => {}),
      (run) => run(raise(code)).catch(() => run("SELECT 1")),
      (run) => run(raise(code)).catch(() => Promise.reject(new Skip("any failure"))),
      (run) => run("INSERT INTO seen VALUES (1)"),
    ];
    assert.deepEqual([await verdicts(t, db, handlers), logged], [Array(6).fill("RETRY conflict"), []]);
  });
}

test("other failures are no conflicts, even after one that the handler has recovered from", async ({ t }) => {
  const recover = (run) => run(`SAVEPOINT own; ${raise("55P03")}`).catch(() => run("ROLLBACK TO own"));
  const handlers = [recover, (run) => recover(run).then(() => run(raise("23505")))];
  assert.deepEqual(await verdicts(t, await postgres(), handlers), ["HANDLED", "RETRY"]);
});

for (const [kind, open] of Object.entries(DATABASES).filter(([kind]) => kind !== "pg")) {
  test(`${kind}: a locked file is a conflict`, async ({ t }) => {
    const db = open();
    const handlers = [() => db.query("PRAGMA busy_timeout = 0; DELETE FROM seen"), (run) => run("nonsense")];
    assert.deepEqual(await verdicts(t, db, handlers), ["RETRY conflict", "RETRY"]);
  });
}

test("connections that a failover has left read-only are replaced", async ({ t }) => {
  const db = await postgres();
  await Promise.all([1, 2, 3].map(() => db.database.query("SET default_transaction_read_only = on")));
  assert.deepEqual(await verdicts(t, db, [(run) => run("INSERT INTO seen VALUES (1)")]), ["HANDLED"]);
});
