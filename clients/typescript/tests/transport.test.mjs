// gRPC and HTTP/2, against mocks.

import assert from "node:assert/strict";
import { once } from "node:events";
import { constants } from "node:http2";
import { createServer } from "node:net";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";

import { Client } from "evener";

import { startProgram, test, until, v1 } from "./support.mjs";
import { clientOf, errorTrailer, framed, GRPC, listen, rawNode, tap, unary } from "./wire.mjs";

const BRIEF = { timeout: 1000 };
const REFUSED = constants.NGHTTP2_REFUSED_STREAM;
const page = (position, data = "", rest = {}) => {
  const event = { type: "t", json: Buffer.from(JSON.stringify(data)) };
  return { events: [{ position, event }], next: position + 1, ...rest };
};

test("a request has the headers of gRPC, and the path of a proxy", async ({ t }) => {
  const { address, calls } = await rawNode(t, { Head: unary({ head: 7 }) });
  assert.equal(await clientOf(t, `${address}/under`).head(), 7);
  const sent = [":path", ":authority", "te", "content-type", "grpc-timeout"].map((name) => calls[0].headers[name]);
  assert.deepEqual(sent, ["/under/evener.v1.Events/Head", address, "trailers", "application/grpc", "15000m"]);
});

test("messages span frames, and share them", async ({ t }) => {
  const Read = async (call) => {
    call.accept();
    for (const byte of call.encode(page(0, "é"))) {
      await new Promise((sent) => call.stream.write(Buffer.of(byte), sent));
    }
    call.send(page(1), { next: 2 }, page(2, "x".repeat(3 << 20)), page(3, "", { marker: 4 }));
    call.end();
  };
  const events = await (await rawNode(t, { Read })).client.read().all();
  assert.deepEqual(events.map(({ data }) => data.length), [1, 0, 3 << 20, 0]);
});

const MISSING = errorTrailer({ code: "EV0300", class: "CLASS_INVALID", message: "missing" });
const noAnswer = (message) => ({ code: "EV0401", message });
const reset = (code) => (call) => call.stream.close(code);
const proxyAnswer = (status) => (call) => (call.stream.respond({ ":status": status }), call.stream.end("<html>"));
const sending = (bytes) => (call) => (call.accept(), call.stream.write(bytes), call.end());

for (const [what, Head, expected] of [
  ["only trailers", (call) => call.refuse(5, MISSING), { name: "EvenerError", code: "EV0300" }],
  ["a late error", (call) => (call.send({}), call.end({ "grpc-status": 5, ...MISSING })), { code: "EV0300" }],
  [
    "a status of another server",
    (call) => call.refuse(7, { "grpc-message": "n%C3%A9e 100%" }),
    { name: "Error", code: 7, details: "née 100%", message: "7 PERMISSION_DENIED: née 100%" },
  ],
  ["an unknown status", (call) => call.refuse(99), noAnswer(/no answer/)],
  ["no status", (call) => (call.send({}), call.end({})), noAnswer(/without gRPC status/)],
  ["no message", (call) => call.end(), { code: 12 }],
  ["two messages", (call) => (call.send({}, {}), call.end()), { code: 12 }],
  ["half a message", sending(framed(Buffer.alloc(9)).subarray(0, 7)), noAnswer(/within a message/)],
  ["an invalid message", sending(framed(Buffer.of(0x0f))), noAnswer(/parsing error/)],
  ["a compressed message", sending(Buffer.of(1, 0, 0, 0, 0)), noAnswer(/compressed/)],
  ["a message above 8 MiB", sending(Buffer.of(0, 0, 0x80, 0, 1)), { code: 8, message: /larger than max/ }],
  ["a web page", proxyAnswer(200), noAnswer(/content type/)],
  ["the status 401", proxyAnswer(401), { code: 16 }],
  ["the status 404", proxyAnswer(404), { code: 12 }],
  ["the status 502", proxyAnswer(502), noAnswer(/status code 502/)],
  ["a reset", reset(constants.NGHTTP2_INTERNAL_ERROR), noAnswer(/RST_STREAM with code 2/)],
  ["a cancellation", reset(constants.NGHTTP2_CANCEL), noAnswer(/cancelled/)],
  ["a reset for overload", reset(constants.NGHTTP2_ENHANCE_YOUR_CALM), { code: 8 }],
  ["a refused stream", reset(constants.NGHTTP2_REFUSED_STREAM), { code: "EV0601" }],
  ["a closed connection", (call) => call.stream.session.destroy(), noAnswer(/no answer/)],
  ["GOAWAY with an error", (call) => call.stream.session.goaway(constants.NGHTTP2_PROTOCOL_ERROR), noAnswer(/./)],
  ["GOAWAY with the code of a refusal", (call) => call.stream.session.goaway(REFUSED), noAnswer(/dropped/)],
  ["silence", () => {}, noAnswer(/Deadline exceeded/)],
]) {
  test(`a call that gets ${what} fails`, async ({ t }) => {
    await assert.rejects((await rawNode(t, { Head })).client.head(BRIEF), expected);
  });
}

