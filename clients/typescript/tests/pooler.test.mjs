import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";

import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import pg from "pg";

import { postgres } from "./databases.mjs";
import { caughtUp, sharedNode, test, until, withDeadline, work } from "./support.mjs";

const { client } = await sharedNode();
const db = await postgres();
const pooled = await startPooler(db);

/** Starts PgBouncer in transaction mode with fewer connections than there are handlers. Returns a pool's settings. */
async function startPooler({ database: { options }, schema }) {
  const { host, port, user, password, database } = new pg.Client(options);
  const folder = mkdtempSync(join(tmpdir(), "evener-pooler-"));
  const login = `user=${user} ${password ? `password=${password}` : ""}`;
  const target = `host=${host} port=${port} dbname=${database} ${login} connect_query='SET search_path = ${schema}'`;
  const own = [`unix_socket_dir = ${folder}`, "auth_type = any", "pool_mode = transaction", "default_pool_size = 3"];
  writeFileSync(join(folder, "settings"), ["[databases]", `pooled = ${target}`, "[pgbouncer]", ...own].join("\n"));
  // PgBouncer refuses to run as root, and Debian's folder is not in the PATH of other users.
  const asUser = process.getuid() === 0 ? ["--user=nobody"] : [];
  if (asUser.length > 0) chmodSync(folder, 0o777);
  const env = { PATH: `${process.env.PATH}:/usr/sbin` };
  const child = spawn("pgbouncer", [...asUser, "settings"], { cwd: folder, env, stdio: ["ignore", "ignore", "pipe"] });
  after(() => (child.kill("SIGKILL"), rmSync(folder, { recursive: true })));
  let log = "";
  child.stderr.on("data", (text) => (log += text)).unref();
  child.unref();
  await until(() => log.includes("process up") || assert.equal(child.exitCode, null, log));
  return { host: folder, port: 6432, user, database: "pooled" };
}

/** For each driver, the `database` on a pool, and how a handler runs a statement and inserts a row. */
const DRIVERS = {
  pg: {
    open: (pool) => pool,
    run: (transaction, text) => transaction.query(text),
    insert: (transaction, table, row) => transaction.query(`INSERT INTO ${table} VALUES ($1, $2)`, row),
  },
  drizzle: {
    open: (pool) => drizzle(pool),
    run: (transaction, text) => transaction.execute(sql.raw(text)),
    insert: (transaction, table, row) => transaction.execute(sql`INSERT INTO ${sql.identifier(table)} VALUES ${row}`),
  },
};
const MODES = {
  singles: {},
  shared: { shareTransactions: true },
  batches: { size: 8 },
  narrow: { max: 1 },
  // Such a setting would stay on the server's connection, for whichever client gets that next.
  tenant: { last: "SET search_path = nowhere" },
};

for (const [driver, { open, run, insert }] of Object.entries(DRIVERS)) {
  test(`${driver}: projections that share PgBouncer are exact through failures and a replay`, async ({ t, name }) => {
    const numbers = Array.from({ length: 150 }, (_, nth) => nth);
    await client.append(numbers.map((data) => ({ type: name, subject: `s${data % 30}`, data })));
    const project = async ([mode, { size, max, last, shareTransactions }]) => {
      const table = `${driver}_${mode}`;
      await db.query(`CREATE TABLE ${table} (n INTEGER, origin TEXT)`);
      const faults = new Map([[40, "SELECT 1 / 0"], [80, "SELECT pg_terminate_backend(pg_backend_pid())"]]);
      const handle = async ({ event, events = [event], transaction, replaying }) => {
        for (const { data } of events) {
          await insert(transaction, table, [data, `${table} ${replaying}`]);
          const fault = faults.get(data);
          if (faults.delete(data)) await run(transaction, fault);
        }
        if (last) await run(transaction, last);
      };
      const pool = new pg.Pool({ ...pooled, max });
      const beforeReplay = ({ transaction }) => run(transaction, `DELETE FROM ${table}`);
      const create = { ...withDeadline("30s"), types: [name], segments: 4 };
      const options = { database: open(pool), shareTransactions, beforeReplay, create };
      work(t, client, table, size ? { batch: handle, size } : handle, options);
      t.after(() => pool.end());
      for (const replaying of [false, true]) {
        if (replaying) await client.admin.processorReset(table, { to: "beginning" });
        await caughtUp(client, table);
        const expected = numbers.map((n) => ({ n, origin: `${table} ${replaying}` }));
        assert.deepEqual(await db.query(`SELECT * FROM ${table} ORDER BY n`), expected);
      }
    };
    await Promise.all(Object.entries(MODES).map(project));
  });
}
