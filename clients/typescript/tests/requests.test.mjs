// What a web request needs: waiting for its own write, and idempotency keys.

import assert from "node:assert/strict";

import { Client, SetAside, Timer } from "evener";

import { gate, mockNode, sharedNode, test, until, v1, work } from "./support.mjs";

const { client, url } = await sharedNode();
const PATIENT = { timeout: 60_000 };
const keyed = (idempotencyKey) => ({ idempotencyKey, fingerprint: "lamp" });
const never = () => assert.fail("a repetition is not decided");

test("`handled` waits for its own append, and not for other keys", async ({ t, name }) => {
  const [held, seen, context] = [gate(t), [], name];
  await client.admin.contextCreate(context);
  const handler = async ({ event }) => {
    if (event.subject === "slow") await held;
    seen.push(event.subject);
  };
  work(t, client, name, handler, { create: { context, deadline: "5m", segments: 16 } });
  await until(() => client.admin.processorShow(name));
  const slow = await client.append({ type: name, subject: "slow" }, { context });
  const fast = await client.append({ type: name, subject: "fast" }, { context });
  await client.handled(name, fast, { context, ...PATIENT });
  assert.deepEqual(seen, ["fast"]);
  const late = () => client.handled(name, slow, { context, timeout: 1 }).then(assert.fail, (error) => error);
  await until(async () => /within 1 ms: (?!undefined).+EV0606/.test(await late()));
  held.open();
  await client.handled(name, slow, { context, ...PATIENT });
  assert.deepEqual(seen, ["fast", "slow"]);
});

test("`handled` fails with the cause, and refuses an append that was not awaited", async ({ t, name }) => {
  work(t, client, name, () => Promise.reject(new SetAside("no mailbox")));
  await until(() => client.admin.processorShow(name));
  const appending = client.append({ type: name });
  await assert.rejects(client.handled(name, appending), /await that call/);
  await assert.rejects(client.handled(name, await appending, PATIENT), { code: "EV0312", message: /no mailbox/ });
});

test("`handled` repeats its call, on the next node if one fails", async ({ t }) => {
  const waits = [];
  const awaitHandled = ({ request }, done) => done(null, { handled: waits.push(request.waitMs) >= 3 });
  const failing = await mockNode(t, v1.Processing, { awaitHandled: (_, done) => done({ code: 14, details: "down" }) });
  const both = new Client(failing.address, (await mockNode(t, v1.Processing, { awaitHandled })).address);
  t.after(() => both.close());
  await both.handled("p", { first: 0, next: 1 }, PATIENT);
  assert.deepEqual(waits.slice(0, 3), [2000, 2000, 2000]);
});

for (const [kind, on] of Object.entries({ stream: (stream) => ({ stream }), tags: (tag) => ({ tags: [tag] }) })) {
  test(`${kind}: a repeated decision returns the first result`, async ({ name }) => {
    await client.admin.contextCreate(name);
    const [query, event] = [{ ...on(name), context: name, ...keyed("k") }, { type: name, tags: [name] }];
    const first = await client.decide(query, () => [event, event, Timer.after(name, 3_600_000, event)]);
    assert.deepEqual([first, event.tags], [{ first: 0, next: 2, alreadyStored: false }, [name]]);
    assert.equal((await client.decide({ ...query, idempotencyKey: null }, () => event)).first, 2);
    assert.deepEqual(await client.typed().decide(query, never), { ...first, alreadyStored: true });
    await client.admin.erase({ context: name, position: 0, reason: "test" });
    assert.deepEqual(await client.decide(query, never), { ...first, alreadyStored: true });
    await assert.rejects(client.decide({ ...query, ...on("other") }, never), { code: "EV0211" });
  });

  test(`${kind}: concurrent repetitions never see the refusal that the first has caused`, async ({ t, name }) => {
    const other = new Client(url);
    t.after(() => other.close());
    const once = (events) => (events.length > 0 ? never() : { type: name, tags: [name] });
    const decide = (_, n) => [client, other][n % 2].decide({ ...on(name), ...keyed(name) }, once);
    const results = await Promise.all(Array.from({ length: 12 }, decide));
    assert.equal(new Set(results.map(({ first }) => first)).size, 1);
    assert.equal((await client.read(on(name)).all()).length, 1);
  });
}

test("a repetition that loses its only attempt gets the result, even of events in another stream", async ({ name }) => {
  const [query, event] = [{ stream: name, ...keyed(name), attempts: 1 }, { type: name, subject: "elsewhere" }];
  let first;
  const second = await client.decide(query, async () => ((first = await client.decide(query, () => event)), event));
  assert.deepEqual(second, { ...first, alreadyStored: true });
});

test("a refusal and an empty decision do not use the key, and timers alone do", async ({ name }) => {
  const query = { stream: name, ...keyed(name) };
  await assert.rejects(client.decide(query, () => Promise.reject(new Error("refused"))), /refused/);
  await client.decide(query, () => []);
  const remind = () => client.decide(query, () => Timer.after(name, 3_600_000, { type: name }));
  const pending = async () => (await client.admin.timerList({ prefix: name })).timers.length;
  await remind();
  assert.equal(await pending(), 1);
  await client.append(Timer.cancel(name));
  await remind();
  assert.equal(await pending(), 0);
  await assert.rejects(client.decide({ ...query, idempotencyKey: "" }, never), { name: "EvenerError" });
  await assert.rejects(client.decide({ ...query, idempotencyKey: 7 }, never), /must be a string/);
});

for (const [kind, change] of Object.entries({ events: { type: "t" }, timers: Timer.after("x", 9e6, { type: "t" }) })) {
  test(`${kind}: a key with another fingerprint is refused`, async ({ name }) => {
    const request = (fingerprint, stream = name) => ({ stream, idempotencyKey: name, fingerprint });
    const overtaken = async () => (await client.decide(request("lamp"), () => change), change);
    await assert.rejects(client.decide(request("sofa"), overtaken), { code: "EV0211" });
    assert.ok((await client.decide(request("lamp"), never)).alreadyStored);
    for (const other of [request("sofa"), request(""), request("lamp", "elsewhere")]) {
      await assert.rejects(client.decide(other, never), { code: "EV0211" });
    }
    for (const missing of [{}, null, undefined]) {
      await assert.rejects(client.decide(request(missing), never), /needs a `fingerprint`/);
    }
  });
}

test("a key that has only set a timer stores no event", async ({ name }) => {
  const [query, event] = [{ stream: name, ...keyed(name) }, { type: name }];
  const overtaken = async () => (await client.decide(query, () => Timer.after(name, 9e6, event)), event);
  assert.ok((await client.decide(query, overtaken)).alreadyStored);
  assert.deepEqual(await client.read({ stream: name }).all(), []);
});
