import assert from "node:assert/strict";
import { inspect, isDeepStrictEqual } from "node:util";

import { Timer } from "evener";

import { sharedNode, test, until, work } from "./support.mjs";

const { client } = await sharedNode();
const typed = client.typed();

class Money {
  cents = 1;
}

const LEAVES = {
  equal: [null, true, "", "é\u0000\ud83d", 0, 0.1, -1e300, 5e-324, 2 ** 53, JSON.parse('{"__proto__": 1}')],
  lost: [NaN, -Infinity, new Map([[1, 2]]), new Set([1]), /a/, new Date(NaN), new ArrayBuffer(1), Promise.resolve()],
  changed: [new Date(0), 2n ** 70n, new Money(), [undefined], [Buffer.of(1)], { f() {} }],
};

/** Returns a function that picks items, in a way that depends only on the seed. */
function picker(seed) {
  let state = (seed * 2654435761) % 2147483647;
  return (items) => items[(state = (state * 48271) % 2147483647) % items.length];
}

/** Returns plain JSON around one leaf. */
function around(leaf, pick, depth = pick([0, 1, 2, 3, 4])) {
  if (depth === 0) return leaf;
  const [inner, other] = [around(leaf, pick, depth - 1), around(pick(LEAVES.equal), pick, depth - 1)];
  return pick([[inner, other], [other, inner], { other, [pick(["a", "", "constructor", "toJSON"])]: inner }]);
}

test("typed data is stored as untyped data is, with a warning unless it reads back equal", async ({ name, logged }) => {
  // A process prints at most 100 warnings.
  for (let seed = 1; seed <= 150; seed++) {
    const [pick, type] = [picker(seed), `${name}.${seed}`];
    const kind = pick(["equal", "equal", "lost", "changed"]);
    const data = around(pick(LEAVES[kind]), pick);
    await client.append({ type, data });
    await typed.append([{ type, data }, { type, data }]);
    const [untyped, read] = await typed.read({ types: [type] }).all();
    const found = [read.data, logged.splice(0).length, isDeepStrictEqual(read.data, data)];
    const expected = kind === "equal" ? [untyped.data, 0, true] : [untyped.data, 1, false];
    assert.deepEqual(found, expected, `seed ${seed}: ${inspect(data, { depth: 9 })}`);
  }
});

test("decisions, timers and emitted events are checked too", async ({ t, name, logged }) => {
  const event = (type) => ({ type, data: { sums: [NaN] } });
  await typed.decide({ stream: name }, () => event(name));
  await typed.append(Timer.after(name, 0, event("timed")));
  work(t, typed, name, ({ emit }) => emit(event("emitted")));
  await until(async () => (await client.read({ types: ["emitted"] }).all()).length);
  const warned = logged.flatMap((line) => /data\.sums\.0 of the event (\w+) is NaN.* as null/.exec(line)?.[1] ?? []);
  assert.deepEqual(warned, [name, "timed", "emitted"]);
});

test("data that JSON cannot write is refused", async ({ name }) => {
  const circular = {};
  circular.self = circular;
  for (const data of [circular, () => {}]) await assert.rejects(typed.append({ type: name, data }), TypeError);
});
