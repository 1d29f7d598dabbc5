// A worker whose handler runs until stdin is closed.

import { text } from "node:stream/consumers";

import { Client } from "evener";

const [url, name] = process.argv.slice(2);
const client = new Client(url);
process.once("SIGTERM", () => setImmediate(() => console.log("own listener")));
const handler = async () => {
  console.log("begin");
  await text(process.stdin);
  console.log("end");
};
await client.work(name, handler, { create: { types: [name] } });
console.log("listeners", process.listenerCount("SIGTERM") + process.listenerCount("SIGINT"));
client.close();
