import assert from "node:assert/strict";

import { Timer } from "evener";

import { caughtUp, deadLetter, mockNode, sharedNode, test, until, v1, work } from "./support.mjs";

const { client } = await sharedNode();
const COUNT = { initial: () => 0, evolve: (count) => count + 1 };
const counter = client.aggregate(COUNT);
const range = (from, to) => Array.from({ length: to - from }, (_, nth) => from + nth);
const recorded = async (stream, context) => (await client.read({ stream, context }).all()).map(({ data }) => data);
/** Records each step together with the state that it has met. */
const count = ({ event }, own) => own.record({ type: "counted", data: [event.data, own.state] });

function walk(name, steps, keys = ["a"], context = undefined) {
  return client.append(steps.flatMap((data) => keys.map((key) => ({ type: name, key, data }))), { context });
}

async function assertCounted(stream, steps, context) {
  await until(async () => (await recorded(stream, context)).length >= steps);
  assert.deepEqual(await recorded(stream, context), range(0, steps).map((step) => [step, step]));
}

test("a manager reads its own writes, also from snapshots", async ({ t, name, logged }) => {
  const snapshotted = client.aggregate({ ...COUNT, snapshots: { name: "count.v1", every: 20 } });
  await walk(name, range(0, 150));
  work(t, client, name, snapshotted.manager(count), { concurrency: 4 });
  await assertCounted(`${name}/a`, 150);
  const { state, events } = await snapshotted.load({ stream: `${name}/a` });
  assert.deepEqual([state, events, logged.filter((line) => !line.startsWith("created"))], [150, 10, []]);
});

test("a failed attempt leaves no state, event or timer", async ({ t, name }) => {
  await walk(name, range(0, 5));
  const manager = counter.manager((delivery, own) => {
    const { event, attempt, emit } = delivery;
    count(delivery, own);
    emit({ type: "out", subject: name, data: attempt }, Timer.after(`${own.stream}/${attempt}`, 60_000, { type: "t" }));
    if (event.data === 2 && attempt === 1) throw new Error("not yet");
    if (event.data !== 2) emit(Timer.cancel(`${own.stream}/${attempt}`));
  });
  work(t, client, name, manager);
  await assertCounted(`${name}/a`, 5);
  assert.deepEqual(await recorded(name), [1, 1, 2, 1, 1]);
  const { timers } = await client.admin.timerList({ prefix: `${name}/` });
  assert.deepEqual(timers.map(({ key }) => key), [`${name}/a/2`]);
});

test("the state survives a restart of the worker and a split", async ({ t, name }) => {
  const keys = ["a", "b", "c", "d"];
  await walk(name, range(0, 40), keys);
  const stop = work(t, client, name, counter.manager(count));
  await until(async () => (await recorded(`${name}/a`)).length >= 5);
  await stop();
  work(t, client, name, counter.manager(count));
  await until(async () => (await recorded(`${name}/a`)).length >= 15);
  await client.admin.processorSplit(name);
  await walk(name, range(40, 50), keys);
  for (const key of keys) await assertCounted(`${name}/${key}`, 50);
});

test("a manager is not called for replayed events", async ({ t, name }) => {
  const steps = [];
  await walk(name, range(0, 3));
  work(t, client, name, counter.manager((delivery, own) => (steps.push(delivery.event.data), count(delivery, own))));
  await caughtUp(client, name);
  await client.admin.processorReset(name, { to: "beginning" });
  await walk(name, [3]);
  await assertCounted(`${name}/a`, 4);
  assert.deepEqual(steps, range(0, 4));
});

test("each component has its own state, in the context of the processor", async ({ t, name }) => {
  await client.admin.contextCreate(name);
  await walk(name, range(0, 3), ["a"], name);
  const components = { x: counter.manager(count), y: counter.manager(count), plain() {} };
  const create = { context: name, segments: 3, components: { x: "key", y: "key", plain: "key" } };
  work(t, client, name, { components }, { create });
  for (const component of ["x", "y"]) await assertCounted(`${name}/${component}/a`, 3, name);
});

