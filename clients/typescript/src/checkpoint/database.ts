/** The databases of exactly-once projections. Their types are structural, so the package needs none of the drivers. */

/** A `Pool` of the package `pg`. */
export interface PostgresPool {
  readonly totalCount: number;
  connect(): Promise<unknown>;
  query(...args: never[]): unknown;
}

/** A `Database` of the package `better-sqlite3`, or a `DatabaseSync` of `node:sqlite`. */
export interface SqliteConnection {
  exec(sql: string): unknown;
  prepare(sql: string): unknown;
  close(): unknown;
}

/** What `drizzle` returns for such a pool or connection. */
export interface DrizzleDatabase {
  readonly $client: PostgresPool | SqliteConnection;
  transaction(...args: never[]): unknown;
}

/** A pool, a connection, or a function that opens a connection, which the worker then owns. */
export type Database = PostgresPool | SqliteConnection | (() => SqliteConnection) | DrizzleDatabase;

/** What a handler writes with: an object with the `query` of `pg`, the SQLite connection, or Drizzle on them. */
export type TransactionOf<Db> = Db extends PostgresPool
  ? Pick<Db, "query">
  : Db extends () => infer Connection
    ? Connection
    : Db extends { $client: PostgresPool; transaction(body: (transaction: infer Joined) => never): unknown }
      ? Joined
      : Db;

/** What differs between the databases. */
export interface Driver {
  /** The clauses that lock rows for a claim, and against one. */
  readonly forUpdate: string;
  readonly forKeyShare: string;
  /**
   * Begins a handler's transaction, with the savepoint `SAVEPOINT`. Waits for a connection as `within` does. `allowed`
   * is the time that the handler has, in milliseconds.
   */
  begin(wait: number, signal: AbortSignal, allowed?: number): Promise<Transaction>;
  /** Begins the transaction of a claim, in which the tables exist and no other claim changes the processor's rows. */
  beginClaim(processor: string, wait: number, writes: boolean): Promise<Transaction>;
  /** Returns whether an error says that there is no such savepoint. */
  lacksSavepoint(error: unknown): boolean;
  close(): void;
}

/** An open transaction. It ends with one of its last three methods, and `rollBack` may follow any of them. */
export interface Transaction {
  /** The error after which the database refuses its statements, even if the handler has caught that. */
  readonly abortedBy?: unknown;
  /** Why its connection has ended, if it has. */
  readonly lostBy?: unknown;
  /** Has its connection replaced if it may stay unusable after this outage. Only `rollBack` may follow. */
  noteOutage(outage: unknown): void;
  /** Calls a handler with what it writes with. */
  lend<Result>(handler: (transaction: unknown) => Promise<Result>): Promise<Result>;
  /** Releases `SAVEPOINT` after the handlers, and undoes the settings on which `query` must not depend. */
  takeBack(): Promise<unknown>;
  /** Runs a statement with parameters such as `$1`. `count` is the number of rows that it returns or changes. */
  query(sql: string, values?: Value[]): Promise<{ rows: Row[]; count: number }>;
  /** Makes a commit fail until `allowCommits`. */
  refuseCommits(): Promise<unknown>;
  /** Throws if it has failed or ended since `refuseCommits`, even by a statement that was not awaited. */
  checkShared(): Promise<unknown>;
  allowCommits(): Promise<unknown>;
  commit(): Promise<void>;
  /** Never fails. */
  rollBack(): Promise<void>;
  /** Releases the locks while the handler still runs, and makes its further writes fail. */
  abandon(handler: Promise<unknown>): void;
}

export type Value = string | number;
export type Row = Record<string, unknown>;

/** It exists for as long as the transaction does, which shows whether a handler has ended that. */
export const SAVEPOINT = "SAVEPOINT evener_handler";
