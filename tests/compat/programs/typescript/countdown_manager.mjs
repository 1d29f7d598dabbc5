/** From 0.3.0: a process manager without `types`, which answers its own record with one of the same type. */

import { Client } from "evener";

const client = new Client();
const left = client.aggregate({ initial: () => 3, evolve: (_, event) => event.data });
const manage = left.manager(({ event, emit }, own) => {
  if (event.type === "shipped") return;
  if (own.state > 0) own.record({ type: "counted", data: own.state - 1 });
  else emit({ type: "shipped", subject: "order-1" });
});
await client.work("p", manage, { create: { segments: 1, sequencing: "whole" } });
client.close();
