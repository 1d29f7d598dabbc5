//! The notice that a client waits for a processor. While it lasts, nodes report their progress without delay.

use std::time::Duration;

use bytes::Bytes;
use tokio::{sync::watch, time::Instant};

use super::Cluster;
use crate::net::message::Kind;

/// How long a notice lasts. It is repeated after half of this time.
const NOTICE_TIME: Duration = Duration::from_secs(1);

impl Cluster {
    /// The payload that makes a request for the status a notice.
    pub(crate) const AWAITED: &[u8] = b"awaited";

    /// Tells all members that a client waits for their progress. A lost notice only delays that progress.
    pub fn await_progress(&self) {
        {
            let mut sent = self.awaited_sent.lock();
            if sent.is_some_and(|sent| sent.elapsed() < NOTICE_TIME / 2) {
                return;
            }
            *sent = Some(Instant::now());
        }
        self.on_awaited();
        for member in self.state().sessions.keys().copied().filter(|member| *member != self.me()) {
            let (links, notice) = (self.links.clone(), Bytes::from_static(Self::AWAITED));
            tokio::spawn(async move { drop(links.ask_connected(member, Kind::STATUS, notice, NOTICE_TIME).await) });
        }
    }

    /// Watches until when a client waits for the progress of this node.
    #[must_use]
    pub fn awaited(&self) -> watch::Receiver<Option<Instant>> {
        self.awaited.subscribe()
    }

    pub(crate) fn on_awaited(&self) {
        self.awaited.send_replace(Some(Instant::now() + NOTICE_TIME));
    }
}
