/** Exactly-once projections: the effects of a handler are committed together with the progress of its segment. */

import { setTimeout as sleep } from "node:timers/promises";

import type * as pb from "../messages.js";
import { TimedOut, within } from "../waiting.js";
import { causeOf } from "../worker/cause.js";
import type { Task } from "../worker/task.js";
import { LockConflict, RetryAfter, SetAside, Skip, Unable, Unavailable, UnknownOutcome } from "../worker/verdict.js";
import { conflictIn } from "./conflict.js";
import type { Database, Driver, Transaction } from "./database.js";
import { type Adapt, drizzleAdapter } from "./drizzle.js";
import { isSlowHandler, outageIn, UNAVAILABLE } from "./outage.js";
import { Postgres } from "./postgres.js";
import { Sqlite } from "./sqlite.js";
import { chunks, Tables } from "./tables.js";

/** How long a delivery waits for the database, and how long between its attempts, in milliseconds. */
const [DATABASE_WAIT, DATABASE_RETRY] = [10_000, 250];
/** How long a claim waits for a connection, in milliseconds. The node repeats a claim that fails. */
const CLAIM_WAIT = 2000;
/** The most records of a message, which has less than a megabyte then. */
const RECORDS_MAX = 50_000;
/** After this many milliseconds, a shared transaction calls no further handler, and releases its locks. */
const SHARED_CALLS_TIME_MAX = 2000;

type Handler = (transaction: unknown) => Promise<unknown>;

export class Checkpoints {
  private readonly driver: Driver;
  private readonly adapt?: Adapt;

  constructor(database: Database) {
    const isDrizzle = typeof database === "object" && database !== null && "$client" in database;
    // The client of postgres.js is a function.
    if (isDrizzle && typeof database.$client === "function") throw new TypeError(UNKNOWN_DATABASE);
    this.driver = driverOf(isDrizzle ? database.$client : database);
    if (isDrizzle) this.adapt = drizzleAdapter(database);
  }

  /** Calls handlers in a transaction, and commits that with the progress. Returns only after they have ended. */
  async transact(task: Task, processor: string, save: pb.CheckpointSave, calls: Handler[]): Promise<void> {
    const { adapt } = this;
    const handlers = adapt ? calls.map((call) => async (lent: unknown) => call(await adapt(lent))) : calls;
    const transaction = await this.begin(task);
    const begun = performance.now();
    const handling = handlers.length > 1 ? share(transaction, handlers) : transaction.lend(handlers[0]!);
    try {
      await within(handling, Infinity, task.signal).catch(async (error) => {
        if (task.signal.aborted) transaction.abandon(handling);
        await handling.catch(() => {});
        throw error;
      });
      const handled = performance.now();
      await this.save(transaction, processor, save);
      task.throwIfCancelled();
      await transaction.commit().catch((cause) => Promise.reject(new UnknownOutcome(causeOf(cause), { cause })));
      task.isCommitBound = performance.now() - handled > handled - begun;
    } catch (error) {
      throw blamed(error, transaction);
    } finally {
      await transaction.rollBack();
    }
  }

  /** Returns the tables, or changes them if they still have the digest. The answer may have several parts. */
  async claim(processor: string, claim: pb.ClaimCheckpoint): Promise<pb.CheckpointTables[]> {
    const { number, segment = 0, mask = 0, changes } = claim;
    const transaction = await this.driver.beginClaim(processor, CLAIM_WAIT, changes !== undefined);
    try {
      const tables = new Tables(this.driver, transaction, processor);
      const { rows, records, digest } = await tables.read(segment, mask);
      const isCurrent = changes !== undefined && (changes.digest ?? 0) === digest;
      if (isCurrent) await tables.change(changes);
      await transaction.commit();
      if (isCurrent) return [{ number, changed: true }];
      const [last, ...others] = chunks(records, RECORDS_MAX);
      return [...others.map((records) => ({ number, records, more: true })), { number, rows, records: last, digest }];
    } catch (error) {
      const outage = outageIn(error);
      if (outage) transaction.noteOutage(outage);
      throw error;
    } finally {
      await transaction.rollBack();
    }
  }

  close(): void {
    this.driver.close();
  }

  /** Begins a transaction. Most databases restart or fail over within the time for which this tries. */
  private async begin(task: Task): Promise<Transaction> {
    const end = performance.now() + task.patience(DATABASE_WAIT);
    for (;;) {
      try {
        return await this.driver.begin(end - performance.now(), task.signal, task.allowed);
      } catch (error) {
        if (task.signal.aborted || performance.now() + DATABASE_RETRY > end) throw new Unable(causeOf(error));
      }
      await sleep(DATABASE_RETRY);
    }
  }

  private async save(transaction: Transaction, processor: string, save: pb.CheckpointSave): Promise<void> {
    try {
      await transaction.takeBack();
      if (await new Tables(this.driver, transaction, processor).save(save)) return;
    } catch (error) {
      // Each retry would commit the handler's writes once more.
      if (this.driver.lacksSavepoint(error)) throw new SetAside(ENDED);
      if (error instanceof TimedOut) throw new Unable(causeOf(error));
      throw new Error(`the checkpoint database failed to save: ${causeOf(error)}`, { cause: error });
    }
    throw new Unable("the segment has a newer claim, or the database has lost commits");
  }
}

/** Returns a verdict that uses no attempt if the database has caused an error, and otherwise the error. */
function blamed(error: unknown, transaction: Transaction): unknown {
  if (error instanceof Unavailable) return error;
  const { abortedBy, lostBy } = transaction;
  const conflict = conflictIn(error) ?? conflictIn(abortedBy);
  if (conflict) return new LockConflict(causeOf(conflict));
  if (error instanceof SetAside || error instanceof Skip || [abortedBy, lostBy].some(isSlowHandler)) return error;
  // With `RetryAfter`, a handler blames its event for an error that has left the transaction intact.
  const outage = (error instanceof RetryAfter ? undefined : outageIn(error)) ?? outageIn(abortedBy) ?? lostBy;
  if (!outage) return error;
  transaction.noteOutage(outage);
  return new (error instanceof UnknownOutcome ? UnknownOutcome : Unable)(`${UNAVAILABLE}: ${causeOf(outage)}`);
}

/** Calls the handlers of several events. A mistake of one must not commit or undo the writes of the others. */
async function share(transaction: Transaction, handlers: Handler[]): Promise<void> {
  await transaction.refuseCommits();
  const limit = performance.now() + SHARED_CALLS_TIME_MAX;
  for (const handler of handlers) {
    if (performance.now() > limit) throw new Error("a shared transaction has taken too long");
    await transaction.lend(handler);
    await transaction.checkShared();
  }
  await transaction.allowCommits();
}

const ENDED =
  "the handler has committed or rolled back its transaction, so its writes may be stored without the progress; " +
  "use savepoints instead";

const UNKNOWN_DATABASE =
  "`database` must be a Pool of pg (not a Client), a connection of better-sqlite3 or node:sqlite, " +
  "a function that opens such a connection, or Drizzle on such a pool or connection";

function driverOf(database: Database): Driver {
  if (typeof database === "function") return new Sqlite(database);
  if (typeof database === "object" && database !== null) {
    if ("totalCount" in database && "connect" in database) return new Postgres(database);
    if ("prepare" in database && "exec" in database) return new Sqlite(database);
  }
  throw new TypeError(UNKNOWN_DATABASE);
}
