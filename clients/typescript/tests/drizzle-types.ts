// Compiled, never run.

import Database from "better-sqlite3";
import { drizzle as onSqlite } from "drizzle-orm/better-sqlite3";
import { drizzle } from "drizzle-orm/node-postgres";
import { integer, pgTable } from "drizzle-orm/pg-core";
import * as sqlite from "drizzle-orm/sqlite-core";
import { Client } from "evener";
import pg from "pg";

const client = new Client().typed<{ type: "paid"; data: { cents: number } }>();
const payments = pgTable("payments", { cents: integer().notNull() });
await client.work(
  "payments",
  async ({ event, transaction }) => {
    await transaction.transaction((nested) => nested.insert(payments).values(event.data));
    await transaction.insert(payments).values(await transaction.query.payments.findMany());
    // @ts-expect-error The column is a number.
    await transaction.insert(payments).values({ cents: "1" });
  },
  {
    database: drizzle(new pg.Pool(), { schema: { payments } }),
    beforeReplay: async ({ transaction }) => void (await transaction.delete(payments)),
    wrap: ({ transaction }, handle) => transaction.execute("SELECT 1").then(handle),
  },
);
await new Client().work("url", async ({ transaction }) => transaction.rollback(), { database: drizzle("postgres://") });
// @ts-expect-error A client is not a pool.
await client.work("none", () => {}, { database: drizzle(new pg.Client()) });

const rows = sqlite.sqliteTable("rows", { cents: sqlite.integer() });
await client.work("rows", ({ event, transaction }) => void transaction.insert(rows).values(event.data).run(), {
  database: onSqlite(new Database()),
});
await client.work("rows", ({ transaction }) => void onSqlite(transaction).delete(rows).run(), {
  database: () => new Database(),
});
