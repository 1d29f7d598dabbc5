import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";

import * as grpc from "@grpc/grpc-js";
import { Client, Timer } from "evener";

import { caughtUp, mockNode, sharedNode, test, until, v1, work } from "./support.mjs";

const HOUR = 3_600_000;
const { client, url } = await sharedNode();
const types = async (stream) => (await client.read({ stream }).all()).map(({ type }) => type);
const pending = async (name) => (await client.admin.timerList({ prefix: `${name}/` })).timers.map(({ key }) => key);
const ended = (name) => until(async () => (await pending(name)).length === 0);
const later = (key, subject) => Timer.after(key, HOUR, { type: "later", subject });

test("a timer appends its event after a delay or at a time", async ({ name }) => {
  const event = { type: "after", subject: name, data: { cents: 1 }, tags: ["a=1"], time: new Date(1000) };
  const begun = Date.now();
  await client.append([
    { type: "placed", subject: name },
    Timer.after(`${name}/1`, 200.5, event),
    Timer.at(`${name}/2`, new Date(begun + 100), { type: "date", subject: name, id: "own" }),
    Timer.at(`${name}/3`, "1969-01-01T00:00:00+01:00", { type: "past", subject: name }),
  ]);
  await ended(name);
  const [, past, date, after] = await client.read({ stream: name }).all();
  assert.deepEqual([past.type, date.id, after.data, after.tags], ["past", "own", event.data, event.tags]);
  assert.deepEqual(new Date(after.time), event.time);
  assert.ok(date.recordedMs >= begun + 100 && after.recordedMs >= begun + 200);
});

test("the conditions of a timer are checked when it fires", async ({ t, name }) => {
  const timer = (type, conditions) => Timer.after(`${name}/${type}`, 0, { type, subject: `${name}-out` }, conditions);
  const unless = { types: ["paid"], tags: [`order=${name}`] };
  const { next: marker } = await client.append({ type: "placed", tags: unless.tags });
  await client.admin.timerPause();
  t.after(() => client.admin.timerResume());
  await client.append([
    timer("unpaid", { unless }),
    timer("empty", { expect: { [name]: null } }),
    timer("marker", { unless: [{ ...unless, types: ["placed"] }], marker }),
    timer("revision", { expect: { [name]: 0 } }),
  ]);
  await client.append({ type: "paid", subject: name, tags: unless.tags });
  assert.equal((await pending(name)).length, 4);
  await client.admin.timerResume();
  await ended(name);
  assert.deepEqual((await types(`${name}-out`)).sort(), ["marker", "revision"]);
});

test("timers are listed in pages, and cancelled within their context", async ({ name }) => {
  const [a, b, c] = ["a", "b ?é", "c"].map((key) => `${name}/${key}`);
  await client.admin.contextCreate(name);
  await client.append([later(a), later(b), later(c)]);
  await client.append(later(a), { context: name });
  const first = await client.admin.timerList({ prefix: `${name}/`, limit: 2 });
  const second = await client.admin.timerList({ prefix: `${name}/`, after: first.next });
  assert.deepEqual([first, second].map(({ timers }) => timers.map(({ key }) => key)), [[a, b], [c]]);
  await client.append([Timer.cancel(a), Timer.cancel(`${name}/none`)]);
  assert.equal((await client.admin.timerCancel(b)).was_pending, true);
  assert.deepEqual(await pending(name), [c]);
  assert.equal((await client.admin.timerList({ context: name })).pending, 1);
});

test("a failed append sets no timer, and its error has what repeats it once", async ({ name }) => {
  for (const events of [[], [{ type: "placed", subject: name }]]) {
    const error = await client.append([...events, later(`${name}/1`)], { expect: { [name]: 5 } }).catch((it) => it);
    assert.deepEqual([error.isConflict, await pending(name)], [true, []]);
    const repeat = () => client.append([...error.events, ...error.timers], { requestId: error.requestId });
    assert.deepEqual([(await repeat()).alreadyStored, await pending(name)], [false, [`${name}/1`]]);
    await client.append(Timer.cancel(`${name}/1`));
    assert.deepEqual([(await repeat()).alreadyStored, await pending(name)], [true, []]);
  }
});

