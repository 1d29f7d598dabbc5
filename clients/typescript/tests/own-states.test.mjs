// The state of a process manager comes with its deliveries.

import assert from "node:assert/strict";

import { sharedNode, test, until, work } from "./support.mjs";

const { client } = await sharedNode();
const COUNT = { initial: () => 0, evolve: (count) => count + 1 };
const steps = (type, keys) => keys.map((key) => ({ type, key }));

/** Returns the calls of an aggregate, and a count that grows whenever one of them needs a server. */
function countingReads(aggregate) {
  const counted = { reads: 0 };
  const { servers } = client;
  const reader = Object.create(client, { servers: { get: () => (counted.reads++, servers) } });
  return Object.assign(counted, { aggregate: reader.aggregate(aggregate) });
}

test("a manager with up to 128 records makes no read call, unless they are too long", async ({ t, name }) => {
  const [counted, seen] = [countingReads(COUNT), []];
  await client.append(steps(name, Array(131).fill("a")));
  const manager = counted.aggregate.manager((_, own) => {
    seen.push([own.state, counted.reads > 0]);
    own.record({ type: "counted", data: own.state === 128 ? "x".repeat(128 << 10) : 1 });
  });
  work(t, client, name, manager);
  await until(() => seen.length === 131);
  assert.deepEqual(seen, Array.from({ length: 131 }, (_, records) => [records, records > 128]));
});
