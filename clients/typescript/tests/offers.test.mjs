// What a worker tells a node about its handler. The node is a mock.

import assert from "node:assert/strict";

import { mockNode, test, until, v1, work } from "./support.mjs";

for (const [who, { isTyped, upcasters, ...options }, takesOthers] of [
  ["an untyped worker", {}, true],
  ["a typed worker", { isTyped: true }, false],
  ["a worker with upcasters", { upcasters: [{ from: "a", to: "b" }] }, false],
  ["an untyped worker with the option", { onlyDeclaredTypes: true }, false],
  ["a typed worker that opts out", { isTyped: true, onlyDeclaredTypes: false }, true],
]) {
  test(`${who} takes ${takesOthers ? "other types too" : "only its declared types"}`, async ({ t }) => {
    const offers = [];
    const accept = (call) => call.once("data", ({ offer }) => (offers.push(offer), call.end()));
    const client = await mockNode(t, v1.Processing, { work: accept }, { upcasters, strict: true });
    const stop = work(t, isTyped ? client.typed() : client, "p", () => {}, options);
    await until(() => offers.length).then(stop);
    assert.deepEqual([offers[0].types, Boolean(offers[0].takesOtherTypes)], [["p"], takesOthers]);
  });
}
