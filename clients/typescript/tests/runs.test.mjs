// Workers that get the events of a segment ahead, in runs, and the limits that they offer.

import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { SetAside, Unavailable } from "evener";

import { caughtUp, gate, sharedNode, startProgram, test, until, withDeadline, work } from "./support.mjs";
import { clientOf, rawNode, streaming, tap } from "./wire.mjs";

const { client, url } = await sharedNode();
const distinct = (type, length) => Array.from({ length }, (_, nth) => ({ type, subject: `${type}/${nth}`, data: nth }));

/** Starts a mock. `run` sends a run with a delivery for each argument, and `verdicts` waits for so many outcomes. */
async function mockNode(t) {
  let delivered = 0;
  const requests = () => mock.calls.flatMap((call) => call.requests);
  const all = (kind) => requests().flatMap((request) => request[kind] ?? []);
  const outcomes = () => {
    return requests().flatMap(({ answer = [], answers: { answers = [], returned = [] } = {} }) => {
      return [answer, answers, returned.map((delivery) => ({ delivery, verdict: "RETURNED" }))].flat();
    });
  };
  const endIfDone = (call) => all("stop").length > 0 && outcomes().length === delivered && call.end();
  const onRequest = (call, { offer }) => (offer ? call.send({ accepted: {} }) : endIfDone(call));
  const mock = await rawNode(t, { Work: streaming(onRequest) });
  const delivery = ({ data = 0, position = delivered + 1, ...fields }) => {
    const event = { position, event: { type: "p", json: Buffer.from(JSON.stringify(data)) } };
    return { delivery: ++delivered, deadlineMs: 60_000, sequence: [position], event, ...fields };
  };
  const offered = () => until(() => all("offer")[0] && mock.calls[0]);
  const deliver = async (...fields) => (await offered()).send(...fields.map((it) => ({ delivery: delivery(it) })));
  const runWithin = async (beginWithinMs, ...fields) => {
    (await offered()).send({ run: { deliveries: fields.map(delivery), beginWithinMs } });
  };
  const verdicts = async (count) => {
    await until(() => outcomes().length >= count);
    return outcomes().map(({ delivery, verdict }) => `${delivery} ${verdict.replace("VERDICT_", "")}`);
  };
  return { ...mock, requests, all, outcomes, deliver, runWithin, run: runWithin.bind(null, 60_000), verdicts };
}

