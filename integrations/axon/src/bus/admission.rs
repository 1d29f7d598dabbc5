//! The limits that all calls share, and the order in which calls begin.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    task::yield_now,
    time::{sleep, timeout},
};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::mailbox::Mailbox;

/// The largest request. With its envelope it must fit into the 4 MiB that handlers accept, or their streams break.
const REQUEST_BYTES_MAX: usize = (4 << 20) - 1_024;
/// The memory of all open calls, and again that of all unread responses.
const BUS_BYTES_MAX: usize = 512 << 20;
/// What a call counts beside its request. This allows 65,536 calls, half of what one connection carries, so a handler
/// can always reach the event store.
const CALL_BYTES: usize = 8 << 10;
/// How long a call waits for earlier subscription queries to name their query.
const OPENING_WAIT: Duration = Duration::from_millis(250);
/// How long a stopping node admits calls while others are in progress, since their handlers may make them.
const NESTED_WAIT: Duration = Duration::from_secs(3);
/// The bus is quiet if no call runs at so many polls in a row.
const QUIET_POLLS: u32 = 25;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// See the [module](self).
pub(crate) struct Admission {
    requests: Arc<Semaphore>,
    responses: Arc<Semaphore>,
    calls: TaskTracker,
    /// Whether new calls are held back. Each such call has a receiver.
    is_holding: watch::Sender<bool>,
    /// The last number that a subscription query was given, and those that have not reached their handlers.
    opening: watch::Sender<(u64, BTreeSet<u64>)>,
}

/// The place of a subscription query ahead of later calls, until this is dropped.
pub(super) struct Opening(Arc<Admission>, u64);

impl Default for Admission {
    fn default() -> Self {
        let [requests, responses] = [BUS_BYTES_MAX; 2].map(Semaphore::new).map(Arc::new);
        Self {
            requests,
            responses,
            calls: TaskTracker::new(),
            is_holding: watch::Sender::new(false),
            opening: watch::Sender::default(),
        }
    }
}

impl Admission {
    /// Reserves the memory for a request, or returns why it is refused.
    pub(super) fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, String> {
        if bytes > REQUEST_BYTES_MAX {
            return Err(format!("it has {bytes} bytes, and the limit is {REQUEST_BYTES_MAX} (request_bytes_max)"));
        }
        if self.requests.is_closed() {
            return Err("this node is stopping; try again later".into());
        }
        self.requests.clone().try_acquire_many_owned((bytes + CALL_BYTES) as u32).map_err(|_| {
            format!("open commands and queries take {BUS_BYTES_MAX} bytes (bus_bytes_max); send fewer at a time")
        })
    }

    /// Admits a command or a query. Calls are separate tasks, so it could overtake a subscription query that the client
    /// has opened just before, which would then miss updates.
    pub(super) async fn admit(&self, bytes: usize) -> Result<(OwnedSemaphorePermit, TaskTrackerToken), String> {
        let admitted = (self.reserve(bytes)?, self.calls.token());
        if *self.is_holding.borrow() {
            let _ = self.is_holding.subscribe().wait_for(|is| !is).await;
        }
        yield_now().await;
        let mut opening = self.opening.subscribe();
        let last = opening.borrow().0;
        if timeout(OPENING_WAIT, opening.wait_for(|(_, all)| all.range(..=last).next().is_none())).await.is_err() {
            self.opening.send_modify(|(_, all)| all.retain(|number| *number > last));
        }
        Ok(admitted)
    }

    pub(super) fn begin_subscription(self: &Arc<Self>) -> Opening {
        let mut number = 0;
        self.opening.send_modify(|(last, all)| {
            *last += 1;
            number = *last;
            all.insert(number);
        });
        Opening(self.clone(), number)
    }

    pub(super) fn mailbox<T>(&self) -> Arc<Mailbox<T>> {
        Arc::new(Mailbox::new(self.responses.clone()))
    }

    /// Begins to hold new commands and queries back, or lets them continue.
    pub(crate) fn hold(&self, is_holding: bool) {
        self.is_holding.send_replace(is_holding);
    }

    /// Waits until no call has been running for a moment, in which a caller that has its answer makes its next call.
    pub(crate) async fn quiet(&self) {
        let mut polls = 0;
        while polls < QUIET_POLLS {
            polls = if self.calls.len() > self.is_holding.receiver_count() { 0 } else { polls + 1 };
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for the commands and queries in progress, and refuses further ones.
    pub(crate) async fn close(&self) {
        self.calls.close();
        let _ = timeout(NESTED_WAIT, self.calls.wait()).await;
        self.requests.close();
        self.calls.wait().await;
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        self.0.opening.send_if_modified(|(_, all)| all.remove(&self.1));
    }
}