test("the state after `record` and `emit` is the one that the next event loads", async ({ t, name }) => {
  const evolve = (all, { type, data, tags, revision }) => [...all, { type, data, tags, revision }];
  const states = [];
  const manager = client.aggregate({ initial: () => [], evolve }).manager(({ event, emit }, own) => {
    if (event.data === 0) {
      own.record({ type: "a", data: { at: new Date(0) } }, { type: "b", tags: ["k=1"] });
      emit({ type: "c", subject: own.stream }, { type: "elsewhere", subject: name });
      for (const wrong of [Timer.cancel("k"), { type: "d", subject: name }]) {
        assert.throws(() => own.record(wrong), /takes only events of the stream/);
      }
    }
    states.push(own.state);
  });
  await walk(name, [0, 1]);
  work(t, client, name, manager);
  await caughtUp(client, name);
  assert.deepEqual(states.map(({ length }) => length), [3, 3]);
  assert.deepEqual(states[0], states[1]);
});

test("an erased or undecodable state fails only its own sequence", async ({ t, name }) => {
  const evolve = (sum, { type }) => (type === "counted" ? sum + 1 : assert.fail(`${type} is unknown`));
  await client.append([{ type: "counted", subject: `${name}/erased` }, { type: "odd", subject: `${name}/odd` }]);
  await client.admin.erase({ stream: `${name}/erased`, reason: "test" });
  await walk(name, [0], ["erased", "odd", "good"]);
  work(t, client, name, client.aggregate({ ...COUNT, evolve }).manager(count));
  await deadLetter(client, name);
  await caughtUp(client, name);
  const [erased, odd] = (await client.admin.deadLetterList(name)).map(({ cause }) => cause).sort();
  assert.match(erased, new RegExp(`^failed to load the state in the stream ${name}/erased: .*EV0111`));
  assert.match(odd, new RegExp(`^failed to load the state in the stream ${name}/odd: odd is unknown`));
  await assertCounted(`${name}/good`, 1);
});

test("an event is not at fault if its state cannot be read", async ({ t, name }) => {
  const { cause, ...rest } = await answerTo(t, name, counter, { ownStream: "p/a", ownContext: "missing" });
  assert.deepEqual(rest, { delivery: 1, verdict: "VERDICT_UNABLE", retryAfterMs: 1000 });
  assert.match(cause, /^failed to load the state in the stream p\/a: .*EV0107/);
});

test("the deadline ends a load", async ({ t, name }) => {
  let isCancelled = false;
  const silent = await mockNode(t, v1.Events, { ReadPage: (call) => call.on("cancelled", () => (isCancelled = true)) });
  const { cause } = await answerTo(t, name, silent.aggregate(COUNT), { ownStream: "p/a", deadlineMs: 2000 });
  assert.match(cause, /missed its deadline/);
  await until(() => isCancelled);
});

test("mistakes with a manager are named", async ({ t, name }) => {
  const manager = counter.manager(count);
  assert.throws(() => counter.manager({}), /must be a function/);
  await assert.rejects(client.work(name, manager, { database: () => {} }), /manager .* cannot have a `database`/);
  for (const handlers of [{ batch: manager }, { components: { a: manager, b: { batch() {} } } }]) {
    await assert.rejects(client.work(name, handlers), /manager .* cannot have a batch handler/);
  }
  await walk(name, [0]);
  work(t, client, name, (delivery) => manager(delivery));
  assert.match((await deadLetter(client, name)).cause, /pass it to `work` itself/);
});

/** Returns the answer to a delivery with these fields. Without a `given` manager, none must be called. */
async function answerTo(t, name, aggregate, fields, given) {
  let answer;
  const node = await mockNode(t, v1.Processing, {
    Work(call) {
      call.write({ accepted: { credits: 1, timers: true } });
      call.write({ delivery: { delivery: 1, event: { event: { type: name } }, ...fields } });
      call.on("data", (request) => (request.stop ? call.end() : (answer ??= request.answer)));
    },
  });
  const [controller, manager] = [new AbortController(), t.mock.fn()];
  const working = node.work(name, aggregate.manager(given ?? manager), { create: false, signal: controller.signal });
  await until(() => answer).finally(() => controller.abort());
  await working;
  assert.equal(manager.mock.callCount(), 0);
  return answer;
}
