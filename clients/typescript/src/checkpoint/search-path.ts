/**
 * Which schema of a PostgreSQL database holds a program's tables: the first one in its `search_path`.
 *
 * Tables in later schemas belong to other programs, except those that release 0.1.0 created. A comment on the table
 * lists the guests: the schemas whose programs use it instead of their own. A table without the comment accepts every
 * program, until its owner opens it and lists the schemas that exist then. Workers in all languages follow this rule.
 */

import { warnOnce } from "../options.js";
import { causeOf } from "../worker/cause.js";
import type { Transaction } from "./database.js";
import { TABLES } from "./tables.js";

const TABLE = "evener_checkpoints";
/** Makes programs that start together create tables one after the other. */
const LOCK = "SELECT pg_advisory_xact_lock(hashtextextended('evener/tables', 0))";
/** The start of the comment. A JSON array follows. */
const GUESTS = "Evener (v1): also used from the schemas ";

const FIND = String.raw`
  SELECT current_setting('search_path') AS path, current_user::text AS role,
    (SELECT name::text FROM unnest(current_schemas(false)) AS name WHERE name NOT LIKE 'pg\_%' LIMIT 1) AS usable,
    nspname::text AS found, obj_description(class.oid, 'pg_class') AS comment,
    coalesce(pg_has_role(relowner, 'USAGE'), false) AND current_setting('transaction_read_only') = 'off' AS writable
  FROM to_regclass($1) AS found
    LEFT JOIN pg_class AS class ON class.oid = found
    LEFT JOIN pg_namespace ON pg_namespace.oid = relnamespace`;

const WITHOUT_TABLE = String.raw`
  SELECT nspname::text AS name FROM pg_namespace WHERE nspname NOT LIKE 'pg\_%' AND nspname <> 'information_schema'
    AND NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = pg_namespace.oid AND relname::text = $1)
  ORDER BY nspname`;

type Found = {
  path: string;
  role: string;
  /** The first schema of the path that the role can use. */
  usable: string | null;
  /** The schema of the table that the path leads to, its comment, and whether the role can change that. */
  found: string | null;
  comment: string | null;
  writable: boolean;
};

/** Creates the tables, unless the program has them already. Throws if the path does not clearly select a schema. */
export async function ensureTables(transaction: Transaction): Promise<void> {
  if (await exist(transaction)) return;
  try {
    for (const statement of [LOCK, ...TABLES]) await transaction.query(statement);
    await setGuests(transaction, []);
  } catch (error) {
    const hint = "create them with the statements in `CHECKPOINT_TABLES`";
    throw new Error(`the tables of checkpoints cannot be created (${causeOf(error)}); ${hint}`, { cause: error });
  }
}

async function exist(transaction: Transaction): Promise<boolean> {
  const { path, role, usable, found, comment, writable } = (await transaction.query(FIND, [TABLE])).rows[0] as Found;
  const refused = (why: string) => new Error(`the search_path is \`${path}\`, but ${why}`);
  const [wanted, isImplicit] = firstSchema(path, role, usable);
  if (found !== null) {
    if (comment === null && writable) {
      const guests = (await transaction.query(WITHOUT_TABLE, [TABLE])).rows.map(({ name }) => String(name));
      await setGuests(transaction, wanted === found || guests.includes(wanted) ? guests : [...guests, wanted]);
    }
    if (wanted === found) return true;
    if (guestsOf(comment)?.includes(wanted) ?? true) {
      const hint = `for separate tables, connect once with only ${wanted} in the path`;
      warnOnce(`using the existing ${found}.${TABLE}, although the search_path starts with ${wanted}; ${hint}`);
      return true;
    }
    // Otherwise creating a schema with the role's name would hide the data of a program with the default path.
    if (isImplicit) {
      const hint = `start the path with ${found} to use that table, or with ${wanted} to create a separate one`;
      throw refused(`${TABLE} is in the schema ${found}, not in the role's schema ${wanted}; ${hint}`);
    }
  }
  if (usable !== wanted) {
    throw refused(`the schema \`${wanted}\` does not exist, or the role ${role} lacks USAGE on it`);
  }
  if (found !== null) warnOnce(`creating ${wanted}.${TABLE}, which is separate from ${found}.${TABLE}`);
  return false;
}

function guestsOf(comment: string | null): string[] | undefined {
  try {
    const guests = comment?.startsWith(GUESTS) ? JSON.parse(comment.slice(GUESTS.length)) : undefined;
    return Array.isArray(guests) ? guests : undefined;
  } catch {
    return undefined;
  }
}

async function setGuests(transaction: Transaction, guests: string[]): Promise<void> {
  const literal = (GUESTS + JSON.stringify(guests)).replace(/['\\]/g, "$&$&");
  await transaction.query(`COMMENT ON TABLE ${TABLE} IS E'${literal}'`);
}

/** Returns the first schema that a path names, and whether it is named as `$user`, which counts only if usable. */
function firstSchema(path: string, role: string, usable: string | null): [string, boolean] {
  for (const written of path.match(/(?:"[^"]*"|[^,"])+/g) ?? [""]) {
    const quoted = /^"(.*)"$/s.exec(written.trim())?.[1];
    const name = quoted?.replaceAll('""', '"') ?? written.trim().replace(/[A-Z]/g, (letter) => letter.toLowerCase());
    if (name === "$user" && usable === role) return [role, true];
    if (name !== "$user" && !name.startsWith("pg_")) return [name, false];
  }
  return [role, true];
}
