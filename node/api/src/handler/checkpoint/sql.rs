//! Databases that the crate `sqlx` supports: PostgreSQL and SQLite.

use std::{
    fmt, io,
    ops::{Deref, DerefMut},
    sync::Arc,
};

use evener_core::{
    effects::checkpoint::{Changes, Record, Row, Save},
    segment::Segment,
};
use futures::future::BoxFuture;
use sqlx::{AssertSqlSafe, Database, Pool};
use tokio::sync::OnceCell;

use super::{
    OpenTransaction, Outage, Store,
    connection::{Transaction, acquire},
    settings::Settings,
    sql_tables::{Columns, check_version, column, listing, not_created, record, row},
    statements as sql,
    store::{Cause, ClaimRule, CommitError, Tables},
    transaction::AnyTransaction,
};
use crate::handler::{Delivery, Error, FromDelivery, FromState, Result, State};

/// A transaction in the program's own database in which each event takes effect exactly once.
///
/// It dereferences to a connection from the `sqlx` crate. What a handler writes there is committed when all handlers of
/// the event have returned `Ok`, together with the progress of the event's segment. If one fails, if its node is
/// killed, or if another node has taken over the segment, nothing is committed, and the next attempt starts over. An
/// event whose effects are already in the database is not passed to a handler again, even if the node was killed before
/// the cluster learned of it.
///
/// ```
/// use evener::prelude::*;
/// use sqlx::{Sqlite, SqlitePool};
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "account.credited.v1", key = account)]
/// struct Credited { account: String, cents: i64 }
///
/// async fn credit(event: Credited, mut database: Checkpoint<Sqlite>) -> Result {
///     sqlx::query("UPDATE accounts SET cents = cents + $1 WHERE name = $2")
///         .bind(event.cents)
///         .bind(event.account)
///         .execute(&mut *database)
///         .await?;
///     Ok(()) // commits
/// }
///
/// # async fn example() -> Result {
/// let pool = SqlitePool::connect("sqlite:accounts.db?mode=rwc").await?;
/// let accounts = Processor::new("accounts").on(credit).with_state(pool);
/// # Ok(())
/// # }
/// ```
///
/// This needs the feature `sqlite` or `postgres` of the crate `evener`, and the same version of `sqlx`: `cargo add
/// sqlx@0.9 --features runtime-tokio`. With SQLite, the journal mode WAL halves the time of a transaction. The pool is
/// the state of the processor, or [part of it](HasPool).
///
/// # Rules
///
/// - All handlers of a processor take a `Checkpoint`, and so does its
///   [`before_replay`](crate::Processor::before_replay) hook: it clears what the replay writes again. Without that
///   hook, a reset needs [`tables_cleared`](crate::ResetOptions::tables_cleared).
/// - Handlers cannot [emit](crate::Emit) events, because the log and the database do not commit together. Emit them
///   from another processor.
/// - Handlers must not commit or roll back the transaction; savepoints are allowed.
/// - Each event has its own transaction, unless you let waiting ones [share one](crate::Processor::share_transactions).
/// - The tables `evener_checkpoints` and `evener_letters` are created on first use. If the program's role may not do
///   that, create them with [`CheckpointDatabase::create_tables`], or with the statements of
///   [`CheckpointDatabase::TABLES`].
/// - The tables have version 1. If a later release of Evener has migrated them to a newer version, this one handles no
///   events, and the processor's status says why.
/// - If the database has the effects of events that the log no longer has, because a backup of the cluster was restored
///   or its data directory was deleted, the processor stalls with the reason "token beyond head". Repair the program's
///   tables if necessary, and continue with `evener processor reset NAME --to head --tokens-beyond-head`, or replay
///   everything with `--to beginning`.
/// - If the database loses transactions, as in a failover, a cluster delivers the missing events again.
/// - A deadlock, a serialization failure or a lock timeout uses no attempt, and makes batches smaller.
/// - An outage, such as a full disk or a lost or read-only connection, uses no attempt either: the segment waits.
/// - PostgreSQL aborts a transaction that is idle for 10 s, unless `idle_in_transaction_session_timeout` is set:
///   otherwise the locks of a frozen node would block the others. SQLite allows one writing transaction at a time.
/// - On PostgreSQL, each of Evener's own statements and the commit may take 30 s. Those of handlers have no deadline.
pub struct Checkpoint<DB: Database> {
    /// Taken only when it is dropped.
    transaction: Option<Transaction<DB>>,
    place: OpenTransaction,
}

