// Carries out the commands of scenario.txt.

import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, SetAside } from "evener";

const [client, context] = [new Client(), "shop"];
const tail = client.tail({ context })[Symbol.asyncIterator]();
/** @type {Record<string, Set<number>>} */
const handled = {};
/** @type {Promise<unknown>} */
let decisions;

/** @param {number} seconds */
const time = (seconds) => new Date(seconds * 1000);

/** @type {import("evener").EventHandler<import("evener").StoredEvent<number>>} */
const handle = ({ event, emit }) => {
  if (event.data === 10) throw new SetAside("ten");
  if (event.data === 40) emit({ type: "number", subject: "out", data: 41 });
  (handled[event.subject] ??= new Set()).add(event.data);
};

/** @type {Record<string, (args: any) => Promise<unknown>>} */
const commands = {
  create_context: async () => (await client.admin.contextCreate(context)).state,
  head: () => client.head({ context }),
  async append({ stream: subject, numbers, expect, unless, marker, tracking }) {
    const event = (n) => ({ type: "number", subject, id: `${n}`, data: n, tags: [`n=${n}`], time: time(n) });
    const appended = await client.append(numbers.map(event), {
      expect: expect === undefined ? {} : { [subject]: expect },
      unless: unless && { tags: [unless] },
      tracking: tracking && { source: "file", position: tracking },
      marker,
      context,
    });
    return [appended.first, appended.next, appended.alreadyStored];
  },
  async read({ times = [], ...options }) {
    const [timeSince, timeUntil] = times.map(time);
    const reading = client.read({ ...options, timeSince, timeUntil, context });
    const events = await reading.all();
    return [reading.snapshot?.data, events.map(({ data }) => data), reading.marker];
  },
  save_snapshot: ({ stream, position, data }) => client.saveSnapshot(stream, "sum.v1", data, { position, context }),
  tail: ({ count }) => Promise.all(Array.from({ length: count }, async () => (await tail.next()).value.data)),
  async begin_decisions({ stream, count }) {
    const decide = () => client.decide({ stream, context }, ({ length }) => ({ type: "number", data: 100 + length }));
    decisions = Promise.all(Array.from({ length: count }, decide));
  },
  end_decisions: async () => void (await decisions),
  work: async () => void client.work("p", handle, { create: { segments: 4, context } }),
  async handled({ stream, count }) {
    while ((handled[stream]?.size ?? 0) < count) await sleep(10);
    return [...handled[stream]];
  },
  caught_up: async () => void (await client.caughtUp("p")),
  dead_letters: async () => (await client.admin.deadLetterList("p")).map(({ sequence, cause }) => [sequence, cause]),
  skip: async (selection) => (await client.admin.deadLetterSkip("p", selection)).changed,
};

for await (const line of createInterface(process.stdin)) {
  const [command, args] = JSON.parse(line);
  console.log(JSON.stringify((await commands[command](args).catch((error) => error.code ?? error.stack)) ?? null));
}
