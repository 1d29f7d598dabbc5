// Test nodes that run workers and skip time.

import assert from "node:assert/strict";

import { SetAside, Timer } from "evener";
import { startNode } from "evener/testing";

import { gate, test } from "./support.mjs";

const DAY = 86_400_000;

async function ownNode(t, options) {
  const node = await startNode(options);
  t.after(node.stop);
  return node;
}

test("advances add up, and fire the timers that handlers set on the way", async ({ t }) => {
  const { client, run, advance, settle, now } = await ownNode(t);
  const [start, days] = [await now(), []];
  await run("renewals", ({ event, emit }) => {
    days.push(Math.round((event.recordedMs - start) / DAY));
    emit(Timer.after("renew", 30 * DAY, { type: "renewed" }));
  });
  await client.append({ type: "subscribed" });
  await settle();
  assert.deepEqual(days, [0]);
  await advance(29 * DAY);
  assert.deepEqual(days, [0]);
  await advance(62 * DAY);
  assert.deepEqual([days, Math.round(((await now()) - start) / DAY)], [[0, 30, 60, 90], 91]);
});

test("`settle` reports a failure, a crash, and what it waits for", async ({ t }) => {
  const { client, run, settle } = await ownNode(t);
  await run("mails", () => Promise.reject(new SetAside("no mailbox")));
  await client.append({ type: "placed" });
  await assert.rejects(settle(), { code: "EV0312", message: /no mailbox/ });
  await settle({ allowFailures: true });
  await client.admin.processorDelete("mails");
  // An accepted worker fails only if it is refused after a lost connection.
  const [work, crash] = [client.work.bind(client), gate(t)];
  t.mock.method(client, "work", (...args) => Promise.race([work(...args), crash.then(assert.fail)]), { times: 1 });
  await run("crashing", () => {}, { create: { types: ["none"] } });
  crash.open("planned");
  await assert.rejects(settle(), /the worker of crashing has crashed: planned/);
  await assert.rejects(run("missing", () => {}, { create: false }), { code: "EV0300" });
  await (await run("stopped", () => {})).stop();
  await client.append({ type: "placed" });
  await assert.rejects(settle({ timeout: 1 }), { code: "EV0606", message: /stopped/ });
});

test("a processor emits to another context, and its events name their cause", async ({ t }) => {
  const { client, run, settle } = await ownNode(t);
  await client.admin.contextCreate("shared");
  const publish = ({ emit }) => emit({ type: "public" }, { type: "own", extensions: { causationid: "mine" } });
  await run("publish", publish, { create: { emit_to: "shared" } });
  await client.typed().append({ type: "private", id: "a", extensions: { correlationid: "request" } });
  await settle();
  const events = await client.typed().read({ context: "shared" }).all();
  const ids = events.map(({ extensions }) => [extensions.causationid, extensions.correlationid]);
  assert.deepEqual([ids, await client.head()], [[["a", "request"], ["mine", "request"]], 1]);
  await client.admin.contextCreate("other");
  await assert.rejects(run("publish", publish, { create: { emit_to: "other" } }), /emit/);
});

test("a node stops although a handler is stuck", async ({ t }) => {
  const { client, run, stop, url } = await ownNode(t);
  const [begun, stuck] = [gate(t), gate(t)];
  await run("stuck", () => (begun.open(), stuck));
  await client.append({ type: "placed" });
  await begun;
  await stop();
  await assert.rejects(fetch(url));
});
