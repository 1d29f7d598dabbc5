// A function whose body did not run has not succeeded.

import assert from "node:assert/strict";

import { caughtUp, sharedNode, test, until, work } from "./support.mjs";

const { client } = await sharedNode();
const GENERATORS = [function* () {}, async function* () {}];
const nothing = () => {};
const counts = client.aggregate({ initial: () => 0, evolve: (count) => count + 1 });

test("a generator function is refused at the start", async ({ name }) => {
  const signal = AbortSignal.timeout(5000);
  for (const given of GENERATORS) {
    for (const handler of [given, { batch: given }, { components: { c: given } }]) {
      await assert.rejects(async () => client.work(name, handler, { signal }), /generator function/);
    }
    for (const option of ["beforeReplay", "afterReplay", "wrap"]) {
      await assert.rejects(async () => client.work(name, nothing, { signal, [option]: given }), /generator function/);
    }
    assert.throws(() => counts.manager(given), /generator function/);
    assert.throws(() => client.aggregate({ initial: () => 0, evolve: given }), /generator function/);
  }
});

const hidden = ({ event, events = [event] }) => GENERATORS[events[0].data]();
for (const [kind, [handler, options]] of Object.entries({
  handler: [hidden],
  "async handler": [async (delivery) => hidden(delivery)],
  "wrapped handler": [hidden, { wrap: (_, handle) => handle() }],
  batch: [{ batch: hidden }],
  manager: [counts.manager(hidden)],
})) {
  test(`${kind}: a hidden generator fails its event`, async ({ t, name }) => {
    await client.append([0, 1].map((data) => ({ type: name, subject: `${name}-${data}`, data })));
    work(t, client, name, handler, options);
    await caughtUp(client, name);
    const letters = await client.admin.deadLetterList(name);
    assert.deepEqual(letters.map(({ cause }) => cause.includes("body has not run")), [true, true]);
  });
}

test("a hook that hides a generator keeps its replay from beginning", async ({ t, name, logged }) => {
  let calls = 0;
  await client.append({ type: name });
  work(t, client, name, () => void calls++, { beforeReplay: () => GENERATORS[0]() });
  await caughtUp(client, name);
  await client.admin.processorReset(name, { to: "beginning" });
  await until(() => calls > 1 || logged.some((line) => line.includes("body has not run")));
  assert.equal(calls, 1);
});

test("a decision and `evolve` must run", async ({ name }) => {
  await client.append({ type: name, subject: name });
  for (const given of GENERATORS) {
    await assert.rejects(client.decide({ stream: name }, given), /body has not run/);
    const hiding = client.aggregate({ initial: () => 0, evolve: () => given() });
    await assert.rejects(hiding.load({ stream: name }), /body has not run/);
  }
});
