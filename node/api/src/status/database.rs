//! What the handlers, the actors and the engine of a node share about the database of one processor.

use std::time::Duration;

use evener_core::{
    common::{Epoch, Moment, Position, SegmentId},
    effects::checkpoint::{CommitBound, Contention, Receipts, Suspects},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

/// A check rests this many times as long as it takes, because it locks the rows of all segments; but at most this
/// time, unless it takes longer itself.
const REST: (u32, Duration) = (4, Duration::from_millis(250));

/// What a node knows about the database of a processor, shared by its tasks.
#[derive(Debug)]
pub struct SharedDatabase {
    /// What the database has committed, and the log has not learned yet.
    pub receipts: Mutex<Receipts>,
    contention: Mutex<Contention>,
    /// Whether its commits take longer than its handlers.
    pub commit_bound: Mutex<CommitBound>,
    /// When a handler's transaction was last committed.
    pub committed: Mutex<Option<Instant>>,
    pub(crate) suspects: Mutex<Suspects>,
    /// The number of requests for a check, and the segment whose worker is to be asked.
    pub requests: watch::Sender<(u64, Option<SegmentId>)>,
    /// The latest check.
    pub checked: watch::Sender<Checked>,
    created: Instant,
}

/// A check of the database.
#[derive(Clone, Debug)]
pub struct Checked {
    /// The number of requests that preceded it.
    pub requests: u64,
    /// The least time that recent checks took.
    pub cost: Duration,
    /// Its result; `None` if no worker with a database was at hand.
    pub found: Option<Found>,
}

/// The result of a check. Members send it to each other as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Found {
    /// The database has all that the log expected with this fence.
    Matches(Epoch),
    /// It has not confirmed that, for this reason.
    Unconfirmed(String),
    /// It is ahead of the log, which the owners of the affected segments report.
    Ahead,
    /// It lacks events from this position on, and is being repaired.
    Repairing(Position),
    /// It lacks events from this position on, and needs an operator for this reason.
    Behind(Position, String),
}

impl Found {
    /// Returns the result of a check that has not ended.
    #[must_use]
    pub fn pending() -> Self {
        Self::Unconfirmed("its database has not confirmed its progress yet".into())
    }
}

impl Checked {
    /// Returns the answer to so many requests if there is no database.
    #[must_use]
    pub fn without_database(requests: u64) -> Self {
        Self { requests, cost: Duration::ZERO, found: None }
    }

    /// Returns the least time until the next check.
    #[must_use]
    pub fn rest(&self) -> Duration {
        (self.cost * REST.0).min(REST.1).max(self.cost)
    }
}

impl Default for SharedDatabase {
    fn default() -> Self {
        let (receipts, contention, commit_bound, committed, suspects, requests) = Default::default();
        let checked = watch::Sender::new(Checked::without_database(0));
        Self { receipts, contention, commit_bound, committed, suspects, requests, checked, created: Instant::now() }
    }
}

impl SharedDatabase {
    /// Requests a check, and waits so long beyond its usual time. Returns `None` if this node has no database.
    pub async fn check(&self, through: Option<SegmentId>, wait: Duration) -> Option<Found> {
        let (mut checked, mut number) = (self.checked.subscribe(), 0);
        self.requests.send_modify(|(requests, segment)| {
            number = *requests + 1;
            (*requests, *segment) = (number, through.or(*segment));
        });
        // For the running check, the rest after it, and the requested one.
        let wait = wait + 3 * checked.borrow().cost;
        let _ = timeout(wait, checked.wait_for(|it| it.requests >= number)).await;
        let latest = checked.borrow().clone();
        match latest.found {
            None | Some(Found::Matches(_)) if latest.requests < number => Some(Found::pending()),
            found => found,
        }
    }

    /// Passes the lock conflicts and the time of their clock to a function.
    pub fn with_contention<R>(&self, call: impl FnOnce(&mut Contention, Moment) -> R) -> R {
        call(&mut self.contention.lock(), Moment(0).after(self.created.elapsed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn p5_only_a_check_that_began_after_the_request_confirms_however_slow_it_is() {
        let (database, cost, found) =
            (SharedDatabase::default(), Duration::from_secs(1), Some(Found::Matches(Epoch(1))));
        database.checked.send_replace(Checked { requests: 0, cost, found: found.clone() });
        let check = || database.check(None, Duration::from_millis(500));
        assert_eq!(check().await, Some(Found::pending()));
        let slow = async {
            tokio::time::sleep(3 * cost).await;
            database.checked.send_modify(|checked| checked.requests = 2);
        };
        assert_eq!(tokio::join!(check(), slow).0, found);
    }
}
