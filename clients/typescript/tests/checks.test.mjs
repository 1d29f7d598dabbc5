// The node's check of a database does not queue behind handlers. The node is a mock, which asks at a chosen moment.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { CHECKPOINT_TABLES } from "evener";

import { DATABASES } from "./databases.mjs";
import { gate, mockNode, test, until, v1, work } from "./support.mjs";

const CLUSTER = "00000000-0000-0000-0000-000000000000";
const SEGMENTS = [...Array(16).keys()];
const BATCH_TIME = 420;

async function prepared(open) {
  const db = await open();
  for (const statement of CHECKPOINT_TABLES) await db.query(statement);
  await db.query(`INSERT INTO evener_checkpoints VALUES ${SEGMENTS.map((n) => `('p', ${n}, 15, 1, 0, '${CLUSTER}')`)}`);
  return db;
}

/** Starts a worker that gets a batch for each of these segments. Returns a function that checks its database. */
async function start(t, database, segments, batch) {
  const [connected, answered] = [gate(t), gate(t)];
  const deliver = (call) => {
    call.on("data", ({ tables, stop }) => (tables ? answered.open(tables) : stop && call.end()));
    call.write({ accepted: { checkpoint: true, deadlines: true } });
    for (const segment of segments) {
      const save = { epoch: 1, parts: [{ segment, mask: 15, from: 0, to: 1 }] };
      call.write({ delivery: { delivery: segment + 1, segment, save, event: { event: { type: "p" } } } });
    }
    connected.open(call);
  };
  work(t, await mockNode(t, v1.Processing, { work: deliver }), "p", { batch }, { database });
  const call = await connected;
  return async () => {
    call.write({ claim: { number: 100 } });
    const { error, rows } = await answered;
    assert.deepEqual([error, rows?.length], [undefined, SEGMENTS.length]);
  };
}

const HANDLERS = {
  waiting: () => sleep(BATCH_TIME),
  blocking: () => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, BATCH_TIME),
};
const POOLS = { "pg with one connection": () => DATABASES.pg({ max: 1 }) };

for (const [kind, open] of Object.entries({ ...POOLS, ...DATABASES })) {
  for (const [how, handle] of Object.entries(HANDLERS)) {
    test(`${kind}: a check overtakes ${how} handlers`, async ({ t }) => {
      let calls = 0;
      const check = await start(t, (await prepared(open)).database, SEGMENTS, () => (calls++, handle()));
      await until(() => calls > 0);
      const before = calls;
      await check();
      assert(calls - before <= 6, `${calls - before} handlers began before the check ended`);
    });
  }
}

for (const [kind, open] of Object.entries(DATABASES).filter(([kind]) => kind.endsWith("opened by the worker"))) {
  test(`${kind}: a check does not wait for a handler on another connection`, async ({ t }) => {
    const [{ database }, begun, finished] = [await prepared(open), gate(t), gate(t)];
    await start(t, database, [0], () => (begun.open(), finished));
    await begun;
    const check = await start(t, () => database(), [], () => {});
    await check();
  });
}
