/** An order service: an order expires unless it is paid in time. `../README.md` describes it. */

import Database from "better-sqlite3";
import { Client, SetAside, Timer } from "evener";

const USAGE = "usage: orders place SECONDS ITEM ORDER... | pay ORDER... | work DATABASE";

type OrderEvent =
  | { type: "order.placed.v1"; data: { order: string; item: string } }
  | { type: "order.paid.v1"; data: { order: string } }
  | { type: "order.expired.v1"; data: { order: string } };

const STATUS = { "order.placed.v1": "open", "order.paid.v1": "paid", "order.expired.v1": "expired" } as const;
const types = Object.keys(STATUS) as OrderEvent["type"][];

const client = new Client().typed<OrderEvent>();

// Decisions: each reads an order, and appends to its stream unless that has changed meanwhile.

class Refused extends Error {}

const orders = client.aggregate({
  initial: (): "unknown" | "open" | "paid" | "expired" => "unknown",
  evolve: (_, event) => STATUS[event.type],
});

function place(order: string, item: string, seconds: number) {
  const stream = streamOf(order);
  return orders.decide({ stream, pure: true }, (status) => {
    if (status !== "unknown") throw new Refused("it exists already");
    return [
      { type: "order.placed.v1", data: { order, item } },
      // It fires only if the order still has no other event.
      Timer.after(stream, seconds * 1000, { type: "order.expired.v1", data: { order } }, { expect: { [stream]: 0 } }),
    ];
  });
}

function pay(order: string) {
  const stream = streamOf(order);
  const reasons = { unknown: "it does not exist", paid: "it is paid already", expired: "it has expired" };
  return orders.decide({ stream, pure: true }, (status) => {
    if (status !== "open") throw new Refused(reasons[status]);
    return [{ type: "order.paid.v1", data: { order } }, Timer.cancel(stream)];
  });
}

/** Returns the stream of an order, which is also the key of its deadline. */
function streamOf(order: string) {
  return `order-${order}`;
}

// The process manager: it remembers the item of each order until it is shipped or released.

type StockEvent = { type: "stock.reserved.v1" | "stock.shipped.v1" | "stock.released.v1"; data: { item: string } };

const reserved = client.typed<StockEvent>().aggregate({
  initial: (): string | null => null,
  evolve: (_, event) => (event.type === "stock.reserved.v1" ? event.data.item : null),
});

function fulfil() {
  return client.work(
    "fulfilment",
    reserved.manager(({ event }, { state: item, record, end }) => {
      if (event.type === "order.placed.v1" && item === null) {
        record({ type: "stock.reserved.v1", data: { item: event.data.item } });
      } else if (event.type === "order.paid.v1" && item !== null) {
        record({ type: "stock.shipped.v1", data: { item } });
        end();
      } else if (event.type === "order.expired.v1" && item !== null) {
        record({ type: "stock.released.v1", data: { item } });
        end();
      } else {
        throw new SetAside("the event does not fit what is reserved");
      }
    }),
    { create: { types } },
  );
}

// The projection: its rows and its progress commit in one transaction, so it counts each event once.

const TABLE = "CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, item TEXT, status TEXT, events INTEGER)";
const WRITE = `INSERT INTO orders VALUES ($order, $item, $status, 1)
  ON CONFLICT DO UPDATE SET status = $status, events = events + 1`;

function project(path: string) {
  return client.work(
    "order-table",
    ({ event, transaction }) => {
      transaction.prepare(WRITE).run({ item: null, ...event.data, status: STATUS[event.type] });
    },
    {
      create: { types },
      database: () => new Database(path).exec(TABLE),
      shareTransactions: true,
      beforeReplay: ({ from, transaction }) => {
        if (from > 0) throw new Error("cannot undo single events: reset with --to beginning");
        transaction.prepare("DELETE FROM orders").run();
      },
    },
  );
}

async function decideEach(ids: string[], done: string, decide: (order: string) => Promise<unknown>) {
  for (const order of ids) {
    try {
      await decide(order);
      console.log(`${order}: ${done}`);
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      console.log(`${order}: refused, because ${error.message}`);
    }
  }
}

async function run([command, ...rest]: string[]) {
  const [first = "", item, ...ids] = rest;
  if (command === "place" && /^\d+$/.test(first) && item !== undefined) {
    await decideEach(ids, "placed", (order) => place(order, item, Number(first)));
  } else if (command === "pay") {
    await decideEach(rest, "paid", pay);
  } else if (command === "work" && rest.length === 1) {
    await Promise.all([project(first), fulfil()]); // until Ctrl-C or SIGTERM
  } else {
    throw new Error(USAGE);
  }
}

try {
  await run(process.argv.slice(2));
  client.close();
} catch (error) {
  console.error(error instanceof Error ? error.message : error);
  process.exit(1);
}
