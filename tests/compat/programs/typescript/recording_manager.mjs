/** From 0.4.0: a process manager without `types`, which ships an order for any event that it does not know. */

import { Client } from "evener";

const client = new Client();
const order = client.aggregate({ initial: () => null, evolve: () => null });
const manage = order.manager(({ event, emit }, own) => {
  console.log(event.type);
  if (event.type === "placed") own.record({ type: "seen" });
  if (event.type !== "shipped") emit({ type: "shipped", subject: "order-1" });
});
await client.work("p", manage, { create: { segments: 1 } });
client.close();
