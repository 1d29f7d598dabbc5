//! A transaction on a connection of the program's pool, which may neither answer nor close after a failover.
//!
//! A transaction of sqlx cannot close its connection. It would wait without a deadline to return it to the pool.

use std::{io, time::Duration};

use futures::FutureExt;
use sqlx::{Database, Error, Pool, SqlSafeStr, pool::PoolConnection};
use sqlx_core::transaction::TransactionManager;
use tokio::time::timeout;

use super::Outage;

/// An open transaction, which is rolled back if it is dropped.
pub(super) struct Transaction<DB: Database> {
    pub connection: PoolConnection<DB>,
    pub deadline: Deadline,
    is_open: bool,
}

/// The deadline of each statement that Evener sends. Those of handlers have none.
pub(super) struct Deadline {
    wait: Option<Duration>,
    has_expired: bool,
    /// Whether the connection takes no writes, as one to a former primary, so that it must not return to the pool.
    pub is_read_only: bool,
}

impl Deadline {
    /// Runs a statement. If it takes too long, the connection is closed when the transaction is dropped.
    pub(super) async fn run<T>(&mut self, statement: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let answer = match self.wait {
            Some(wait) => timeout(wait, statement).await.unwrap_or_else(|_| {
                self.has_expired = true;
                Err(Error::Io(io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {wait:?}"))))
            }),
            None => statement.await,
        };
        answer.inspect_err(|error| self.is_read_only |= matches!(Outage::of(error), Some(Outage::ReadOnly(_))))
    }

    pub(super) const fn has_expired(&self) -> bool {
        self.has_expired
    }
}

/// Takes a connection. If the pool's own call were cancelled, it would close that, and delete a database in memory.
pub(super) async fn acquire<DB: Database>(pool: &Pool<DB>) -> Result<PoolConnection<DB>, Error> {
    tokio::spawn(pool.acquire()).await.map_err(io::Error::from)?
}

impl<DB: Database> Transaction<DB> {
    /// Begins a transaction with a statement. This and each later one may take `wait`.
    pub(super) async fn begin(pool: &Pool<DB>, statement: &'static str, wait: Option<Duration>) -> Result<Self, Error> {
        let acquired = if wait.is_some() { pool.acquire().await } else { acquire(pool).await };
        if wait.is_some() && matches!(acquired, Err(Error::PoolTimedOut)) {
            // The pool has waited for a silent connection, and would wait as long for each of the others.
            for idle in (0..pool.num_idle()).filter_map(|_| pool.try_acquire()) {
                drop(idle.detach());
            }
        }
        let deadline = Deadline { wait, has_expired: false, is_read_only: false };
        let mut this = Self { connection: acquired?, deadline, is_open: true };
        let statement = Some(statement.into_sql_str());
        this.deadline.run(DB::TransactionManager::begin(&mut *this.connection, statement).boxed()).await?;
        Ok(this)
    }

    pub(super) async fn commit(mut self) -> Result<(), Error> {
        self.deadline.run(DB::TransactionManager::commit(&mut *self.connection).boxed()).await?;
        self.is_open = false;
        Ok(())
    }

    pub(super) async fn roll_back(mut self) -> Result<(), Error> {
        self.deadline.run(DB::TransactionManager::rollback(&mut *self.connection).boxed()).await?;
        self.is_open = false;
        Ok(())
    }
}

impl<DB: Database> Drop for Transaction<DB> {
    fn drop(&mut self) {
        if self.deadline.has_expired || self.deadline.is_read_only {
            self.connection.close_on_drop();
            return;
        }
        if self.is_open {
            DB::TransactionManager::start_rollback(&mut *self.connection);
        }
        if let Some(wait) = self.deadline.wait {
            // Returning takes a round trip. If that is cancelled, the connection is closed.
            let returned = self.connection.return_to_pool();
            tokio::spawn(async move {
                let _ = timeout(wait, returned).await;
            });
        }
    }
}
