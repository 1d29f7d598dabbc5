import assert from "node:assert/strict";
import { inspect, isDeepStrictEqual } from "node:util";

import { Timer } from "evener";

import { deadLetter, sharedNode, test, work } from "./support.mjs";

const { client } = await sharedNode();
const typed = client.typed();

class Money {
  cents = 1;
}

const LEAVES = {
  equal: [null, true, "", "é\u0000\ud83d", 0, 0.1, -1e300, 5e-324, 2 ** 53, JSON.parse('{"__proto__": 1}')],
  refused: [NaN, -Infinity, new Map([[1, 2]]), new Set([1]), /a/, new Date(NaN), new ArrayBuffer(1), Promise.resolve()],
  warned: [new Date(0), 2n ** 70n, new Money(), [undefined], [Buffer.of(1)], { f() {} }],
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

test("typed data reads back equal, is refused, or changes only its form with a warning", async ({ name, logged }) => {
  for (let seed = 1; seed <= 200; seed++) {
    const [pick, type] = [picker(seed), `${name}.${seed}`];
    const kind = pick(["equal", "equal", "refused", "warned"]);
    const data = around(pick(LEAVES[kind]), pick);
    const refused = (await typed.append({ type, data }).catch((error) => error)) instanceof TypeError;
    const [read] = await typed.read({ types: [type] }).all();
    const found = { refused, warned: logged.splice(0).length > 0, equal: isDeepStrictEqual(read?.data, data) };
    const expected = { refused: false, warned: false, equal: false, [kind]: true };
    assert.deepEqual([found, !read], [expected, refused], `seed ${seed}: ${inspect(data, { depth: 9 })}`);
  }
});

test("decisions, timers and emitted events are checked too, and an untyped client is not", async ({ t, name }) => {
  const [event, why] = [{ type: name, data: { sums: [NaN] } }, /data\.sums\.0 of the event .* is NaN/];
  await assert.rejects(typed.decide({ stream: name }, () => event), why);
  await assert.rejects(typed.append(Timer.after(name, 0, event)), why);
  await client.append(event);
  work(t, typed, name, ({ emit }) => emit({ ...event, type: "out" }));
  assert.match((await deadLetter(client, name)).cause, why);
});
