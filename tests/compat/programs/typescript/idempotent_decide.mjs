/** From 0.4.0: a pure decision at the follower, with an idempotency key and an upcaster. Each request is repeated. */

import { Client } from "evener";

const upcasters = [{ from: "placed", to: "placed.v2", data: ({ euros }) => ({ cents: euros * 100 }) }];
const [leader, follower] = [new Client(process.env.LEADER), new Client(process.env.FOLLOWER, { upcasters })];
const pay = ([placed]) => {
  if (!placed) throw new Error("unknown order");
  return { type: "paid", data: placed.data.cents };
};
for (const order of process.argv.slice(2)) {
  await leader.append({ type: "placed", subject: order, data: { euros: 2 } });
  for (let request = 0; request < 2; request++) {
    console.log(order, (await follower.decide({ stream: order, idempotencyKey: order }, pay)).alreadyStored);
  }
}
console.log((await leader.read({ types: ["paid"] }).all()).map((event) => event.data));
leader.close();
follower.close();
