//! Keeps a handler from committing or undoing the writes of the events with which it shares a transaction.

use super::OpenTransaction;
use crate::handler::Result;

/// A place among the calls of a shared transaction.
#[derive(Clone, Copy)]
pub(in super::super) enum Guard {
    /// Makes commits fail.
    Before,
    /// Fails if the transaction has ended.
    Between,
    /// Does the same, and allows commits again.
    After,
}

impl Guard {
    /// Runs its statement, unless a handler has kept the transaction, which fails its events anyway.
    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    pub(in super::super) async fn run(self, place: &OpenTransaction) -> Result {
        use super::connection::Transaction;

        let Some(mut transaction) = place.take() else { return Ok(()) };
        #[cfg(feature = "postgres")]
        if let Some(Transaction::<sqlx::Postgres> { connection, deadline, .. }) = transaction.downcast_mut() {
            deadline.run(sqlx::Executor::execute(&mut **connection, self.in_postgres())).await?;
        }
        #[cfg(feature = "sqlite")]
        if let Some(Transaction::<sqlx::Sqlite> { connection, .. }) = transaction.downcast_mut() {
            sqlx::Executor::execute(&mut **connection, self.in_sqlite()).await?;
        }
        place.put(transaction);
        Ok(())
    }

    #[cfg(not(any(feature = "postgres", feature = "sqlite")))]
    #[expect(clippy::unused_self, reason = "no handler can send a statement")]
    pub(in super::super) fn run(self, _: &OpenTransaction) -> impl Future<Output = Result> {
        std::future::ready(Ok(()))
    }

    /// A commit runs the query of a cursor `WITH HOLD`.
    #[cfg(feature = "postgres")]
    const fn in_postgres(self) -> &'static str {
        match self {
            Self::Before => {
                "DECLARE evener_guard CURSOR WITH HOLD FOR SELECT current_setting('a handler must not commit')"
            }
            Self::Between => "MOVE 0 IN evener_guard",
            Self::After => "CLOSE evener_guard",
        }
    }

    /// A commit checks deferred foreign keys. If those are turned off, the insert fails, and no events share.
    #[cfg(feature = "sqlite")]
    const fn in_sqlite(self) -> &'static str {
        match self {
            Self::Before => {
                "CREATE TEMP TABLE IF NOT EXISTS evener_guard
                    (id INTEGER PRIMARY KEY, parent NOT NULL REFERENCES evener_guard DEFERRABLE INITIALLY DEFERRED);
                INSERT OR REPLACE INTO temp.evener_guard SELECT 2, nullif(foreign_keys, 0) FROM pragma_foreign_keys;
                SAVEPOINT evener_guard"
            }
            Self::Between => "RELEASE evener_guard; SAVEPOINT evener_guard",
            Self::After => "RELEASE evener_guard; DELETE FROM temp.evener_guard",
        }
    }
}
