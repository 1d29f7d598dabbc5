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

use evener_core::common::NodeId;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::stores::database::{backend::Database, events::failure};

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

/// Renews the lease of a program until it has ended.
pub(super) async fn renew(
    database: Arc<dyn Database>,
    processor: String,
    program: NodeId,
    lease: Duration,
    until: watch::Sender<Instant>,
) {
    let mut wait = lease / 3;
    while !until.is_closed() {
        sleep(wait).await;
        let sent = Instant::now();
        let renewed = timeout(lease / 6, database.renew(&processor, program, lease)).await;
        wait = match renewed.unwrap_or_else(|_| Err(failure("it did not answer in time"))) {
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