test("a retry after a lost answer does not revive a timer", async ({ t, name }) => {
  const node = new v1.Events(new URL(url).host, grpc.credentials.createInsecure());
  t.after(() => node.close());
  let calls = 0;
  const lossy = await mockNode(t, v1.Events, {
    AppendWithTimers: ({ request }, done) =>
      node.appendWithTimers(request, async (error, answer) => {
        if (++calls > 1) return done(error, answer);
        await client.admin.timerCancel(`${name}/1`);
        done({ code: grpc.status.UNAVAILABLE, details: "lost" });
      }),
  });
  assert.deepEqual([(await lossy.append(later(`${name}/1`))).alreadyStored, await pending(name)], [true, []]);
});

test("a retry after a lost answer does not cancel a timer that was set again", async ({ t, name }) => {
  let calls = 0;
  const lossy = await mockHttp(t, async (request, response) => {
    const answer = await (await fetch(url + request.url, { method: request.method })).text();
    if (request.method !== "DELETE" || ++calls > 1) return response.end(answer);
    await client.append(later(`${name}/1`));
    response.destroy();
  });
  await client.append(later(`${name}/1`));
  await lossy.admin.timerCancel(`${name}/1`);
  assert.deepEqual([calls, await pending(name)], [2, [`${name}/1`]]);
});

test("a decision sets timers, whose events belong to its stream", async ({ name }) => {
  await client.decide({ stream: name }, () => [{ type: "placed" }, Timer.after(`${name}/1`, 0, { type: "expired" })]);
  await ended(name);
  assert.deepEqual(await types(name), ["placed", "expired"]);
});

test("a decision with only a timer is made again if its events have changed", async ({ name, logged }) => {
  const counter = client.aggregate({ initial: () => 0, evolve: (count) => count + 1 });
  for (const [nth, query] of [{ stream: name }, { tags: [`of=${name}`] }].entries()) {
    await counter.decide(query, async (count) => {
      if (count === nth) await client.append({ type: "rival", subject: name, tags: [`of=${name}`] });
      return later(`${name}/${count}`);
    });
  }
  assert.deepEqual([await pending(name), logged], [[`${name}/1`, `${name}/2`], []]);
});

test("a handler sets and cancels timers only if it succeeds", async ({ t, name }) => {
  await client.append([{ type: name }, later(`${name}/old`)]);
  work(t, client, name, ({ emit, attempt }) => {
    emit({ type: "now", subject: name }, Timer.after(`${name}/${attempt}`, 0, { type: "due", subject: name }));
    if (attempt === 1) throw new Error("not yet");
    emit(Timer.cancel(`${name}/old`));
  });
  await ended(name);
  assert.deepEqual(await types(name), ["now", "due"]);
});

test("an emitted timer that is invalid fails only its own event", async ({ t, name, logged }) => {
  const half = "\u{1f600}".slice(0, 1);
  const timers = [
    later(half),
    Timer.after("k", 1, { type: "t" }, { unless: { tags: [half] } }),
    Timer.after("k", 1, { type: "t", data: "x".repeat(5 << 20) }),
    later(""),
    later(`${name}/good`),
  ];
  await client.append(timers.map((_, data) => ({ type: name, subject: `${name}-${data}`, data })));
  work(t, client, name, ({ event, emit }) => emit(timers[event.data]));
  await caughtUp(client, name);
  const causes = (await client.admin.deadLetterList(name)).map(({ cause }) => cause).join("\n");
  assert.equal(causes.match(/half a character|emitted 52\d{5} bytes|key is empty/g).length, 4, causes);
  assert.deepEqual(await pending(name), [`${name}/good`]);
  assert.doesNotMatch(logged.join(), /is not connected/);
});

test("mistakes in a timer are named", async () => {
  const event = { type: "t" };
  for (const [call, message] of [
    ...[-1, NaN, Infinity, "30m"].map((delay) => [() => Timer.after("k", delay, event), /number of milliseconds/]),
    ...[5000, "2030-01-01T00:00:00", new Date(NaN)].map((time) => [() => Timer.at("k", time, event), /must be a Date/]),
    [() => Timer.cancel(7), /key must be a string/],
    [() => Timer.after("k", 1, "order-7", event), /must have a `type`/],
    [() => Timer.after("k", 1, event, { context: "a" }), /`context` is not a condition/],
    [() => client.append(Timer.after("k", 1, event, { unless: { type: "a" } })), /`type` is not a field/],
    [() => client.append(Timer.after("k", 1, { ...event, stream: "a" })), /`stream` is not a field/],
    [() => client.append([event, later("k")], { requestId: randomUUID() }), /`requestId` is not/],
    [() => client.append(Timer.afterEvent("k", 0, event)), /only for a handler/],
    [() => Timer.every("k", "10m", event), /its interval is '10m'/],
    [() => Timer.every("k", HOUR, event, { start: "noon" }), /its start is 'noon'/],
    [() => Timer.every("k", HOUR, event, { timeZone: "UTC" }), /`timeZone` is not/],
    [() => Timer.cron("k", undefined, event), /its expression is undefined/],
    [() => client.admin.timerCancel(""), /key .* is empty/],
  ]) {
    await assert.rejects(async () => call(), { name: "TypeError", message });
  }
  await assert.rejects(client.append(later("")), { name: "EvenerError", message: /key is empty/ });
  await assert.rejects(client.append(later("k"), { requestId: "7" }), /must be a UUID/);
  await assert.rejects(client.append(Timer.every("k", 0, event)), /interval/);
  await assert.rejects(client.append(Timer.cron("k", "", event)), /cron/);
  await assert.rejects(client.append(Timer.cron("k", "0 9 * * *", event, { timeZone: "Mars" })), /Mars/);
});

