import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";

import { caughtUp, mockNode, sharedNode, startProgram, test, until, v1, work } from "./support.mjs";

const { client } = await sharedNode();

test("heartbeats are answered for a blocked handler only until its deadline", async ({ t }) => {
  let [call, unanswered, answered] = [undefined, 0, 0];
  const mocked = await mockNode(t, v1.Processing, { work: (opened) => (call = opened) });
  const { lines } = startProgram(t, "host.mjs", mocked.address, "p", "alone");
  await until(() => call);
  call.on("data", (request) => Object.keys(request).length === 0 && ([unanswered, answered] = [0, answered + 1]));
  const event = { event: { type: "p", json: Buffer.from("1e9") } };
  call.write({ delivery: { delivery: 1, deadlineMs: 3000, event } });
  await until(() => lines.length);
  await until(() => (call.write({}), ++unanswered > 100 && answered > 0));
});

test("messages of any size arrive whole and in order", async ({ t, name, logged }) => {
  const [texts, got] = [[0, 1, 16_379, 65_536, 900_000, 2].map((length) => "x".repeat(length)), []];
  await client.append(texts.map((data) => ({ type: name, subject: name, data })));
  work(t, client, name, ({ event: { data }, emit }) => (got.push(data), emit({ type: "echo", data })));
  await caughtUp(client, name);
  const echoes = (await client.read({ types: ["echo"] }).all()).map(({ data }) => data);
  assert.deepEqual([got, echoes, logged.slice(1)], [texts, texts, []]);
});

test("a wait does not time out because the event loop was blocked", async () => {
  const { within } = await import(new URL("waiting.js", import.meta.resolve("evener")));
  const reading = within(readFile(new URL(import.meta.url), "utf8"), 10);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100);
  assert.match(await reading, /^import/);
});
