// Compiled, never run.

import Database from "better-sqlite3";
import { Client, Timer } from "evener";
import type { Aggregates, Decide, EventHandler } from "evener";
import type { Manager, NewEvent, Reading, StoredEvent, StoredOf, StubOf, UpcasterOf, Wrapper } from "evener";
import { startNode } from "evener/testing";
import pg from "pg";

type Order =
  | { type: "placed"; data: { items: string[] } }
  | { type: "paid"; data: { cents: number } }
  | { type: "closed" };

declare function is<Expected>(value: Expected): void;
const client: Client = (await startNode()).client;
const orders = client.typed<Order>();

await orders.append([{ type: "paid", subject: "order-1", data: { cents: 1 } }, { type: "closed" }]);
// @ts-expect-error The data is that of another type.
await orders.append({ type: "paid", data: { items: [] } });
// @ts-expect-error The data is missing.
await orders.append({ type: "paid" });
// @ts-expect-error There is no such type.
orders.read({ types: ["payed"] });

for await (const event of orders.read({ stream: "order-1" })) {
  if (event.type === "paid") is<number>(event.data.cents + event.position);
  // @ts-expect-error The type is not checked.
  is(event.data.cents);
  await orders.append(event);
}
for await (const event of orders.tail({ types: ["paid"] })) is<number>(event.data.cents);
for (const event of await orders.read({ types: ["paid"], erased: "stubs" }).all()) {
  // @ts-expect-error A stub has no data.
  is(event.data.cents);
  if (!event.erased) is<number>(event.data.cents);
}

await orders.decide({ types: ["paid"], tags: ["order=1"] }, (events) => {
  if (events.some(({ data }) => data.cents > 0)) return { type: "closed" };
});
// @ts-expect-error The decision returns an unknown event.
await orders.decide({ stream: "order-1" }, () => ({ type: "lost" }));

const balance = orders.aggregate({
  initial: () => ({ cents: 0 }),
  evolve: (state, event) => (event.type === "paid" ? { cents: state.cents + event.data.cents } : state),
  snapshots: { name: "balance.v1" },
});
is<number>((await balance.load({ stream: "order-1", erased: "skip" })).state.cents);
await balance.decide({ stream: "order-1" }, async ({ cents }) => [{ type: "paid", data: { cents } }]);
// @ts-expect-error This aggregate does not expect stubs.
await balance.load({ stream: "order-1", erased: "stubs" });
const gaps = orders.aggregate({
  initial: () => 0,
  evolve: (count, event: StoredOf<Order> | StubOf<Order>) => count + Number(event.erased),
});
await gaps.load({ stream: "order-1", erased: "stubs" });

await orders.work("mail", async ({ event, emit, signal, extend, timeLeft }) => {
  if (event.type === "placed") is<string[]>(event.data.items);
  await extend(timeLeft());
  signal.throwIfAborted();
  emit({ type: "closed" });
  // @ts-expect-error The emitted event has the wrong data.
  emit({ type: "paid", data: { cents: "1" } });
});
await orders.work(
  "totals",
  async ({ event, transaction }) => {
    const { rows } = await transaction.query<{ n: number }>("SELECT $1 AS n", [event.data.cents]);
    is<number>(rows[0].n);
    // @ts-expect-error The worker owns the connection.
    transaction.release();
  },
  {
    create: { types: ["paid"], deadline: "5s" },
    database: new pg.Pool(),
    beforeReplay: async ({ transaction }) => void (await transaction.query("DELETE FROM totals")),
  },
);
await orders.work(
  "rows",
  { batch: ({ events, transaction }) => void transaction.prepare("SELECT ?").run(events[0].data.cents) },
  { create: { types: ["paid"] }, database: () => new Database("rows.db") },
);
await orders.work(
  "both",
  { components: { a: ({ event }) => is<Order>(event), b: { batch: ({ events }) => is<Order[]>(events) } } },
  { functions: { order: (event) => event.subject } },
);
// @ts-expect-error There is no database.
await orders.work("none", ({ transaction }) => transaction.query("SELECT 1"));
// @ts-expect-error A client is not a pool.
await client.work("none", () => {}, { database: new pg.Client() });
await client.work("untyped", ({ transaction }) => is<Database.Database>(transaction), { database: new Database() });

const expiry = Timer.after("expire-1", 1000, { type: "placed", data: { items: ["a"] } }, { expect: { "order-1": 0 } });
await orders.append([{ type: "closed" }, expiry, Timer.cancel("remind-1")]);
await client.append(expiry, { requestId: crypto.randomUUID() });
await orders.decide({ stream: "order-1" }, () => [{ type: "closed" }, Timer.at("k", new Date(), { type: "closed" })]);
await balance.decide({ stream: "order-1" }, ({ cents }) => Timer.after("k", 1, { type: "paid", data: { cents } }));
await client.decide({ stream: "order-1" }, () => [{ type: "any" }, expiry]);
await orders.work("deadlines", ({ emit }) => emit({ type: "closed" }, expiry));
const deadlines: EventHandler<StoredEvent, NewEvent | Timer> = ({ emit }) => emit(Timer.cancel("k"));
await client.work("deadlines", deadlines);
// @ts-expect-error The event of the timer has the wrong data.
await orders.append(Timer.after("k", 1, { type: "paid", data: { cents: "1" } }));
// @ts-expect-error The event of the timer is unknown.
await orders.decide({ stream: "order-1" }, () => Timer.after("k", 1, { type: "lost" }));
// @ts-expect-error The event of the timer is unknown.
await orders.work("deadlines", ({ emit }) => emit(Timer.after("k", 1, { type: "lost" })));
const tick = Timer.every("k", 1000, { type: "closed" }, { start: 0, expect: { "order-1": 0 } });
await orders.append([tick, Timer.cron("k", "0 9 * * MON", { type: "closed" }, { timeZone: "Europe/Berlin" })]);
await orders.work("deadlines", ({ emit }) => emit(Timer.afterEvent("k", 1, { type: "closed" })));
// @ts-expect-error The event of the timer is unknown.
await orders.append(Timer.every("k", 1000, { type: "lost" }));