test("a reset after the trailers does not fail a call", async ({ t }) => {
  const Append = (call) => {
    call.stream.pause().on("wantTrailers", () => setTimeout(reset(constants.NGHTTP2_NO_ERROR), 20, call));
    call.send({ first: 3 });
    call.end();
  };
  const { client, calls } = await rawNode(t, { Append });
  assert.equal((await client.append({ type: "t", data: "x".repeat(1 << 20) })).first, 3);
  assert.equal(calls.length, 1);
});

test("a tail waits longer after a call that expired without a page", async ({ t }) => {
  const Tail = (call) => (calls.length < 3 ? call.refuse(4) : call.send(page(0)));
  const { client, calls } = await rawNode(t, { Tail });
  await client.tail({ limit: 1 }).all();
  assert.deepEqual(calls.map(({ headers }) => headers["grpc-timeout"]), ["15000m", "30000m", "60000m"]);
});

test("after GOAWAY, a call goes on, and new ones use another connection", async ({ t }) => {
  const { client, named, sessions } = await rawNode(t, { Tracked: () => {}, Head: unary({ head: 1 }) });
  const tracking = client.tracked("s");
  const call = await until(() => named("Tracked")[0]);
  sessions[0].goaway();
  await until(async () => (await client.head()) && sessions.length === 2);
  call.send({ position: 5 });
  call.end();
  assert.deepEqual([await tracking, named("Tracked").length], [5, 1]);
  await until(() => sessions[0].destroyed);
});

test("a call that GOAWAY excludes is repeated on another connection", async ({ t }) => {
  let sessions = 0;
  const Head = (call) => {
    if (call.stream.id === 1) return unary({ head: ++sessions })(call);
    call.stream.session.goaway(0, 1);
  };
  const { client } = await rawNode(t, { Head });
  assert.deepEqual([await client.head(), await client.head()], [1, 2]);
});

test("a call that waits for the limit on streams moves to another connection at the first GOAWAY", async ({ t }) => {
  const settings = { maxConcurrentStreams: 1 };
  const { client, calls, sessions } = await rawNode(t, { Tracked: () => {}, Head: unary({ head: 1 }) }, { settings });
  const tracking = client.tracked("s");
  await until(() => calls[0]);
  const waiting = client.head({ timeout: 3000 });
  await nextTurn();
  sessions[0].goaway(0, 2 ** 31 - 1);
  assert.equal(await waiting, 1);
  sessions[0].goaway(0, 1);
  calls[0].send({ position: 5 });
  calls[0].end();
  assert.deepEqual([await tracking, calls.length], [5, 2]);
  await until(() => sessions[0].destroyed);
});

test("a slow reader holds back only its own call, and leaving cancels it", async ({ t }) => {
  let sent = 0;
  const Read = async (call) => {
    while (!call.stream.closed) if (!call.send(page(sent++, "x".repeat(100_000)))) await once(call.stream, "drain");
  };
  const { client, calls } = await rawNode(t, { Read, Head: unary({ head: 1 }) });
  const events = client.read()[Symbol.asyncIterator]();
  await events.next();
  for (let turn = 0; turn < 200; turn++) await client.head();
  assert.ok(sent < 40, `${sent} pages were sent`);
  for (let position = 1; position < 300; position++) assert.equal((await events.next()).value.position, position);
  await events.return();
  await until(() => calls[0].stream.rstCode === constants.NGHTTP2_CANCEL);
});

test("a request waits for a small window, and for the limit on streams", async ({ t }) => {
  const settings = { initialWindowSize: 1000, maxConcurrentStreams: 2 };
  const { client, named } = await rawNode(t, { Append: unary({}) }, { settings });
  await Promise.all(Array.from({ length: 9 }, () => client.append({ type: "t", data: new Uint8Array(200_000) })));
  assert.deepEqual(named("Append").map(({ requests }) => requests[0].events[0].binary.length), Array(9).fill(200_000));
});