/// A processor state that contains a database pool: the pool itself, or a type of your own.
///
/// ```
/// use evener::HasPool;
/// use sqlx::{Sqlite, SqlitePool};
///
/// #[derive(Clone)]
/// struct App { pool: SqlitePool, currency: String }
///
/// impl HasPool<Sqlite> for App {
///     fn pool(&self) -> &SqlitePool {
///         &self.pool
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "the state `{Self}` has no pool for a `Checkpoint<{DB}>`",
    label = "no pool of this database",
    note = "pass the pool to `.with_state(…)` after `.on(…)`, or implement `evener::HasPool<{DB}>` for `{Self}`"
)]
pub trait HasPool<DB: Database>: Send + Sync {
    /// Returns the pool.
    fn pool(&self) -> &Pool<DB>;
}

impl<DB: Database> HasPool<DB> for Pool<DB> {
    fn pool(&self) -> &Self {
        self
    }
}

/// A database that can have checkpoints: `sqlx::Postgres` or `sqlx::Sqlite`.
pub trait CheckpointDatabase: Database {
    /// The statements that create the tables of checkpoints, unless they exist.
    const TABLES: [&'static str; 2] = [sql::CREATE_CHECKPOINTS, sql::CREATE_LETTERS];

    /// Creates the tables of checkpoints, unless they exist. The first use does so, too.
    fn create_tables(pool: &Pool<Self>) -> BoxFuture<'_, Result<(), sqlx::Error>>;

    #[doc(hidden)]
    fn store(pool: &Pool<Self>) -> Arc<dyn Store>;
}

impl crate::handler::Next {
    /// Borrows the transaction of the handlers, for example to set a tenant. Drop it before they [run](Self::run).
    ///
    /// # Errors
    /// If they take no `Checkpoint` of this database.
    pub fn checkpoint<DB: CheckpointDatabase>(&self) -> Result<Checkpoint<DB>> {
        Checkpoint::take(&self.delivery().transaction)
    }
}

impl<DB: CheckpointDatabase> Checkpoint<DB> {
    /// Takes the transaction from its place.
    fn take(place: &OpenTransaction) -> Result<Self> {
        let transaction = place.take().and_then(|transaction| transaction.downcast().ok());
        let Some(transaction) = transaction else {
            return Err(Error::retry("a handler can take one `Checkpoint`, and all handlers must use one database"));
        };
        Ok(Self { transaction: Some(*transaction), place: place.clone() })
    }
}

impl<DB: Database> Deref for Checkpoint<DB> {
    type Target = DB::Connection;

    fn deref(&self) -> &DB::Connection {
        &self.transaction.as_ref().expect("it is taken on drop only").connection
    }
}

impl<DB: Database> DerefMut for Checkpoint<DB> {
    fn deref_mut(&mut self) -> &mut DB::Connection {
        &mut self.transaction.as_mut().expect("it is taken on drop only").connection
    }
}

impl<DB: Database> Drop for Checkpoint<DB> {
    fn drop(&mut self) {
        if let Some(transaction) = self.transaction.take() {
            self.place.put(Box::new(transaction));
        }
    }
}

impl<DB: Database> fmt::Debug for Checkpoint<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checkpoint").finish_non_exhaustive()
    }
}

impl<S: HasPool<DB>, DB: CheckpointDatabase> FromDelivery<S> for Checkpoint<DB> {
    fn from_delivery(delivery: &Delivery, _: &S) -> Result<Self> {
        Self::take(&delivery.transaction)
    }

    fn store(state: &S) -> Option<Arc<dyn Store>> {
        Some(DB::store(state.pool()))
    }
}

impl<S: HasPool<DB>, DB: CheckpointDatabase> FromState<S> for (Checkpoint<DB>,) {
    fn from_state(_: &S, transaction: &OpenTransaction) -> Result<Self> {
        Ok((Checkpoint::take(transaction)?,))
    }

    fn store(state: &S) -> Option<Arc<dyn Store>> {
        Some(DB::store(state.pool()))
    }
}

impl<S: HasPool<DB> + Clone, DB: CheckpointDatabase> FromState<S> for (Checkpoint<DB>, State<S>) {
    fn from_state(state: &S, transaction: &OpenTransaction) -> Result<Self> {
        Ok((Checkpoint::take(transaction)?, State(state.clone())))
    }

