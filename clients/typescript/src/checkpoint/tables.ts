/**
 * The tables of checkpoints, which workers in all languages share. The node has the rules: it decides what
 * is written. Lists of records are part of the statements, since they hold only numbers.
 */

import { createHash } from "node:crypto";

import type * as pb from "../messages.js";
import type { Driver, Transaction } from "./database.js";
import * as sql from "./statements.js";

/** The statements that create the tables, unless they exist. */
export const TABLES = [sql.CREATE_CHECKPOINTS, sql.CREATE_LETTERS];

/** The newest version of the tables that this client can use. */
const VERSION = 1;
/** The most records in a statement. */
const RECORDS_MAX = 4096;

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
    const parts = await this.query(sql.READ_ROWS + this.driver.forUpdate, segment, mask);
    const letters = await this.query(sql.READ_RECORDS, segment, mask);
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
      await this.query(sql.DELETE_ROW, segment, mask);
    }
    for (const { segment = 0, mask = 0, epoch = 0, next = 0, cluster } of inserted) {
      await this.query(sql.INSERT_ROW, segment, mask, epoch, next, uuidText(cluster));
    }
    for (const records of chunks(settled, RECORDS_MAX)) {
      const keys = records.map(({ position = 0, hash = 0 }) => `(${position}, ${hash})`).join();
      await this.query(sql.DELETE_RECORDS.split("{}").join(keys));
    }
    await this.passOver(passedOver);
  }

  /** Writes the progress, and returns whether the fence allows it. */
  async save({ cluster, epoch = 0, parts, records, replayedFrom }: pb.CheckpointSave): Promise<boolean> {
    for (const { segment = 0, mask = 0, from, to } of parts) {
      const key = [segment, mask, epoch, uuidText(cluster)];
      const isOwn =
        from === undefined || to === undefined
          ? (await this.query(sql.FIND_ROW + this.driver.forKeyShare, ...key)).count === 1
          : Number((await this.query(sql.MOVE_ROW, ...key, to, from)).rows[0]?.next) === to;
      if (!isOwn) return false;
    }
    if (replayedFrom !== undefined) {
      await this.query(sql.DELETE_REPLAYED, replayedFrom);
    }
    await this.passOver(records.filter(({ handled }) => !handled));
    for (const { position = 0, hash = 0 } of records.filter(({ handled }) => handled)) {
      if ((await this.query(sql.MARK_HANDLED, position, hash)).count === 0) return false;
    }
    return parts.length > 0;
  }

  /** Inserts the records of events that are passed over, unless they exist. */
  private async passOver(passedOver: pb.CheckpointRecord[]): Promise<void> {
    for (const records of chunks(passedOver, RECORDS_MAX)) {
      const values = records.map(({ position = 0, hash = 0 }) => `($1, ${position}, ${hash}, FALSE)`).join();
      await this.query(sql.PASS_OVER.split("{}").join(values));
    }
  }

  /** Refuses tables that a later release has migrated. Without this row they have version 1. */
  private async checkVersion(): Promise<void> {
    const version = Number((await this.transaction.query(sql.READ_VERSION)).rows[0]?.next ?? 1);
    if (version <= VERSION) return;
    throw new Error(
      `the checkpoint tables have version ${version}, but this program supports only version ${VERSION}; ` +
        "upgrade its package `evener` to the release that migrated them",
    );
  }

  private query(statement: string, ...values: (string | number)[]) {
    return this.transaction.query(statement, [this.processor, ...values]);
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
