//! Whether this node is the host, which all applications connect to because it has their handlers in memory.

use std::time::Duration;

use evener::integration::gateway::{Applications, Host};
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep},
};
use tonic::Status;

/// How long applications may finish their work on a former host. The Java connector allows the same.
pub(crate) const DRAIN_WAIT: Duration = Duration::from_secs(5);
/// How long a host keeps its applications while it knows of no host, as during a short loss of its session.
const UNKNOWN_WAIT: Duration = Duration::from_secs(5);
/// How long a call waits until a host is known. A node is ready a moment before its session begins.
const SESSION_WAIT: Duration = Duration::from_secs(2);

/// See the [module](self).
pub(crate) struct Hosting {
    pub node: Applications,
    since: watch::Sender<Option<Instant>>,
    /// When this node was last known to be the host. The lock also orders the checks.
    confirmed: Mutex<Instant>,
}

impl Hosting {
    pub(crate) fn new(node: Applications) -> Self {
        Self { node, since: watch::Sender::new(None), confirmed: Mutex::new(Instant::now()) }
    }

    /// Returns since when this node is the host, if it is.
    pub(crate) fn since(&self) -> Option<Instant> {
        *self.since.borrow()
    }

    /// Returns the host according to the applied state.
    pub(crate) async fn refresh(&self) -> Host {
        let mut confirmed = self.confirmed.lock().await;
        let host = self.node.host().await;
        let since = match host {
            Host::Here => {
                *confirmed = Instant::now();
                self.since().or(Some(*confirmed))
            }
            Host::Unknown => self.since().filter(|_| confirmed.elapsed() < UNKNOWN_WAIT),
            Host::Other { .. } => None,
        };
        if since != self.since() {
            tracing::info!(?host, "the host of Axon applications has changed");
            self.since.send_replace(since);
        }
        host
    }

    /// Returns the host according to the latest state.
    pub(crate) async fn locate(&self) -> Host {
        if self.node.catch_up().await { self.refresh().await } else { Host::Unknown }
    }

    /// Checks that this node is the host. Another node may have learned that first.
    pub(crate) async fn require(&self) -> Result<(), Status> {
        let deadline = Instant::now() + SESSION_WAIT;
        while self.since().is_none() && self.locate().await == Host::Unknown && Instant::now() < deadline {
            self.node.changed().await;
        }
        self.since().map(drop).ok_or_else(moved)
    }

    /// Waits until this node is not the host.
    pub(crate) async fn ended(&self) {
        let _ = self.since.subscribe().wait_for(Option::is_none).await;
    }

    /// Waits until the applications have had the time to leave.
    pub(crate) async fn closed(&self) -> Status {
        self.ended().await;
        sleep(DRAIN_WAIT).await;
        moved()
    }
}

/// Returns the error of a node that is not the host.
pub(crate) fn moved() -> Status {
    Status::unavailable("this node does not route commands and queries now; try again after reconnecting")
}
