/** From 0.3.0: a handler that takes every event of its processor, whatever types the program has declared. */

import { Client } from "evener";

const client = new Client();
await client.work("p", ({ event }) => console.log(event.type), { create: { types: ["placed"], segments: 1 } });
client.close();
