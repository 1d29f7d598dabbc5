// Loads and appends on streams that stay open.

import assert from "node:assert/strict";
import { constants } from "node:http2";

import { sharedNode, startProgram, test, until } from "./support.mjs";
import { clientOf, errorTrailer, rawNode, streaming, tap, unary } from "./wire.mjs";

const node = await sharedNode();
const EVENT = { type: "t" };
const COUNT = { initial: () => 0, evolve: (count) => count + 1 };
/** The `first` of an append, and the marker of a load, by the way that it took. */
const [UNARY, STREAMED] = [1, 2];
const UNARY_METHODS = { Append: unary({ first: UNARY }), ReadPage: unary({ marker: UNARY }) };

/** Returns a mock with one open stream of each kind. It passes requests in the context `odd` to a function. */
async function warmNode(t, odd) {
  const answering = (answer) => streaming((call, { context }) => (context === "odd" ? odd(call) : call.send(answer)));
  const AppendStream = answering({ appended: { first: STREAMED } });
  const mock = await rawNode(t, { ...UNARY_METHODS, AppendStream, ReadPages: answering({ marker: STREAMED }) });
  const append = async (options) => (await mock.client.append(EVENT, options)).first;
  const load = async (options) => (await mock.client.aggregate(COUNT).load({ stream: "s", ...options })).marker;
  const warm = () => until(async () => (await append()) + (await load()) === 2 * STREAMED);
  await warm();
  return { ...mock, append, load, warm };
}

test("a warm command opens no stream, and makes two socket writes", async ({ t, name }) => {
  const link = await tap(t, node.url);
  const client = clientOf(t, link.address);
  const command = () => client.decide({ stream: name }, () => EVENT);
  for (let nth = 0; nth < 5; nth++) await command();
  link.frames.length = 0;
  for (let nth = 0; nth < 50; nth++) await command();
  // A busy machine may be silent for long enough to be pinged.
  assert.deepEqual(link.frames.filter((type) => type !== "PING"), Array(100).fill("DATA"));
});

test("calls that end as usual reset no stream", async ({ t }) => {
  const link = await tap(t, node.url);
  const client = clientOf(t, link.address);
  for (let nth = 0; nth < 9; nth++) await client.head();
  assert.ok(!link.frames.includes("RST_STREAM"));
});

test("a node's errors are the same on a stream, and concurrent requests get their own answers", async ({ t, name }) => {
  const client = clientOf(t, node.url);
  const conflict = () => client.append({ ...EVENT, id: name }, { expect: { [name]: 5 } }).catch((error) => error);
  const missing = () => client.aggregate(COUNT).load({ stream: "s", context: "missing" }).catch((error) => error);
  const cold = [await conflict(), await missing()];
  for (let round = 0; round < 3; round++) {
    const decide = async (_, nth) => {
      const stream = `${name}/${nth}`;
      const { first } = await client.decide({ stream }, (seen) => ({ type: stream, data: seen.map((it) => it.type) }));
      assert.deepEqual((await client.read({ from: first, limit: 1 }).all())[0].data, Array(round).fill(stream));
    };
    await Promise.all(Array.from({ length: 300 }, decide));
    assert.deepEqual([await conflict(), await missing()], cold);
  }
});

for (const [what, method] of Object.entries({
  lacks: (call) => call.refuse(12),
  refuses: (call) => call.refuse(8, errorTrailer({ code: "EV0400", class: "CLASS_OVERLOADED" })),
  resets: (call) => call.stream.close(constants.NGHTTP2_REFUSED_STREAM),
  "never accepts": () => {},
})) {
  test(`a server that ${what} the streams gets unary calls`, async ({ t }) => {
    const { client, named } = await rawNode(t, { ...UNARY_METHODS, AppendStream: method, ReadPages: method });
    for (let nth = 0; nth < 20; nth++) await client.decide({ stream: "s" }, () => EVENT);
    assert.deepEqual([named("ReadPage").length, named("Append").length], [20, 20]);
    assert.deepEqual([named("ReadPages").length, named("AppendStream").length], [1, 1]);
  });
}

test("an unanswered append has an unknown outcome, delays no other, and closes its stream", async ({ t }) => {
  let silent;
  const { append, warm } = await warmNode(t, (call) => (silent = call));
  const unanswered = assert.rejects(append({ context: "odd", timeout: 1000 }), { code: "EV0401" });
  await until(() => silent);
  await warm();
  await unanswered;
  await until(() => silent.stream.rstCode === constants.NGHTTP2_CANCEL);
  assert.equal(silent.requests.at(-1).context, "odd");
});

