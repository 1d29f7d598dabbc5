//! The topic or queue of an inbound bridge, with all that its consumer needs.

use crate::{
    broker::Broker,
    failure::{Result, Retry, lost},
    inbox::Inbox,
};

pub(crate) struct Source<'a> {
    pub broker: &'a Broker,
    /// The topic or the queue.
    pub name: &'a str,
    pub inbox: &'a Inbox,
    pub retry: &'a Retry,
    pub only_new: bool,
    pub skip_lost: bool,
    pub skip_unreadable: bool,
    pub stream_port: Option<u16>,
}

impl Source<'_> {
    /// Returns the name of a tracked source of this bridge.
    pub(crate) fn tracked(&self, place: &str) -> String {
        format!("{}/{place}", self.inbox.name)
    }

    /// Records that the consumer is about to receive messages.
    pub(crate) fn connected(&self) {
        self.retry.connected(self.broker);
        self.retry.progress.resume();
    }

    /// Fails, unless the bridge may skip the offsets from `from` until `to`, which the broker has deleted.
    pub(crate) fn skip(&self, place: &str, from: u64, to: u64) -> Result {
        if self.skip_lost {
            tracing::warn!(place, from, to, "skipping offsets that the broker has deleted");
            return Ok(());
        }
        let message = format!("{place} has deleted offsets {from} to {} before they were stored", to - 1);
        Err(lost(message, "continue without them with --skip-lost, and raise the broker's retention"))
    }
}

/// Returns the failure of a log that ends before what was stored of it.
pub(crate) fn truncated(place: &str, offset: u64) -> crate::failure::Failure {
    let hint = "the broker has lost acknowledged messages, or they were deleted: check it, and start a bridge with \
                another name and --source";
    lost(format!("{place} ends before offset {offset}, up to which it was stored"), hint)
}
