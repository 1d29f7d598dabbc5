// A wait for a processor, and the reset of a projection that nothing clears.

import assert from "node:assert/strict";

import { SetAside } from "evener";

import { postgres, seen } from "./databases.mjs";
import { sharedNode, test, until, work } from "./support.mjs";

const { client } = await sharedNode();

test("a wait waits for retries, and fails on dead sequences", async ({ t, name }) => {
  const { first } = await client.append(["good", "retried", "dead"].map((subject) => ({ type: name, subject })));
  const handler = ({ event }) => {
    if (event.subject !== "good") throw event.subject === "dead" ? new SetAside("a bug") : new Error("later");
  };
  work(t, client, name, handler, { create: { retry: { first: "1h" } } });
  await until(async () => (await client.admin.deadLetterList(name)).length === 2);
  await client.caughtUp(name, { position: first + 1 });
  const retried = client.caughtUp(name, { position: first + 2, timeout: 300 });
  await assert.rejects(retried, { code: "EV0606", message: /within 300 ms: \w+ retries events: .*later/ });
  const dead = { code: "EV0608", message: /has 1 dead sequence: .*a bug/, hint: /evener dead-letter list/ };
  await assert.rejects(client.caughtUp(name), dead);
  await client.admin.deadLetterSkip(name, { all: true });
  assert.equal((await client.caughtUp(name)).name, name);
});

test("a timeout names what blocks the processor", async ({ name }) => {
  await client.admin.processorCreate(name, { remote: true, types: [name] });
  await client.admin.processorPause(name);
  await client.append({ type: name });
  const paused = { code: "EV0606", message: /within 0 ms: \w+ is paused/, hint: /evener processor resume/ };
  await assert.rejects(client.caughtUp(name, { timeout: 0 }), paused);
});

test("a long wait keeps its position", async ({ t, name }) => {
  await client.admin.processorCreate(name, { remote: true, types: [name] });
  const { next } = await client.append({ type: name, subject: "first" });
  const requests = t.mock.method(client.admin, "waitCaughtUp");
  const waiting = client.caughtUp(name);
  await until(() => requests.mock.callCount() > 1);
  await client.append({ type: name, subject: "later" });
  const count = requests.mock.callCount();
  await until(() => requests.mock.callCount() > count);
  work(t, client, name, ({ event }) => {
    if (event.subject === "later") throw new SetAside("not waited for");
  });
  await waiting;
  assert.equal(requests.mock.calls.at(-1).arguments[1].position, next);
});

test("a reset without beforeReplay needs cleared tables", async ({ t, name }) => {
  const db = await postgres();
  await client.append([{ type: name }]);
  const handler = ({ transaction }) => db.run(transaction, "INSERT INTO seen VALUES (1)");
  work(t, client, name, handler, { database: db.database, afterReplay: () => {} });
  await until(() => client.caughtUp(name));
  await assert.rejects(client.admin.processorReset(name, { to: "beginning" }), { code: "EV0314" });
  await client.admin.processorReset(name, { to: "beginning", tables_cleared: true });
  await client.caughtUp(name);
  assert.deepEqual(await seen(db), [1, 1]);
});
