//! Renews the leases of programs.

use std::time::Duration;

use evener_api::internal::search_path::literal;
use sqlx::{AssertSqlSafe, Executor, PgConnection};
use tokio::sync::Mutex;

use super::pool::Pool;

/// The connection by which all leases of this process are renewed: those of the pool may all be in use.
pub(super) struct Renewals {
    pool: Pool,
    /// Taken while it is in use: one that does not answer in time is closed, and replaced.
    connection: Mutex<Option<PgConnection>>,
}

impl Renewals {
    pub(super) fn new(pool: Pool) -> Self {
        Self { pool, connection: Mutex::default() }
    }

    /// Extends a lease; returns whether it has not ended before.
    pub(super) async fn extend(&self, processor: &str, program: u64, lease: Duration) -> Result<bool, sqlx::Error> {
        // One message without parameters is a whole transaction, so a program that freezes holds no lock.
        let (set_path, processor, millis) = (self.pool.set_path(), literal(processor), lease.as_millis());
        let renewal = format!(
            "{set_path}; UPDATE evener_programs SET expires = clock_timestamp() + {millis} * interval '1 millisecond'
                WHERE processor = {processor} AND program = {program}"
        );
        let mut place = self.connection.lock().await;
        let mut connection = match place.take() {
            Some(connection) => connection,
            None => self.pool.connections().acquire().await?.detach(),
        };
        let done = connection.execute(AssertSqlSafe(renewal)).await?;
        *place = Some(connection);
        Ok(done.rows_affected() == 1)
    }
}
