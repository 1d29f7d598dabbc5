/** From 0.3.0: a healthy projection whose 16 segments take turns at one SQLite file. */

import { setTimeout as sleep } from "node:timers/promises";

import Database from "better-sqlite3";
import { Client } from "evener";

const batch = async ({ events, transaction }) => {
  for (const { data } of events) transaction.prepare("INSERT INTO entries VALUES (?)").run(data);
  await sleep(420);
};
const client = new Client();
await client.work("p", { batch, size: 4 }, { create: { segments: 16 }, database: () => new Database(process.argv[2]) });
client.close();
