/**
 * The SQL of the tables of checkpoints, which workers in all languages share. The node has the rules: it decides what
 * is written. Lists of records are part of the statements, since they hold only numbers.
 */

import { createHash } from "node:crypto";

import type * as pb from "../messages.js";
import type { Driver, Transaction } from "./database.js";

/** The statements that create the tables, unless they exist. */
export const TABLES = [
  `CREATE TABLE IF NOT EXISTS evener_checkpoints (
    processor TEXT NOT NULL,
    segment BIGINT NOT NULL,
    mask BIGINT NOT NULL,
    epoch BIGINT NOT NULL,
    next BIGINT NOT NULL,
    cluster TEXT NOT NULL,
    PRIMARY KEY (processor, segment, mask)
  )`,
  `CREATE TABLE IF NOT EXISTS evener_letters (
    processor TEXT NOT NULL,
    position BIGINT NOT NULL,
    hash BIGINT NOT NULL,
    handled BOOLEAN NOT NULL,
    PRIMARY KEY (processor, position, hash)
  )`,
];

/** The newest version of the tables that this client can use. */
const VERSION = 1;
/** The most records in a statement. */
const RECORDS_MAX = 4096;
const PART = "processor = $1 AND segment = $2 AND mask = $3";
const INSERT_RECORDS = "INSERT INTO evener_letters (processor, position, hash, handled) VALUES";
const INSERT_PART = "INSERT INTO evener_checkpoints AS c (processor, segment, mask, epoch, next, cluster) VALUES";
/**
 * Under SERIALIZABLE, an UPDATE would take a predicate lock on the rows of all segments, and an upsert takes none. If
 * the row is missing, this returns -1, and the transaction is rolled back.
 */
const ADVANCE = `${INSERT_PART} ($1, $2, $3, $4, -1, $5) ON CONFLICT (processor, segment, mask)
  DO UPDATE SET next = $6 WHERE c.epoch = $4 AND c.cluster = $5 AND c.next = $7 RETURNING next`;

/** The rows of one processor, in a transaction. */
export class Tables {
  constructor(
    private readonly driver: Driver,
    private readonly transaction: Transaction,
    private readonly processor: string,
  ) {}

  /** Returns the rows and records that share events with a segment, and a digest that changes with them. */
  async read(segment: number, mask: number) {
    await this.checkVersion();
    const parts = await this.query(
      `SELECT segment, mask, epoch, next, cluster FROM evener_checkpoints
        WHERE processor = $1 AND segment & $3 = $2 & mask ORDER BY segment, mask${this.driver.forUpdate}`,
      segment,
      mask,
    );
    const letters = await this.query(
      "SELECT position, hash, handled FROM evener_letters WHERE processor = $1 AND hash & $3 = $2 ORDER BY 1, 2",
      segment,
      mask,
    );
    const rows = parts.rows.map((row) => ({
      segment: Number(row.segment),
      mask: Number(row.mask),
      epoch: Number(row.epoch),
      next: Number(row.next),
      cluster: uuidBytes(String(row.cluster)),
    }));
    const records = letters.rows.map(({ position, hash, handled }) => {
      return { position: Number(position), hash: Number(hash), handled: Number(handled) === 1 };
    });
    // Six bytes, because the digest comes back as a `number`.
    const digest = createHash("sha256").update(JSON.stringify([rows, records])).digest().readUIntBE(0, 6);
    return { rows, records, digest };
  }

  /** Makes the changes of a claim. */
  async change({ removed, inserted, settled, passedOver }: pb.CheckpointChanges): Promise<void> {
    for (const { segment = 0, mask = 0 } of removed) {
      await this.query(`DELETE FROM evener_checkpoints WHERE ${PART}`, segment, mask);
    }
    for (const { segment = 0, mask = 0, epoch = 0, next = 0, cluster } of inserted) {
      await this.query(`${INSERT_PART} ($1, $2, $3, $4, $5, $6)`, segment, mask, epoch, next, uuidText(cluster));
    }
    for (const records of chunks(settled, RECORDS_MAX)) {
      const keys = records.map(({ position = 0, hash = 0 }) => `(${position}, ${hash})`).join();
      await this.query(`DELETE FROM evener_letters WHERE processor = $1 AND (position, hash) IN (VALUES ${keys})`);
    }
    await this.passOver(passedOver);
  }

  /** Writes the progress, and returns whether the fence allows it. */
  async save({ cluster, epoch = 0, parts, records, replayedFrom }: pb.CheckpointSave): Promise<boolean> {
    const hold = `SELECT 1 FROM evener_checkpoints WHERE ${PART} AND epoch = $4 AND cluster = $5`;
    for (const { segment = 0, mask = 0, from, to } of parts) {
      const key = [segment, mask, epoch, uuidText(cluster)];
      const isOwn =
        from === undefined || to === undefined
          ? (await this.query(hold + this.driver.forKeyShare, ...key)).count === 1
          : Number((await this.query(ADVANCE, ...key, to, from)).rows[0]?.next) === to;
      if (!isOwn) return false;
    }
    if (replayedFrom !== undefined) {
      await this.query("DELETE FROM evener_letters WHERE processor = $1 AND position >= $2", replayedFrom);
    }
    await this.passOver(records.filter(({ handled }) => !handled));
    for (const { position = 0, hash = 0 } of records.filter(({ handled }) => handled)) {
      const upsert = `${INSERT_RECORDS} ($1, $2, $3, TRUE) ON CONFLICT (processor, position, hash)
        DO UPDATE SET handled = TRUE WHERE NOT evener_letters.handled`;
      if ((await this.query(upsert, position, hash)).count === 0) return false;
    }
    return parts.length > 0;
  }

  /** Inserts the records of events that are passed over, unless they exist. */
  private async passOver(passedOver: pb.CheckpointRecord[]): Promise<void> {
    for (const records of chunks(passedOver, RECORDS_MAX)) {
      const values = records.map(({ position = 0, hash = 0 }) => `($1, ${position}, ${hash}, FALSE)`).join();
      await this.query(`${INSERT_RECORDS} ${values} ON CONFLICT (processor, position, hash) DO NOTHING`);
    }
  }

  /** Refuses tables that a later release has migrated. Without this row they have version 1. */
  private async checkVersion(): Promise<void> {
    const read = "SELECT next FROM evener_checkpoints WHERE processor = 'evener/version'";
    const version = Number((await this.transaction.query(read)).rows[0]?.next ?? 1);
    if (version <= VERSION) return;
    throw new Error(
      `the checkpoint tables have version ${version}, but this program supports only version ${VERSION}; ` +
        "upgrade its package `evener` to the release that migrated them",
    );
  }

  private query(sql: string, ...values: (string | number)[]) {
    return this.transaction.query(sql, [this.processor, ...values]);
  }
}

/** Splits a list into parts of at most this length. */
export function chunks<Item>(items: Item[], length: number): Item[][] {
  const count = Math.ceil(items.length / length);
  return Array.from({ length: count }, (_, nth) => items.slice(nth * length, (nth + 1) * length));
}

function uuidText(bytes: Buffer = Buffer.alloc(16)): string {
  return bytes.toString("hex").replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/** An invalid id is treated as that of an unknown cluster. */
function uuidBytes(text: string): Buffer {
  const bytes = Buffer.from(text.replaceAll("-", ""), "hex");
  return bytes.length === 16 ? bytes : Buffer.alloc(16);
}