test("pings keep a silent call alive, even through a blocked event loop, and find a dead connection", async ({ t }) => {
  const { address, calls } = await rawNode(t, { Read: (call) => call.stream.respond(GRPC) });
  const link = await tap(t, address);
  const [client, controller] = [clientOf(t, link.address), new AbortController()];
  const reading = client.read({ signal: controller.signal }).all();
  await until(() => link.frames.includes("PING"));
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5000);
  await until(() => link.frames.filter((type) => type === "PING").length === 3);
  assert.equal(calls.length, 1);
  link.isFrozen = true;
  await until(() => calls[0].stream.destroyed);
  controller.abort(new Error("enough"));
  await assert.rejects(reading, /enough/);
});

test("an unused connection answers pings, and sends none", async ({ t }) => {
  const { client, sessions } = await rawNode(t, { Head: unary({}) });
  await client.head();
  const pinged = t.mock.fn();
  await sleep(1100);
  sessions[0].on("ping", pinged);
  await new Promise((resolve, reject) => sessions[0].ping((error) => (error ? reject(error) : resolve())));
  await sleep(3000);
  assert.equal(pinged.mock.callCount(), 0);
});

test("a server that never speaks has received nothing", async ({ t }) => {
  const client = clientOf(t, await listen(t, createServer()));
  await assert.rejects(client.append({ type: "t" }, BRIEF), { code: "EV0601", message: /No connection was accepted/ });
});

for (const [what, steps] of Object.entries({
  "closes its client during a call": "setTimeout(() => client.close(), 500); await client.head()",
  "cannot finish a write": 'await client.append({ type: "t", data: new Uint8Array(15 << 20) }, { timeout: 1000 })',
})) {
  test(`a frozen server does not keep a program alive that ${what}`, async ({ t }) => {
    // SETTINGS and WINDOW_UPDATE, with windows of 256 MiB.
    const greeting = Buffer.from("000006040000000000" + "000410000000" + "000004080000000000" + "10000000", "hex");
    const address = await listen(t, createServer({ pauseOnConnect: true }, (socket) => socket.write(greeting)));
    const program = `import { Client } from "evener";
      const client = new Client("${address}");
      try { ${steps}; } catch { console.log("failed"); }`;
    const { lines, exit } = startProgram(t, "--input-type=module", "--eval", program);
    const limit = sleep(30_000, "still running", { ref: false });
    assert.deepEqual([await Promise.race([exit, limit]), lines], [[0, null], ["failed"]]);
  });
}

test("clients share a connection, which the last one closes after its calls", async ({ t }) => {
  const { address, client, named, sessions } = await rawNode(t, { Head: unary({}), Tracked: () => {} });
  const other = new Client(address);
  await Promise.all([client.head(), other.head()]);
  other.close();
  other.close();
  const [answered, unanswered] = [client.tracked("a"), client.tracked("b")];
  await nextTurn();
  client.close();
  await until(() => named("Tracked").length === 2);
  named("Tracked")[0].send({ position: 1 });
  named("Tracked")[0].end();
  assert.deepEqual([await answered, sessions.length], [1, 1]);
  await assert.rejects(unanswered, /the client is closed/);
});

test("a page has every field of its events, lacks the absent ones, and may have unknown ones", async ({ t }) => {
  const texts = { id: "ï", source: "s", type: "t", subject: "", key: "k", time: "now", dataContentType: "c" };
  const full = { ...texts, dataSchema: "d", tags: ["a", "😀"], erased: true };
  const given = { ...full, extensions: { n: "7", s: '""' }, json: Buffer.from("[1]") };
  const fields = v1.Event.type.field.map(({ name }) => name);
  assert.deepEqual(fields.filter((name) => !(name in given)), ["binary"]);
  const place = { position: 2 ** 53 - 1, revision: 0, recordedMs: 1_800_000_000_000 };
  const unknown = Buffer.from("a00601" + "a9060102030405060708" + "b206020102" + "bd0601020304", "hex");
  const field = (tag, bytes) => Buffer.concat([Buffer.of(tag, bytes.length + unknown.length), bytes, unknown]);
  const events = [{ ...place, event: given }, { event: { binary: Buffer.of(0, 255) } }];
  const known = v1.ReadResponse.serialize({ events, marker: 9, history: "h" });
  const Read = sending(framed(Buffer.concat([known, unknown, field(0x0a, field(0x22, Buffer.alloc(0)))])));
  const reading = (await rawNode(t, { Read })).client.read();
  const bare = { id: "", source: "", type: "", tags: [], position: 0, recordedMs: 0, extensions: {} };
  const whole = { ...full, ...place, extensions: { n: 7, s: "" }, data: [1] };
  const all = [whole, { ...bare, data: Buffer.of(0, 255) }, bare];
  assert.deepEqual([await reading.all(), reading.marker, reading.history], [all, 9, "h"]);
});
