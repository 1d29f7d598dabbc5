// Workers that get the events of a segment ahead, in rows.

import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { SetAside, Unavailable } from "evener";

import { caughtUp, gate, sharedNode, startProgram, test, until, withDeadline, work } from "./support.mjs";
import { clientOf, rawNode, streaming, tap } from "./wire.mjs";

const { client, url } = await sharedNode();
const distinct = (type, length) => Array.from({ length }, (_, nth) => ({ type, subject: `${type}/${nth}`, data: nth }));

/** Starts a mock. `deliver` sends a delivery for each argument, and `verdicts` waits for so many answers. */
async function mockNode(t, rows = true) {
  let delivered = 0;
  const all = (kind) => mock.calls.flatMap(({ requests }) => requests.flatMap((request) => request[kind] ?? []));
  const endIfDone = (call) => all("stop").length > 0 && all("answer").length === delivered && call.end();
  const onRequest = (call, { offer }) => (offer ? call.send({ accepted: { rows } }) : endIfDone(call));
  const mock = await rawNode(t, { Work: streaming(onRequest) });
  const delivery = ({ data = 0, position = delivered + 1, ...fields }) => {
    const event = { position, event: { type: "p", json: Buffer.from(JSON.stringify(data)) } };
    return { delivery: { delivery: ++delivered, deadlineMs: 60_000, sequence: [position], event, ...fields } };
  };
  const deliver = async (...fields) => (await until(() => all("offer")[0] && mock.calls[0])).send(...fields.map(delivery));
  const verdicts = async (count) => {
    await until(() => all("answer").length >= count);
    return all("answer").map(({ delivery, verdict }) => `${delivery} ${verdict.replace("VERDICT_", "")}`);
  };
  return { ...mock, all, deliver, verdicts };
}

/** Starts a mock and its worker. The worker stops before the mock does. */
async function mockWorker(t, handler, options, rows) {
  const cleanups = [];
  const mock = await mockNode({ after: (cleanup) => cleanups.push(cleanup) }, rows);
  const stop = work(t, mock.client, "p", handler, options);
  t.after(() => cleanups.forEach((cleanup) => cleanup()));
  return { ...mock, stop };
}

test("a backlog of distinct sequences takes at most one socket write for eight events", async ({ t, name }) => {
  const [link, events, seen] = [await tap(t, url), distinct(name, 8000), new Set()];
  for (let at = 0; at < events.length; at += 1000) await client.append(events.slice(at, at + 1000));
  const handler = ({ event }) => void seen.add(event.data);
  const stop = work(t, clientOf(t, link.address), name, handler, { create: { segments: 16 } });
  await until(() => seen.size === events.length).then(stop);
  assert.ok(link.frames.length <= events.length / 8, `${link.frames.length} frames`);
});

for (const [who, handler, options, offered] of [
  ["a plain worker", () => {}, {}, { credits: 16, rowCredits: 1024 }],
  ["a worker with concurrency", () => {}, { concurrency: 2 }, { credits: 16 }],
  ["a worker with few credits", () => {}, { credits: 1 }, { credits: 1 }],
  ["a batch handler", { batch() {} }, {}, { credits: 16 }],
]) {
  test(`${who} ${offered.rowCredits ? "takes" : "takes no"} rows`, async ({ t }) => {
    const { all } = await mockWorker(t, handler, options);
    const { credits, rowCredits, inOrder, checksAfter } = await until(() => all("offer")[0]);
    assert.deepEqual({ credits, rowCredits }, { rowCredits: undefined, ...offered });
    assert.ok(!inOrder && !checksAfter);
  });
}

test("the deliveries of a node without rows do not wait for each other", async ({ t }) => {
  const held = gate(t);
  const { deliver, verdicts } = await mockWorker(t, ({ event }) => (event.data ? held : undefined), {}, false);
  await deliver({ data: 1 }, {});
  assert.deepEqual(await verdicts(1), ["2 HANDLED"]);
  held.open();
});

test("a row runs in order, each event with its own deadline and verdict", async ({ t }) => {
  const steps = [];
  const handler = async ({ event, timeLeft }) => {
    steps.push(`begin ${event.position} ${timeLeft() > 1400}`);
    await sleep(700);
    steps.push("end");
    if (event.data) throw new SetAside("bad");
  };
  const { deliver, verdicts } = await mockWorker(t, handler);
  await deliver(...[0, 1, 0, 0].map((data) => ({ data, deadlineMs: 2000 })));
  assert.deepEqual(await verdicts(4), ["1 HANDLED", "2 SET_ASIDE", "3 HANDLED", "4 HANDLED"]);
  assert.deepEqual(steps, [1, 2, 3, 4].flatMap((position) => [`begin ${position} true`, "end"]));
});

test("a slow handler holds back neither earlier answers, nor other segments, nor set-aside events", async ({ t }) => {
  const held = gate(t);
  const { deliver, verdicts } = await mockWorker(t, ({ event }) => (event.data ? held : undefined));
  await deliver({}, { data: 1 }, {});
  await verdicts(1);
  await deliver({ segment: 1 }, { setAside: true });
  assert.deepEqual(await verdicts(3), ["1 HANDLED", "4 HANDLED", "5 HANDLED"]);
  held.open();
});

