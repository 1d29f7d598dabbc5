/**
 * Databases of Drizzle. The worker runs the transaction on their driver, and the handler gets Drizzle's view of it.
 *
 * Drizzle has no public way to join a transaction of `pg`, so this replaces the client in a copy of its session. A
 * version that works differently is refused, because the handler would write outside the transaction.
 */

import type { DrizzleDatabase } from "./database.js";

const UNSUPPORTED = "this version or driver of Drizzle is not supported as `database`: pass its `$client` instead";

interface Session {
  client: unknown;
  transaction(body: (transaction: unknown) => Promise<unknown>): Promise<unknown>;
}

/** Converts what a driver lends to what the handler writes with. */
export type Adapt = (lent: unknown) => unknown;

export function drizzleAdapter(database: DrizzleDatabase): Adapt {
  // It has only one connection, and `better-sqlite3` makes a nested transaction a savepoint.
  if ("prepare" in database.$client) return () => database;
  const session: Session | undefined = Reflect.get(database, "session");
  if (session?.client !== database.$client) throw new TypeError(UNSUPPORTED);
  return (lent) => joined(session, lent);
}

/** Returns a transaction of Drizzle whose own BEGIN and COMMIT are discarded. */
async function joined(session: Session, lent: unknown): Promise<unknown> {
  let discarded = 0;
  const client = { query: async () => (discarded++, { rows: [] }) };
  const copy: Session = Object.create(session, { client: { value: client } });
  const transaction = await copy.transaction(async (transaction) => transaction);
  if (discarded === 0) throw new TypeError(UNSUPPORTED);
  Object.assign(client, lent);
  return transaction;
}