    fn store(state: &S) -> Option<Arc<dyn Store>> {
        Some(DB::store(state.pool()))
    }
}

/// A pool as a [`Store`].
struct SqlStore<DB: Database> {
    given: Pool<DB>,
    /// The pool that replaces it behind a pooler, once that is known.
    #[cfg_attr(not(feature = "postgres"), expect(dead_code, reason = "SQLite has no pooler"))]
    replacement: OnceCell<Option<Pool<DB>>>,
    settings: Settings<DB>,
}

#[cfg(feature = "sqlite")]
impl SqlStore<sqlx::Sqlite> {
    fn pool(&self) -> impl Future<Output = Result<&sqlx::SqlitePool, Cause>> {
        std::future::ready(Ok(&self.given))
    }
}

#[cfg(feature = "postgres")]
impl SqlStore<sqlx::Postgres> {
    /// A statement may wait for the locks of a frozen node, which the database releases well before this.
    const STATEMENT_WAIT: std::time::Duration = std::time::Duration::from_secs(30);

    async fn pool(&self) -> Result<&sqlx::PgPool, Cause> {
        use crate::handler::pooler;
        let detect = || -> BoxFuture<'_, Result<_, Cause>> {
            Box::pin(async { Ok(tokio::time::timeout(Self::STATEMENT_WAIT, pooler::replacement(&self.given)).await??) })
        };
        let replacement = self.replacement.get_or_try_init(detect).await?.as_ref();
        Ok(replacement.inspect(|own| pooler::follow(own, &self.given)).unwrap_or(&self.given))
    }
}

