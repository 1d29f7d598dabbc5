// Workers whose handlers wait, each with its own client. The arguments and the answers are those of `Parallel.java`.

import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "evener";

const DEFAULT_SLOTS = 16;
const [server, processor, slots, capacity, ...waits] = process.argv.slice(2);

const handled = new Set();
const lastOfKey = new Map();
let [repeated, reordered, begun, ended] = [0, 0, Infinity, 0];

function record(key, number, calledAt) {
  if (handled.has(number)) {
    repeated++;
    return;
  }
  handled.add(number);
  if (lastOfKey.get(key) > number) reordered++;
  lastOfKey.set(key, number);
  [begun, ended] = [Math.min(begun, calledAt), performance.now()];
}

function work(wait, index) {
  let freeAt = 0;
  async function handle({ event }) {
    const now = performance.now();
    if (capacity === "limited") freeAt = Math.max(freeAt, now) + wait;
    await sleep(capacity === "limited" ? Math.ceil(freeAt - now) : wait);
    record(event.subject, Number(event.id), now);
  }
  // Workers of one process would all have the same name.
  const options = { create: { types: ["paid"] }, worker: `instance-${index}` };
  if (Number(slots) !== DEFAULT_SLOTS) options.slots = Number(slots);
  return new Client(server).work(processor, handle, options);
}

async function answer() {
  for await (const request of createInterface(process.stdin)) {
    if (request === "start") begun = Infinity;
    console.log(`${handled.size} ${repeated} ${reordered} ${Math.round(Math.max(ended - begun, 0))}`);
  }
}

await Promise.all([...waits.map(Number).map(work), answer()]);