for (const [what, end] of Object.entries({
  "is reset": (call) => call.stream.close(constants.NGHTTP2_INTERNAL_ERROR),
  "loses its connection": (call) => call.stream.session.destroy(),
  "ends in order": (call) => call.end(),
  "ends as its node stops": (call) => {
    call.end({ "grpc-status": 14, ...errorTrailer({ code: "EV0402", class: "CLASS_OVERLOADED" }) });
  },
  "has surplus answers": (call) => call.send({}, {}),
})) {
  test(`a request whose stream ${what} is repeated with the same ids`, async ({ t }) => {
    const { append, load, named, warm } = await warmNode(t, end);
    assert.equal(await append({ context: "odd" }), UNARY);
    assert.deepEqual(named("Append").at(-1).requests, named("AppendStream")[0].requests.slice(-1));
    await warm();
    assert.equal(await load({ context: "odd" }), UNARY);
  });
}

for (const [what, refuse] of Object.entries({
  "a reset": (call) => call.stream.close(constants.NGHTTP2_REFUSED_STREAM),
  GOAWAY: (call) => call.stream.session.goaway(0, 1),
})) {
  test(`an append has an unknown outcome if ${what} refuses a stream that was accepted`, async ({ t }) => {
    let isRefusing = false;
    const { client } = await rawNode(t, {
      Append: (call) => (isRefusing ? call.stream.close(constants.NGHTTP2_REFUSED_STREAM) : UNARY_METHODS.Append(call)),
      AppendStream: streaming((call) => (isRefusing ? refuse(call) : call.send({ appended: { first: STREAMED } }))),
    });
    await until(async () => (await client.append(EVENT)).first === STREAMED);
    isRefusing = true;
    await assert.rejects(client.append(EVENT, { timeout: 1000 }), { code: "EV0401" });
  });
}

test("a refused append leaves its stream open, and a failed load ends only its own", async ({ t }) => {
  const error = { code: "EV0111", class: "CLASS_INVALID", conflict: { position: 4 } };
  const trailers = { "grpc-status": 9, ...errorTrailer(error) };
  const fail = (call) => (call.name === "ReadPages" ? call.end(trailers) : call.send({ error }));
  const { append, load, named, warm } = await warmNode(t, fail);
  for (const request of [append, load]) {
    await assert.rejects(request({ context: "odd" }), { name: "ErasedError", position: 4 });
  }
  await warm();
  assert.deepEqual([named("AppendStream").length, named("ReadPages").length], [1, 2]);
});

test("after GOAWAY, the streams end, and are opened on a new connection", async ({ t }) => {
  let held;
  const { append, sessions, warm } = await warmNode(t, (call) => (held = call));
  const appending = append({ context: "odd" });
  await until(() => held);
  sessions[0].goaway();
  await until(async () => (await warm()) && sessions.length === 2);
  held.send({ appended: { first: 9 } });
  assert.equal(await appending, 9);
  await until(() => sessions[0].destroyed);
});

test("idle streams end, and make room for other calls at once", async ({ t }) => {
  const expiring = await warmNode(t);
  await until(() => expiring.calls.every(({ stream }) => stream.destroyed));
  const settings = { maxConcurrentStreams: 4 };
  const { client, named } = await rawNode(t, {
    ...UNARY_METHODS,
    AppendStream: streaming((call) => call.send({ appended: { first: STREAMED } })),
    Tracked: () => named("Tracked").length === 4 && named("Tracked").forEach((call) => (call.send({}), call.end())),
  }, { settings });
  await until(async () => (await client.append(EVENT)).first === STREAMED);
  await Promise.all([..."abcd"].map((source) => client.tracked(source, { timeout: 3000 })));
});

test("open streams keep a process alive only while a request is unanswered", async ({ t, name }) => {
  const program = `import { Client } from "evener";
    const client = new Client("${node.url}");
    for (let nth = 0; nth < 9; nth++) await client.decide({ stream: "${name}" }, () => ({ type: "t" }));
    await new Promise((resolve) => setTimeout(resolve, 10));
    console.log(process.getActiveResourcesInfo().filter((it) => /TCP/.test(it)).length);
    const idle = performance.now();
    process.on("exit", () => console.log(performance.now() - idle < 3000));`;
  const { lines, exit } = startProgram(t, "--input-type=module", "--eval", program);
  assert.deepEqual([await exit, lines], [[0, null], ["0", "true"]]);
});