/// Implements the traits for a database. `sqlx` has no simple bounds for statements that run on several.
macro_rules! database {
    (
        $database:ty,
        statement_wait: $statement_wait:expr,
        begin: $begin:literal,
        begin_claim: $begin_claim:literal,
        lock_claims: $lock_claims:expr,
        for_update: $for_update:literal,
        for_key_share: $for_key_share:literal,
        lacks_table: $lacks_table:expr,
    ) => {
        impl CheckpointDatabase for $database {
            fn create_tables(pool: &Pool<Self>) -> BoxFuture<'_, Result<(), sqlx::Error>> {
                Box::pin(async move {
                    let mut connection = acquire(pool).await?;
                    for table in Self::TABLES {
                        sqlx::Executor::execute(&mut *connection, table).await?;
                    }
                    Ok(())
                })
            }

            fn store(pool: &Pool<Self>) -> Arc<dyn Store> {
                Arc::new(SqlStore { given: pool.clone(), replacement: OnceCell::new(), settings: Settings::new() })
            }
        }

        impl SqlStore<$database> {
            async fn try_claim(&self, processor: &str, segment: Segment, rule: ClaimRule<'_>) -> Result<(), Cause> {
                let mut transaction = Transaction::begin(self.pool().await?, $begin_claim, $statement_wait).await?;
                let Transaction { connection, deadline, .. } = &mut transaction;
                let lock: Option<&'static str> = $lock_claims;
                if let Some(lock) = lock {
                    deadline.run(sqlx::query(lock).bind(processor).execute(&mut **connection)).await?;
                }
                deadline
                    .run(self.settings.prepare_claim(connection, &<$database>::TABLES))
                    .await
                    .map_err(not_created)?;
                let version = sqlx::query_scalar::<_, i64>(sql::READ_VERSION);
                check_version(deadline.run(version.fetch_optional(&mut **connection)).await?)?;
                let rows = AssertSqlSafe([sql::READ_ROWS, $for_update].concat());
                let (id, mask) = (i64::from(segment.id), i64::from(segment.mask));
                let rows = sqlx::query_as::<_, Columns>(rows).bind(processor).bind(id).bind(mask);
                let rows = deadline.run(rows.fetch_all(&mut **connection)).await?;
                let rows: Vec<Row> = rows.into_iter().map(row).collect();
                let records = sqlx::query_as::<_, (i64, i64, bool)>(sql::READ_RECORDS);
                let records = records.bind(processor).bind(id).bind(mask);
                let records = deadline.run(records.fetch_all(&mut **connection)).await?;
                let changes = rule(&rows, &records.into_iter().map(record).collect::<Vec<_>>())?;
                if changes != Changes::default() {
                    self.change(&mut transaction, processor, changes).await?;
                }
                Ok(transaction.commit().await?)
            }

            async fn change(
                &self,
                transaction: &mut Transaction<$database>,
                processor: &str,
                changes: Changes,
            ) -> Result<(), sqlx::Error> {
                let Transaction { connection, deadline, .. } = &mut *transaction;
                for part in changes.removed {
                    let (id, mask) = (i64::from(part.id), i64::from(part.mask));
                    let delete = sqlx::query(sql::DELETE_ROW).bind(processor).bind(id).bind(mask);
                    deadline.run(delete.execute(&mut **connection)).await?;
                }
                for Row { part, epoch, next, cluster } in changes.inserted {
                    let (id, mask) = (i64::from(part.id), i64::from(part.mask));
                    let insert = sqlx::query(sql::INSERT_ROW).bind(processor).bind(id).bind(mask);
                    let insert = insert.bind(column(epoch.0)).bind(column(next.0)).bind(cluster.to_string());
                    deadline.run(insert.execute(&mut **connection)).await?;
                }
                for delete in listing(sql::DELETE_RECORDS, ("", ""), &changes.settled) {
                    let delete = sqlx::query(AssertSqlSafe(delete)).persistent(false).bind(processor);
                    deadline.run(delete.execute(&mut **connection)).await?;
                }
                self.pass_over(transaction, processor, &changes.passed_over).await
            }

            /// Inserts the records of events that are passed over, unless they exist.
            async fn pass_over(
                &self,
                transaction: &mut Transaction<$database>,
                processor: &str,
                passed_over: &[Record],
            ) -> Result<(), sqlx::Error> {
                // All events of a failed sequence since the last event of another one: there may be very many.
                for insert in listing(sql::PASS_OVER, ("$1, ", ", FALSE"), passed_over) {
                    let insert = sqlx::query(self.settings.qualify(&insert)).persistent(false).bind(processor);
                    transaction.deadline.run(insert.execute(&mut *transaction.connection)).await?;
                }
                Ok(())
            }

            /// Writes the progress; returns whether the fence lets it.
            async fn save(
                &self,
                transaction: &mut Transaction<$database>,
                processor: &str,
                save: &Save,
            ) -> Result<bool, sqlx::Error> {
                let Transaction { connection, deadline, .. } = &mut *transaction;
                let role = deadline.run(self.settings.take_own_role(connection)).await?;
                let cluster = save.cluster.to_string();
                for (part, change) in &save.parts {
                    let (id, mask, epoch) = (i64::from(part.id), i64::from(part.mask), column(save.epoch.0));
                    let is_own = match change {
                        Some(change) => {
                            let moved = sqlx::query_scalar::<_, i64>(self.settings.qualify(sql::MOVE_ROW));
                            let moved = moved.bind(processor).bind(id).bind(mask).bind(epoch).bind(&cluster);
                            let moved = moved.bind(column(change.to.0)).bind(column(change.from.0));
                            deadline.run(moved.fetch_all(&mut **connection)).await? == [column(change.to.0)]
                        }
                        None => {
                            let found = sqlx::query(self.settings.qualify(&[sql::FIND_ROW, $for_key_share].concat()));
                            let found = found.bind(processor).bind(id).bind(mask).bind(epoch).bind(&cluster);
                            deadline.run(found.fetch_optional(&mut **connection)).await?.is_some()
                        }
                    };
                    if !is_own {
                        return Ok(false);
                    }
                }
                if let Some(from) = save.replayed_from {
                    let delete = sqlx::query(self.settings.qualify(sql::DELETE_REPLAYED));
                    deadline.run(delete.bind(processor).bind(column(from.0)).execute(&mut **connection)).await?;
                }
                let (handled, passed_over): (Vec<Record>, Vec<Record>) =
                    save.records.iter().copied().partition(|record| record.handled);
                self.pass_over(transaction, processor, &passed_over).await?;
                for Record { position, hash, .. } in handled {
                    let inserted = sqlx::query(self.settings.qualify(sql::MARK_HANDLED));
                    let inserted = inserted.bind(processor).bind(column(position.0)).bind(i64::from(hash));
                    let inserted = inserted.execute(&mut *transaction.connection);
                    if transaction.deadline.run(inserted).await?.rows_affected() == 0 {
                        return Ok(false);
                    }
                }
                transaction.deadline.run(self.settings.return_role(&mut transaction.connection, role)).await?;
                Ok(!save.parts.is_empty())
            }
        }

        impl Tables for SqlStore<$database> {
            fn claim<'a>(
                &'a self,
                processor: &'a str,
                segment: Segment,
                rule: ClaimRule<'a>,
            ) -> BoxFuture<'a, Result<(), Cause>> {
                Box::pin(async move {
                    let claimed = self.try_claim(processor, segment, rule).await;
                    let lacks_table: fn(&dyn sqlx::error::DatabaseError) -> bool = $lacks_table;
                    match claimed.as_ref().err().and_then(|cause| cause.downcast_ref()) {
                        Some(sqlx::Error::Database(error)) if lacks_table(&**error) => {
                            let created = <$database>::create_tables(&self.given).await;
                            created.map_err(not_created)?;
                            self.try_claim(processor, segment, rule).await
                        }
                        _ => claimed,
                    }
                })
            }
        }

        impl Store for SqlStore<$database> {
            fn begin(&self) -> BoxFuture<'_, Result<AnyTransaction, Cause>> {
                Box::pin(async move {
                    let mut transaction = Transaction::begin(self.pool().await?, $begin, $statement_wait).await?;
                    transaction.deadline.run(self.settings.learn(&mut transaction.connection)).await?;
                    Ok(Box::new(transaction) as AnyTransaction)
                })
            }

            fn commit<'a>(
                &'a self,
                transaction: AnyTransaction,
                processor: &'a str,
                save: &'a Save,
            ) -> BoxFuture<'a, Result<(), CommitError>> {
                Box::pin(async move {
                    let Ok(mut transaction) = transaction.downcast::<Transaction<$database>>() else {
                        return Err(CommitError::Failed("its transaction is one of another database".into()));
                    };
                    match self.save(&mut transaction, processor, save).await {
                        Ok(true) => transaction.commit().await.map_err(|error| CommitError::Unknown(error.into())),
                        Ok(false) => Err(CommitError::Fenced),
                        Err(error) if transaction.deadline.has_expired() => {
                            Err(CommitError::Failed(Box::new(io::Error::new(io::ErrorKind::TimedOut, error))))
                        }
                        Err(error) if self.settings.may_be_of_role(&error) => Err(CommitError::Denied(error.into())),
                        Err(error) => Err(CommitError::Failed(error.into())),
                    }
                })
            }

            fn note_outage(&self, transaction: &mut AnyTransaction, outage: Outage) {
                if let Some(transaction) = transaction.downcast_mut::<Transaction<$database>>() {
                    transaction.deadline.is_read_only |= outage == Outage::ReadOnly(<$database>::NAME);
                }
            }

            fn roll_back(&self, transaction: AnyTransaction) -> BoxFuture<'_, ()> {
                Box::pin(async move {
                    if let Ok(transaction) = transaction.downcast::<Transaction<$database>>() {
                        // A connection that fails is closed, which undoes the transaction, too.
                        let _ = transaction.roll_back().await;
                    }
                })
            }
        }
    };
}

