//! The lease of a program: the right to handle events, which ends unless it is renewed.
//!
//! ```text
//!   program    |--- renewal sent ---|---- handles events ----| stops at two thirds
//!   database            |------------- lease, by its own clock -------------| others take over
//! ```
//!
//! The program counts from the moment at which it sent the renewal, and the database from a later one. So no clock is
//! compared with another one.

use std::{future::pending, sync::Arc, time::Duration};

use sqlx::{AssertSqlSafe, Executor, PgConnection};
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{handler::search_path::literal, stores::postgres::pool::Pool};

/// Until when this program may handle events. Clones share it.
#[derive(Clone)]
pub(super) struct Lease(watch::Receiver<Instant>);

/// Returns the end of a lease that was requested at `sent`.
fn end(sent: Instant, lease: Duration) -> Instant {
    sent + lease * 2 / 3
}

impl Lease {
    /// Returns a lease that was requested at `sent`, and the sender that extends it.
    pub(super) fn new(sent: Instant, lease: Duration) -> (watch::Sender<Instant>, Self) {
        let (sender, receiver) = watch::channel(end(sent, lease));
        (sender, Self(receiver))
    }

    /// Returns if the lease is held. Otherwise it never returns: the caller is about to be cancelled.
    pub(super) async fn held(&self) {
        if Instant::now() >= *self.0.borrow() {
            pending::<()>().await;
        }
    }

    /// Waits until the lease has ended.
    pub(super) async fn lost(&self) {
        loop {
            let until = *self.0.borrow();
            sleep_until(until).await;
            if *self.0.borrow() <= until {
                return;
            }
        }
    }
}

/// The connection by which all leases of this process are renewed: those of the pool may all be in use.
pub(in crate::stores::postgres) struct Renewals {
    pool: Pool,
    /// Taken while it is in use: one that does not answer in time is closed, and replaced.
    connection: Mutex<Option<PgConnection>>,
}

impl Renewals {
    pub(super) fn new(pool: Pool) -> Self {
        Self { pool, connection: Mutex::default() }
    }

    /// Extends a lease; returns whether it has not ended before.
    async fn extend(&self, processor: &str, program: u64, lease: Duration) -> Result<bool, sqlx::Error> {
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

/// Renews the lease of a program until it has ended.
pub(super) async fn renew(
    renewals: Arc<Renewals>,
    processor: String,
    program: u64,
    lease: Duration,
    until: watch::Sender<Instant>,
) {
    let mut wait = lease / 3;
    while !until.is_closed() {
        sleep(wait).await;
        let sent = Instant::now();
        let renewed = timeout(lease / 6, renewals.extend(&processor, program, lease)).await;
        wait = match renewed.unwrap_or(Err(sqlx::Error::PoolTimedOut)) {
            Ok(true) => {
                until.send_replace(end(sent, lease));
                lease / 3
            }
            Ok(false) => {
                until.send_replace(sent);
                return;
            }
            Err(error) => {
                tracing::warn!(processor, %error, "failed to renew the lease of a processor; retrying");
                lease / 20
            }
        };
    }
}
