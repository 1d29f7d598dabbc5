/**
 * The errors of a database that say nothing about the event. The clients for Rust and Python have the same lists.
 *
 * An outage blocks its segment, so an error that one event can cause must not count as one.
 */

import { chainOf } from "../worker/cause.js";

/** How the cause of an outage begins. A node recognizes it after a commit whose outcome is unknown. */
export const UNAVAILABLE = "the database is unavailable";
const POSTGRES_OUTAGES = [
  // A failed connection. A statement with bad parameters can cause 08P01, a protocol violation.
  ...["08000", "08001", "08003", "08004", "08006", "08007"],
  // A read-only server, a refused login, and a missing database.
  ...["25006", "28000", "28P01", "3D000"],
  // No disk space, memory or free connection. One large query can cause 53400, as with `temp_file_limit`.
  ...["53000", "53100", "53200", "53300"],
  // A shutdown, a restart, or a session that the server has ended. `statement_timeout` causes 57014.
  ...["57000", "57P01", "57P02", "57P03", "57P04", "57P05"],
  // Unreadable files, a bad configuration, and corruption.
  ...["58000", "58030", "58P01", "58P02", "F0000", "F0001", "XX001", "XX002"],
];
/** The message of 53200 for a transaction with too many locks. A smaller batch may succeed. */
const LOCK_TABLE_FULL = "out of shared memory";
/** The states with which PostgreSQL ends the connection of a slow handler. */
const SLOW_HANDLER = ["25P03", "25P04"];
/** The primary result codes. `better-sqlite3` reports their names, and `node:sqlite` their numbers. */
const SQLITE_OUTAGES = {
  SQLITE_PERM: 3,
  SQLITE_READONLY: 8,
  SQLITE_IOERR: 10,
  SQLITE_CORRUPT: 11,
  SQLITE_FULL: 13,
  SQLITE_CANTOPEN: 14,
  SQLITE_PROTOCOL: 15,
  SQLITE_NOTADB: 26,
};
/** How the messages of `pg` for a missing connection begin. They have no code. */
const NO_CONNECTION = [
  "Connection terminated unexpectedly",
  "Connection terminated due to connection timeout",
  "Client has encountered a connection error",
  "timeout exceeded when trying to connect",
];
/** `pg` passes on the errors of its socket, and gives them its own stack. */
const PG_FRAME = /[/\\]node_modules[/\\]pg(-pool)?[/\\]/;

/** Returns the outage among an error and its causes, if there is one. */
export function outageIn(error: unknown): unknown {
  try {
    const chain = chainOf(error);
    return chain.some(isSlowHandler) ? undefined : chain.find(isOutage);
  } catch {
    // A handler can throw a value whose properties throw.
    return undefined;
  }
}

/** Returns whether PostgreSQL has ended a connection because of its handler. */
export function isSlowHandler(error: unknown): boolean {
  return SLOW_HANDLER.includes(Object(error).code);
}

/** Returns whether an error itself is an outage of SQLite. */
export function isSqliteOutage(error: unknown): boolean {
  const { code, errcode } = Object(error);
  if (code === "ERR_SQLITE_ERROR") return Object.values(SQLITE_OUTAGES).includes(errcode & 0xff);
  // An extended code has a further suffix.
  return typeof code === "string" && Object.hasOwn(SQLITE_OUTAGES, code.split("_", 2).join("_"));
}

function isOutage(error: unknown): boolean {
  const { code, severity, message, stack } = Object(error);
  if (typeof message !== "string") return false;
  if (typeof severity === "string") return POSTGRES_OUTAGES.includes(code) && !message.startsWith(LOCK_TABLE_FULL);
  if (code === undefined) return NO_CONNECTION.some((start) => message.startsWith(start));
  return isSqliteOutage(error) || (/^E(?!RR_)[A-Z_]+$/.test(code) && PG_FRAME.test(stack));
}