#[cfg(feature = "sqlite")]
database! {
    sqlx::Sqlite,
    // There is no connection to lose, and closing one could delete a database in memory.
    statement_wait: None,
    // A transaction that reads first and writes later would fail if another one writes in between.
    begin: "BEGIN IMMEDIATE",
    begin_claim: "BEGIN IMMEDIATE",
    lock_claims: None,
    for_update: "",
    for_key_share: "",
    lacks_table: |error| error.message().starts_with("no such table: evener_"),
}

#[cfg(feature = "postgres")]
database! {
    sqlx::Postgres,
    statement_wait: Some(Self::STATEMENT_WAIT),
    begin: "BEGIN; SELECT set_config('idle_in_transaction_session_timeout', '10s', true) \
            WHERE current_setting('idle_in_transaction_session_timeout') = '0'",
    // Each statement sees what was committed before it. If a frozen node holds a lock, other segments do not wait for
    // it, and the database soon ends the transaction: all claims of a processor need the same lock.
    begin_claim: "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '1s'; \
                  SET LOCAL idle_in_transaction_session_timeout = '5s'",
    lock_claims: Some("SELECT pg_advisory_xact_lock(hashtextextended('evener/' || $1, 0))"),
    for_update: " FOR UPDATE",
    // It waits for claims, and not for transactions that move `next`.
    for_key_share: " FOR KEY SHARE",
    lacks_table: |error| error.code().is_some_and(|code| code == "42P01"),
}
