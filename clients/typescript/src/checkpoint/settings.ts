/** The settings of PostgreSQL that a handler can change, and on which the worker's own statements depend. */

import type { Row } from "./database.js";

/** They are set in this order, because the first one resets the second. */
const NAMES = ["session_authorization", "role", "search_path", "statement_timeout"];

const columns = [...NAMES, "transaction_read_only"].map((name) => `pg_catalog.current_setting('${name}') AS ${name}`);
export const READ_SETTINGS = `SELECT ${columns.join()}, pg_catalog.pg_backend_pid() AS pid`;

/** Returns the names and the values that lead from one result of `READ_SETTINGS` to another. */
export function differences(from: Row, to: Row): [string, string][] {
  return NAMES.filter((name) => from[name] !== to[name]).map((name) => [name, String(to[name])]);
}

/** Returns the statement that sets these values, and its parameters. */
export function setting(values: [string, string][], scope: "session" | "transaction"): [string, string[]] {
  const calls = values.map(([name], nth) => `pg_catalog.set_config('${name}', $${nth + 1}, ${scope !== "session"})`);
  return [`SELECT ${calls.join()}`, values.map(([, value]) => value)];
}
