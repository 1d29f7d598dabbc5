import assert from "node:assert/strict";

import { sharedNode, test } from "./support.mjs";

const { client } = await sharedNode();

async function all(list) {
  const items = [];
  for await (const item of list) items.push(item);
  return items;
}

test("streams and types are listed across pages", async ({ name }) => {
  const names = Array.from({ length: 2100 }, (_, nth) => `${name}/${String(nth).padStart(4, "0")}`);
  const events = [...names, names[0], "other"].map((it) => ({ type: it, subject: it }));
  while (events.length > 0) await client.append(events.splice(0, 500));
  const prefix = `${name}/`;
  const streams = names.map((stream, nth) => ({ stream, revision: nth === 0 ? 1 : 0 }));
  assert.deepEqual(await all(client.streams({ prefix })), streams);
  assert.deepEqual(await all(client.types({ prefix })), names.map((type, nth) => ({ type, count: nth === 0 ? 2 : 1 })));
  assert.deepEqual(await all(client.streams({ prefix, after: names[99] })), streams.slice(100));
});

test("a list has only the names of its context", async ({ name: context }) => {
  await client.admin.contextCreate(context);
  assert.deepEqual(await all(client.streams({ context })), []);
  await client.append({ type: "placed", subject: "order-7" }, { context });
  assert.deepEqual(await all(client.streams({ context })), [{ stream: "order-7", revision: 0 }]);
  assert.deepEqual(await all(client.types({ context })), [{ type: "placed", count: 1 }]);
});

test("a list names an unknown option and an unknown context", async () => {
  await assert.rejects(all(client.streams({ prefx: "a" })), /`prefx` is not an option of streams/);
  await assert.rejects(all(client.types({ context: "missing" })), { code: "EV0107" });
});
