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
    /// Whether applications are moving to the next host, and still get calls from this one.
    pub is_moving: watch::Sender<bool>,
    since: watch::Sender<Option<Instant>>,
    /// Whether applications may stay. That lasts into the handover.
    is_open: watch::Sender<bool>,
    /// The other node that was the host last.
    other: parking_lot::Mutex<Option<String>>,
    /// When this node was last known to be the host. The lock also orders the checks.
    confirmed: Mutex<Instant>,
}

impl Hosting {
    pub(crate) fn new(node: Applications) -> Self {
        let (is_moving, since, is_open, other) = Default::default();
        Self { node, is_moving, since, is_open, other, confirmed: Mutex::new(Instant::now()) }
    }

    /// Returns since when this node is the host, if it is.
    pub(crate) fn since(&self) -> Option<Instant> {
        *self.since.borrow()
    }

    /// Returns the other node that was the host last.
    pub(crate) fn other(&self) -> Option<String> {
        self.other.lock().clone()
    }

    /// Returns the host according to the applied state.
    pub(crate) async fn refresh(&self) -> Host {
        let mut confirmed = self.confirmed.lock().await;
        let host = self.node.host().await;
        if let Host::Other { node, .. } = &host {
            *self.other.lock() = Some(node.clone());
        }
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
            self.is_open.send_if_modified(|is_open| since.is_some() && !std::mem::replace(is_open, true));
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

    /// Waits until this node is no longer the host, and has not dismissed its applications yet.
    pub(crate) async fn resigned(&self) {
        let _ = self.is_open.subscribe().wait_for(|is_open| *is_open).await;
        let _ = self.since.subscribe().wait_for(Option::is_none).await;
    }

    /// Sends the applications away, unless this node is the host again.
    pub(crate) fn dismiss(&self) {
        self.is_open.send_modify(|is_open| *is_open = self.since().is_some());
    }

    /// Waits until the applications must leave.
    pub(crate) async fn ended(&self) {
        let _ = self.is_open.subscribe().wait_for(|is_open| !is_open && self.since().is_none()).await;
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