test("a handler that blocks the event loop does not hold back earlier answers", async ({ t }) => {
  const { address, deliver, verdicts } = await mockNode(t);
  startProgram(t, "host.mjs", address, "p", "alone");
  await deliver({}, {}, { data: 1e9 }, {});
  assert.deepEqual(await verdicts(2), ["1 HANDLED", "2 HANDLED"]);
});

test("the rest of a row is not handled after an outage, even if it arrives later, but a retry is", async ({ t }) => {
  const handler = t.mock.fn(({ event }) => (event.data ? Promise.reject(new Unavailable(5)) : undefined));
  const { deliver, verdicts } = await mockWorker(t, handler);
  await deliver({}, { data: 1 }, {});
  await verdicts(3);
  await deliver({}, { position: 2 });
  assert.deepEqual(await verdicts(5), ["1 HANDLED", "2 UNABLE", "3 UNABLE", "4 UNABLE", "5 HANDLED"]);
  assert.equal(handler.mock.callCount(), 3);
});

for (const [what, deadlineMs, interrupt] of [
  ["a cancellation", 60_000, (call) => call.send({ cancel: { delivery: 1 } })],
  ["a missed deadline of which the node says nothing", 500, () => {}],
  ["a lost connection", 60_000, (call) => call.stream.session.destroy()],
]) {
  test(`the rest of a row is not handled after ${what}`, async ({ t }) => {
    const handler = t.mock.fn(({ signal }) => (interrupt(calls[0]), once(signal, "abort")));
    const { calls, deliver, stop } = await mockWorker(t, handler);
    await deliver({ deadlineMs }, { deadlineMs }, { deadlineMs });
    await until(() => handler.mock.calls[0]?.arguments[0].signal.aborted).then(stop);
    assert.equal(handler.mock.callCount(), 1);
  });
}

test("the row of a new epoch waits for a cancelled handler of its segment", async ({ t }) => {
  const [held, begun] = [gate(t), []];
  const { all, calls, deliver, verdicts } = await mockWorker(t, ({ epoch }) => (begun.push(epoch), held));
  await deliver({ epoch: 1 }, { epoch: 1 });
  await until(() => begun.length);
  calls[0].send({ cancel: { delivery: 1 } }, { cancel: { delivery: 2 } });
  await deliver({ epoch: 2, deadlineMs: 2000 });
  await until(() => all("extend").length > 1);
  assert.deepEqual(begun, [1]);
  held.open();
  assert.deepEqual(await verdicts(3), ["1 RETRY", "2 UNABLE", "3 HANDLED"]);
});

test("a stopping worker leaves the rest of a row that has become slow", async ({ t }) => {
  const { deliver, verdicts, stop } = await mockWorker(t, () => (void stop(), sleep(1200)));
  await deliver({}, {}, {});
  assert.deepEqual(await verdicts(3), ["1 HANDLED", "2 UNABLE", "3 UNABLE"]);
});

test("`credits` limits the handlers, and events that wait for one keep their time", async ({ t, name }) => {
  const attempts = [];
  let [running, most] = [0, 0];
  await client.append(distinct(name, 96));
  const handler = async ({ attempt }) => {
    most = Math.max(most, ++running);
    await sleep(1000);
    attempts.push(attempt);
    running--;
  };
  work(t, client, name, handler, { create: { segments: 128, deadline: "3s" } });
  await caughtUp(client, name);
  assert.deepEqual([most, attempts], [16, Array(96).fill(1)]);
});

test("a worker whose handlers are all hung returns further events", async ({ t }) => {
  const held = gate(t);
  const { deliver, verdicts } = await mockWorker(t, () => held);
  await deliver(...Array.from({ length: 16 }, (_, segment) => ({ segment, deadlineMs: 1000 })), { segment: 16 });
  assert.deepEqual(await verdicts(1), ["17 UNABLE"]);
  held.open();
});

test("a handler that never ends does not stop the other sequences of its segment", async ({ t, name }) => {
  const [held, seen] = [gate(t), new Set()];
  await client.append(distinct(name, 1));
  const handler = ({ event }) => (seen.add(event.data), event.data === 0 ? held : undefined);
  work(t, client, name, handler, { create: withDeadline("500ms") });
  await until(() => seen.size === 1);
  await client.append(distinct(name, 9).slice(1));
  await until(() => seen.size === 9);
  held.open();
});

test("a handler that never ends does not keep the rest of its row", async ({ t, name }) => {
  const [held, seen] = [gate(t), new Set()];
  await client.append(distinct(name, 400));
  const handler = ({ event }) => (seen.add(event.data), event.data === 200 ? held : undefined);
  work(t, client, name, handler, { create: withDeadline("500ms") });
  await until(() => seen.size === 400);
  held.open();
});

test("held answers keep their order and content, also beyond the memory that holds them", async ({ t }) => {
  const sizes = Array.from({ length: 300 }, (_, nth) => [0, 700, 9000, 70_000][nth % 7] ?? nth);
  const handler = ({ event, emit }) => void emit({ type: "e", data: "x".repeat(event.data) });
  const { all, deliver, verdicts } = await mockWorker(t, handler);
  await deliver(...sizes.map((data) => ({ data })));
  assert.deepEqual(await verdicts(300), sizes.map((_, nth) => `${nth + 1} HANDLED`));
  assert.deepEqual(all("answer").map(({ emit }) => JSON.parse(emit[0].json).length), sizes);
});