test("each occurrence has its own id and its scheduled time", async ({ name }) => {
  await client.append(Timer.every(name, 1000, { type: "tick", subject: name }, { start: "2020-01-01T00:00:00.123Z" }));
  await until(async () => (await types(name)).length >= 3);
  await client.append(Timer.cancel(name));
  const ticks = await client.read({ stream: name }).all();
  for (const field of ["id", "time"]) assert.equal(new Set(ticks.map((tick) => tick[field])).size, ticks.length);
  for (const { time } of ticks) assert.match(time, /^(?!2020).*\.123Z$/);
});

test("decisions and handlers set recurring timers, and a delay counts from the event", async ({ t, name }) => {
  const [tick, options] = [{ type: "tick", subject: name }, { timeZone: "Europe/Berlin", start: new Date("2100") }];
  await client.decide({ stream: name }, () => [{ type: name }, Timer.cron(`${name}/a`, "0 9 * * MON", tick, options)]);
  const timers = [Timer.every(`${name}/b`, HOUR, tick, { start: 0 }), Timer.afterEvent(`${name}/c`, HOUR, tick)];
  work(t, client, name, ({ emit }) => emit(...timers));
  await until(async () => (await types(name)).includes("tick"));
  const [{ recordedMs }] = await client.read({ stream: name }).all();
  const [a, b, c] = (await client.admin.timerList({ prefix: `${name}/` })).timers;
  assert.deepEqual([a.cron, a.time_zone, a.due.slice(0, 16)], ["0 9 * * MON", "Europe/Berlin", "2100-01-04T08:00"]);
  assert.deepEqual([b.every_ms, Date.parse(c.due)], [HOUR, recordedMs + HOUR]);
});

test("a recurring timer whose condition fails is listed as dropped", async ({ name }) => {
  const key = `${name}/1`;
  await client.append(Timer.every(key, 1000, { type: "tick", subject: name }, { start: 0, expect: { [name]: null } }));
  const dropped = await until(async () => (await client.admin.timerDropped({ key })).timers[0]);
  assert.deepEqual([dropped.reason, await types(name), await pending(name)], ["revision", ["tick"], []]);
});

/** Returns a client of an HTTP server. */
async function mockHttp(t, listener) {
  const server = createServer(listener);
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return new Client(`127.0.0.1:${server.address().port}`);
}

test("an unchanged interval keeps its schedule, unless the program asks for the restart", async ({ name }) => {
  const dues = async () => (await client.admin.timerList({ prefix: `${name}/` })).timers.map(({ due }) => due);
  const set = () =>
    client.append([
      Timer.every(`${name}/kept`, HOUR, { type: "tick" }),
      Timer.every(`${name}/restarted`, HOUR, { type: "tick" }, { keepSchedule: false }),
    ]);
  await set();
  const [kept, restarted] = await dues();
  await until(async () => (await set(), (await dues())[1] > restarted));
  assert.equal((await dues())[0], kept);
});

test("a pending condition matches a renamed type", async ({ t, name }) => {
  const renamed = new Client(url, { upcasters: [{ from: `${name}.paid`, to: `${name}.settled` }] });
  t.after(() => renamed.close());
  await client.admin.timerPause();
  t.after(() => client.admin.timerResume());
  const unless = { types: [`${name}.paid`] };
  await client.append(Timer.after(`${name}/1`, 0, { type: "expired", subject: name }, { unless }));
  await renamed.append({ type: `${name}.settled`, subject: name });
  await client.admin.timerResume();
  await ended(name);
  assert.deepEqual(await types(name), [`${name}.settled`]);
});