/** Starts a mock and its worker. The worker stops before the mock does. */
async function mockWorker(t, handler, options) {
  const cleanups = [];
  const mock = await mockNode({ after: (cleanup) => cleanups.push(cleanup) });
  const stop = work(t, mock.client, "p", handler, { create: { segments: undefined }, ...options });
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

for (const [options, offered, handler = () => {}] of [
  [{}, [0, 0, 16, true]],
  [{ slots: 1000 }, [1000, 0, 1000, true]],
  [{ concurrency: 8 }, [0, 8, 128, true]],
  [{ concurrency: 100 }, [0, 100, 1024, true]],
  [{ credits: 1 }, [0, 1, 1, false]],
  [{ credits: 32, slots: 64, concurrency: 2 }, [64, 2, 32, true]],
  [{ create: { segments: 4 } }, [0, 1, 16, true]],
  [{ create: { segments: 4 }, slots: 8 }, [8, 1, 16, true]],
  [{ worker: "batches" }, [0, 0, 16, false], { batch() {} }],
]) {
  test(`the slots, concurrency, credits and runs of ${JSON.stringify(options)} are ${offered}`, async ({ t }) => {
    const { all } = await mockWorker(t, handler, options);
    const { slots, concurrency = 0, credits, runs = false, inOrder, rowCredits } = await until(() => all("offer")[0]);
    assert.deepEqual([slots, concurrency, credits, runs], offered);
    assert.ok(!inOrder && !rowCredits);
  });
}

test("`slots` must be an integer from 1 to 1,024", async () => {
  for (const slots of [0, -1, 1025, 1.5, NaN, "8"]) {
    await assert.rejects(client.work("p", () => {}, { slots }), /^TypeError: `slots` is .* from 1 to 1024$/);
  }
});

test("`rateLimit` must be a positive integer", async () => {
  for (const rateLimit of [0, -1, 2 ** 32, 0.5, "8"]) {
    await assert.rejects(client.work("p", () => {}, { rateLimit }), /^TypeError: `rateLimit` is .* calls a second/);
  }
});

test("single deliveries of one segment do not wait for each other", async ({ t }) => {
  const held = gate(t);
  const { deliver, verdicts } = await mockWorker(t, ({ event }) => (event.data ? held : undefined));
  await deliver({ data: 1 }, {});
  assert.deepEqual(await verdicts(1), ["2 HANDLED"]);
  held.open();
});

test("a run is handled in order, each event with its own deadline, and tells its time", async ({ t }) => {
  const steps = [];
  const handler = async ({ event, timeLeft }) => {
    steps.push(`begin ${event.position} ${timeLeft() > 1400}`);
    await sleep(700);
    steps.push("end");
  };
  const { all, run, verdicts } = await mockWorker(t, handler);
  await run(...Array(4).fill({ deadlineMs: 2000 }));
  assert.deepEqual(await verdicts(4), ["1 HANDLED", "2 HANDLED", "3 HANDLED", "4 HANDLED"]);
  assert.deepEqual(steps, [1, 2, 3, 4].flatMap((position) => [`begin ${position} true`, "end"]));
  assert.deepEqual(all("answers").map(({ tookUs }) => tookUs > 2e6), [true]);
});

for (const [what, act, second, rest = {}] of [
  ["a failure", () => Promise.reject(new SetAside("bad")), "SET_ASIDE"],
  ["an outage", () => Promise.reject(new Unavailable(5)), "UNABLE"],
  ["an emit for its sequence", ({ emit }) => void emit({ type: "e" }), "HANDLED", { sequence: [2] }],
]) {
  test(`the rest of a run is returned after ${what}`, async ({ t }) => {
    const handler = t.mock.fn((delivery) => (delivery.event.data ? act(delivery) : undefined));
    const { run, verdicts } = await mockWorker(t, handler);
    await run({}, { data: 1 }, rest, {});
    assert.deepEqual(await verdicts(4), ["1 HANDLED", `2 ${second}`, "3 RETURNED", "4 RETURNED"]);
    assert.equal(handler.mock.callCount(), 2);
  });
}

test("a run ends in time while its handler runs, and holds back no other run", async ({ t }) => {
  const held = gate(t);
  const { all, run, runWithin, verdicts } = await mockWorker(t, ({ event }) => (event.data ? held : undefined));
  await runWithin(500, {}, { data: 1 }, {});
  await verdicts(2);
  await run({});
  await verdicts(3).then(held.open);
  assert.deepEqual(await verdicts(4), ["1 HANDLED", "3 RETURNED", "4 HANDLED", "2 HANDLED"]);
  assert.equal(all("answer").at(-1).delivery, 2);
});

test("a run ends while its last handler runs", async ({ t }) => {
  const held = gate(t);
  const { all, run, verdicts } = await mockWorker(t, ({ event }) => (event.data ? held : undefined));
  await run({}, {}, { data: 1 });
  await until(() => all("answers").length).then(held.open);
  assert.deepEqual(await verdicts(3), ["1 HANDLED", "2 HANDLED", "3 HANDLED"]);
  assert.deepEqual([all("answers").length, all("answer").at(-1).delivery], [1, 3]);
});

test("a run ends before an extension", async ({ t }) => {
  const { requests, run, verdicts } = await mockWorker(t, ({ event, extend }) => extend(event.data));
  await run({}, { data: 1e6 }, {});
  assert.deepEqual(await verdicts(3), ["1 HANDLED", "3 RETURNED", "2 HANDLED"]);
  assert.deepEqual(requests().slice(-3).flatMap(Object.keys), ["answers", "extend", "answer"]);
});

test("a large answer ends its run, and is sent alone", async ({ t }) => {
  const handler = ({ event, emit }) => void emit({ type: "e", data: "x".repeat(event.data) });
  const { all, run, verdicts } = await mockWorker(t, handler);
  await run({}, { data: 70_000 }, {});
  assert.deepEqual(await verdicts(3), ["1 HANDLED", "3 RETURNED", "2 HANDLED"]);
  assert.equal(JSON.parse(all("answer").at(-1).emit[0].json).length, 70_000);
});

for (const [which, rest] of [["a handler", [{}]], ["a last handler", []]]) {
  test(`${which} that blocks the event loop does not hold back earlier answers`, async ({ t }) => {
    const { address, run, verdicts } = await mockNode(t);
    startProgram(t, "host.mjs", address, "p", "alone");
    await run({}, {}, { data: 1e9 }, ...rest);
    assert.deepEqual(await verdicts(2), ["1 HANDLED", "2 HANDLED"]);
  });
}

for (const [what, deadlineMs, interrupt] of [
  ["a cancellation", 60_000, (call) => call.send({ cancel: { delivery: 1 } })],
  ["a missed deadline of which the node says nothing", 500, () => {}],
  ["a lost connection", 60_000, (call) => call.stream.session.destroy()],
]) {
  test(`the rest of a run is not handled after ${what}`, async ({ t }) => {
    const handler = t.mock.fn(({ signal }) => (interrupt(calls[0]), once(signal, "abort")));
    const { calls, run, stop } = await mockWorker(t, handler);
    await run({ deadlineMs }, { deadlineMs }, { deadlineMs });
    await until(() => handler.mock.calls[0]?.arguments[0].signal.aborted).then(stop);
    assert.equal(handler.mock.callCount(), 1);
  });
}

test("a run waits for a cancelled handler only if that has its sequence", async ({ t }) => {
  const held = gate(t);
  const handler = t.mock.fn(({ event }) => (event.data ? held : undefined));
  const { calls, run, verdicts } = await mockWorker(t, handler);
  await run({ data: 1 });
  await until(() => handler.mock.callCount());
  calls[0].send({ cancel: { delivery: 1 } });
  await run({}, { sequence: [1] }, {});
  assert.deepEqual(await verdicts(3), ["2 HANDLED", "3 UNABLE", "4 RETURNED"]);
  held.open();
});

test("a stopping worker returns the rest of a run that has become slow", async ({ t }) => {
  const { runWithin, verdicts, stop } = await mockWorker(t, () => (void stop(), sleep(1200)));
  await runWithin(100, {}, {}, {});
  assert.deepEqual((await verdicts(3)).sort(), ["1 HANDLED", "2 RETURNED", "3 RETURNED"]);
});

for (const [options, expected] of [
  [{ create: { segments: 128 } }, 16],
  [{ create: { segments: undefined } }, 16],
  [{ create: { segments: undefined }, slots: 40 }, 40],
  [{ create: { segments: 1 }, concurrency: 24 }, 24],
]) {
  test(`${JSON.stringify(options)} gives ${expected} calls, and waiting takes no deadline`, async ({ t, name }) => {
    const attempts = [];
    let [running, most] = [0, 0];
    await client.append(distinct(name, 96));
    const handler = async ({ attempt }) => {
      most = Math.max(most, ++running);
      await sleep(1000);
      attempts.push(attempt);
      running--;
    };
    work(t, client, name, handler, { ...options, create: { ...options.create, deadline: "3s" } });
    await caughtUp(client, name);
    assert.deepEqual([most, attempts], [expected, Array(96).fill(1)]);
  });
}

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

test("a handler that never ends does not keep the rest of its run", async ({ t, name }) => {
  const [held, seen] = [gate(t), new Set()];
  await client.append(distinct(name, 400));
  const handler = ({ event }) => (seen.add(event.data), event.data === 200 ? held : undefined);
  work(t, client, name, handler, { create: withDeadline("500ms") });
  await until(() => seen.size === 400);
  held.open();
});

test("held answers keep their order and content, also beyond the memory that holds them", async ({ t }) => {
  const sizes = Array.from({ length: 300 }, (_, nth) => [0, 700, 9000, 15_000][nth % 7] ?? nth);
  const handler = ({ event, emit }) => void emit({ type: "e", data: "x".repeat(event.data) });
  const { outcomes, run, verdicts } = await mockWorker(t, handler);
  await run(...sizes.map((data) => ({ data })));
  assert.deepEqual(await verdicts(300), sizes.map((_, nth) => `${nth + 1} HANDLED`));
  assert.deepEqual(outcomes().map(({ emit }) => JSON.parse(emit[0].json).length), sizes);
});

test("a thousand runs of one segment overlap, and each is answered once", async ({ t }) => {
  const held = gate(t);
  const handler = t.mock.fn(() => held);
  const { run, verdicts } = await mockWorker(t, handler, { slots: 1000 });
  for (let nth = 0; nth < 1000; nth++) await run({});
  await until(() => handler.mock.callCount() === 1000).then(held.open);
  assert.deepEqual(await verdicts(1000), Array.from({ length: 1000 }, (_, nth) => `${nth + 1} HANDLED`));
});

test("a signal that is first used after the cancellation is aborted, and can be replaced", async ({ t }) => {
  const seen = [];
  const handler = async (delivery) => {
    await until(() => delivery.timeLeft() === 0);
    seen.push(delivery.signal.reason.name);
    delivery.signal = "own";
    seen.push(delivery.signal, Object.keys(delivery).includes("signal"));
  };
  const { calls, run, verdicts } = await mockWorker(t, (delivery) => {
    calls[0].send({ cancel: { delivery: 1 } });
    return handler(delivery);
  });
  await run({});
  assert.deepEqual([await verdicts(1), seen], [["1 RETRY"], ["Cancelled", "own", false]]);
});
