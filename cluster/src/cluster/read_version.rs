//! Loads that their appends confirm, so that a decision asks the quorum once.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use evener_core::{common::LogIndex, events::ReadVersion};
use tokio::time::timeout;

use super::Cluster;
use crate::error::{Class, Error, ErrorReason};

/// How long a follower waits to apply the appends that it has answered.
const OWN_APPENDS_WAIT: Duration = Duration::from_millis(50);

impl Cluster {
    /// Returns the read version of a local read that begins after this call. Returns `None` if the read has to be
    /// linearizable: that costs nothing here, or this node is known to be behind.
    pub async fn read_version(&self) -> Option<ReadVersion> {
        let is_useful = self.with_state(|state, _| self.is_own(state) && state.members.len() > 1);
        if !is_useful || self.leadership.borrow().deciding_leader().is_none() {
            return None;
        }
        // Otherwise the next decision of the same client would often be made twice.
        let (view, answered) = (&self.applied_state.view, LogIndex(self.barriers.answered.load(Relaxed)));
        timeout(OWN_APPENDS_WAIT, view.wait_applied(answered)).await.ok()?;
        // Unlike the state, the mark moves only once reads apply the erasures up to it.
        Some(ReadVersion::new(self.id(), view.applied().borrow().index))
    }

    /// Checks a read version against the state applied here.
    ///
    /// # Errors
    ///
    /// It is out of date.
    pub fn check_read_version(&self, read_version: ReadVersion) -> Result<(), Error> {
        if self.state().outdates(read_version) { Err(outdated()) } else { Ok(()) }
    }
}

pub(super) fn outdated() -> Error {
    let message = "events were erased, or the cluster was restored, since the read for this decision";
    Error { reason: Some(ErrorReason::Outdated), ..Error::new(Class::Conflict, message) }
}
