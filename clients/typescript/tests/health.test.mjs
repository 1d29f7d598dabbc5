// The health check of a client's workers.

import assert from "node:assert/strict";

import { Client } from "evener";

import { gate, proxy, sharedNode, test, until, work } from "./support.mjs";

const node = await sharedNode();

function connect(t, ...addresses) {
  const client = new Client(...addresses);
  t.after(() => client.close());
  return client;
}

test("a client without workers is not healthy", async ({ t, name }) => {
  const client = connect(t, node.url);
  await client.head();
  await assert.rejects(client.work(name, () => {}, { create: false }), { code: "EV0300" });
  assert.equal(client.isHealthy(), false);
});

test("a worker is healthy while a node has accepted it", async ({ t, name }) => {
  const [opened, never] = [gate(t), new Promise(() => {})];
  const [reachable, silent] = [await proxy(t, node.url, opened), await proxy(t, node.url, never)];
  const client = connect(t, reachable.address, silent.address);
  work(t, client.typed(), name, () => {});
  assert.equal(client.isHealthy(), false);
  opened.open();
  await until(() => client.isHealthy());
  reachable.cut();
  await until(() => !client.isHealthy());
  await until(() => client.isHealthy());
});

test("a worker that stops is not healthy, and counts until it has ended", async ({ t, name }) => {
  const [client, begun, mayEnd] = [connect(t, node.url), gate(t), gate(t)];
  work(t, client, `${name}-steady`, () => {});
  await until(() => client.isHealthy());
  await client.append({ type: name });
  const stop = work(t, client, name, () => (begun.open(), mayEnd));
  await begun;
  assert.equal(client.isHealthy(), true);
  const stopped = stop();
  assert.equal(client.isHealthy(), false);
  mayEnd.open();
  await stopped;
  assert.equal(client.isHealthy(), true);
});
