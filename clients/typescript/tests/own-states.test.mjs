// The state of a process manager comes with its deliveries.

import assert from "node:assert/strict";

import { gate, sharedNode, test, until, work } from "./support.mjs";

const { client, url } = await sharedNode();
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

test("a state that waits in a run is discarded when its events are erased", async ({ t, name }) => {
  const [blocked, seen] = [gate(t), []];
  const keys = Array.from({ length: 200 }, (_, nth) => `k${nth}`);
  const manager = client.aggregate(COUNT).manager(async ({ event }, own) => {
    if (event.data === "second") seen.push(event.key);
    if (event.data === "block") await (seen.push("blocked"), blocked);
    own.record({ type: "counted" });
  });
  work(t, client, name, manager, { create: { segments: 1, retry: { attempts: 1 } } });
  // These make the runs long.
  await client.append(steps(name, keys));
  await until(async () => (await client.read({ stream: `${name}/k199` }).all()).length === 1);
  await client.append([{ type: name, key: "k0", data: "block" }, { type: name, key: "k1", data: "second" }]);
  await until(() => seen.length === 1);
  const body = JSON.stringify({ stream: `${name}/k1`, reason: "a test" });
  const headers = { "content-type": "application/json" };
  assert.ok((await fetch(`${url}/erasures`, { method: "POST", headers, body })).ok);
  blocked.open();
  const [letter] = await until(async () => {
    const all = await (await fetch(`${url}/processors/${name}/dead-letters`)).json();
    return (all.length > 0 || seen.length > 1) && all;
  });
  assert.deepEqual([seen, /EV0111/.test(letter?.cause)], [["blocked"], true]);
});
