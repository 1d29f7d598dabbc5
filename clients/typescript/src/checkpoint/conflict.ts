/** The errors with which a database says that a transaction has lost against another one. */

import { chainOf } from "../worker/cause.js";

/** A serialization failure, a deadlock and a lock timeout in `pg`, and the codes of `better-sqlite3`. */
const CODES = /^(40001$|40P01$|55P03$|SQLITE_BUSY|SQLITE_LOCKED)/;
/** SQLITE_BUSY and SQLITE_LOCKED, which are the low byte of an `errcode` of `node:sqlite`. */
const SQLITE_CODES = [5, 6];

/** Returns the lock conflict among an error and its causes, if there is one. */
export function conflictIn(error: unknown): unknown {
  return chainOf(error).find((link) => {
    const { code, errcode } = Object(link);
    if (code === "ERR_SQLITE_ERROR") return SQLITE_CODES.includes(errcode & 0xff);
    return typeof code === "string" && CODES.test(code);
  });
}