const stock = client.typed<{ type: "reserved"; data: { items: string[] } }>().aggregate({
  initial: (): string[] => [],
  evolve: (_, event) => event.data.items,
});
await orders.work(
  "stock",
  stock.manager(({ event, emit }, own) => {
    own.record({ type: "reserved", data: { items: event.data.items } });
    is<string[]>(own.state);
    own.end();
    emit({ type: "closed" }, Timer.cancel(own.stream));
    // @ts-expect-error The state has another type.
    is<number>(own.state);
    // @ts-expect-error The event is not one of the aggregate.
    own.record({ type: "closed" });
    // @ts-expect-error A placed order has no cents.
    is(event.data.cents);
    // @ts-expect-error The emitted event is unknown.
    emit({ type: "lost" });
  }),
  { create: { types: ["placed"] } },
);
await orders.work("managers", {
  components: {
    a: stock.manager(({ event }, { state }) => is<[Order, string[]]>([event, state])),
    b: balance.manager((_, { state }) => is<number>(state.cents)),
  },
});
const standalone = balance.manager(({ event, emit }, own) => emit(event, Timer.cancel(own.stream)));
await orders.work("standalone", standalone, { create: { types: ["paid"] } });
await orders.work("all", stock.manager(({ event }) => is<boolean>(event.type === "paid" && event.data.cents > 0)));
const anything = client.aggregate({ initial: () => 0, evolve: (count) => count + 1 });
await client.work("untyped", anything.manager(({ event, emit }) => emit({ type: event.data.any }, Timer.cancel("k"))));
for await (const { stream, revision } of orders.streams({ prefix: "order-" })) is<[string, number]>([stream, revision]);
for await (const { type, count } of client.types()) is<[string, number]>([type, count]);

const closing = () => ({ type: "closed", extensions: { correlationid: "r" } }) as const;
await orders.handled("totals", await balance.decide({ stream: "order-1", idempotencyKey: "k" }, closing));
// @ts-expect-error A load has no key.
await balance.load({ stream: "order-1", idempotencyKey: "k" });
await balance.decide({ stream: "order-1", idempotencyKey: "k", fingerprint: "lamp" }, closing);
await orders.work("wrapped", ({ event }) => is<string>(event.extensions?.causationid), {
  create: { types: ["paid"], emit_to: "shared" },
  database: new pg.Pool(),
  wrap: ({ events, transaction }, handle) => transaction.query("SELECT $1", [events[0].data.cents]).then(handle),
});
await orders.work("named", () => {}, { wrap: ({ processor }, handle) => (is<string>(processor), handle()) });
declare const wrap: Wrapper;
await orders.work("wrapped", ({ event }) => is<number>(event.data.cents), { create: { types: ["paid"] }, wrap });
const { run } = await startNode();
await run("typed", standalone, { wrap });
await run("untyped", ({ event, emit }) => emit({ type: event.data.any }, Timer.cancel("k")));

await client.work("any", ({ event }) => is<string>(event.data.anything));
declare const [handler, decision]: [EventHandler, Decide<number>];
await client.work("old", handler);
await client.decide({ stream: "s" }, decision);
is<Aggregates<number>>(client.aggregate({ initial: () => 0, evolve: (count) => count + 1 }));
declare const [manager, managed]: [Manager<number>, Parameters<Manager<number>>[0]];
await manager(managed, { state: 0, stream: "p/a", record() {}, end() {} });
await client.work("old", anything.manager(manager));
is<Reading<number>>(client.read<number>());
await client.decide<number>({ stream: "s" }, (events) => ({ type: "t", data: events[0].data }));

type Earlier =
  | { type: "charged"; data: { euros: number } }
  | { type: "settled"; data: { cents: number } }
  | { type: "placed"; data: { item: string } }
  | { type: "ended" };

const upcasters: UpcasterOf<Earlier, Order>[] = [
  { from: "charged", to: "settled", data: ({ euros }) => ({ cents: Math.round(euros * 100) }) },
  { from: "settled", to: "paid" },
  { from: "ended", to: "closed" },
  { from: "placed", data: (data) => ("item" in data ? { items: [data.item] } : data) },
  // @ts-expect-error The data must be converted.
  { from: "charged", to: "paid" },
  // @ts-expect-error The result is the data of another type.
  { from: "charged", to: "paid", data: () => ({ items: [] }) },
  // @ts-expect-error The event may have the new form already.
  { from: "placed", data: (data) => ({ items: [data.item] }) },
  // @ts-expect-error There is no such type.
  { from: "settled", to: "payed" },
];
is<Client[]>([new Client({ upcasters }), new Client({ upcasters: [{ from: "a", data: ({ n }) => n }] })]);
