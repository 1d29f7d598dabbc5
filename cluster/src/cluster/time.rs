//! The time on which the voters agree, and setting the log's time back to it.

use std::time::Duration;

use evener_core::{
    common::{NodeId, Timestamp},
    erasure::{
        StorageChange,
        retention::{RetentionChange, TimeResets},
    },
    membership::clocks,
};
use tokio::time::Instant;

use super::Cluster;
use crate::error::Error;

/// The age limit of clock offsets, in heartbeats.
pub(crate) const OFFSET_HEARTBEATS: u32 = 40;

impl Cluster {
    /// Returns the time that the wall clocks of a majority of the voters show, if they agree.
    #[must_use]
    pub fn agreed_time(&self) -> Option<Timestamp> {
        let wall = self.wall.wall();
        self.agreed_offset().map(|offset| Timestamp(wall.0.saturating_add_signed(offset)))
    }

    /// Returns how far the log's time is ahead of the [agreed time](Self::agreed_time); zero if there is none.
    /// Time that a test has skipped does not count.
    #[must_use]
    pub fn log_time_ahead(&self) -> Duration {
        self.agreed_time().map(|agreed| self.log_time().since(agreed.after(self.advanced()))).unwrap_or_default()
    }

    /// Returns the resets of the log's time, which every search by recorded time needs.
    #[must_use]
    pub fn time_resets(&self) -> TimeResets {
        self.state().time_resets()
    }

    /// Sets the log's time back. If this node fails halfway, the leader completes it.
    ///
    /// # Errors
    ///
    /// Those of [`Cluster::change_storage`].
    pub async fn reset_time(&self, to: Timestamp) -> Result<(), Error> {
        self.change_storage(StorageChange::Retention(RetentionChange::BeginTimeReset(to))).await?;
        self.change_storage(StorageChange::Retention(RetentionChange::EndTimeReset)).await
    }

    /// Returns by how many milliseconds the agreed time is ahead of this node's clock.
    pub(crate) fn agreed_offset(&self) -> Option<i64> {
        let voters: Vec<_> = self.consensus.status().voters.into_iter().collect();
        let mut offsets = self.clock_offsets(&voters);
        offsets.extend(voters.contains(&self.me()).then_some(0));
        clocks::agreed(offsets, voters.len())
    }

    /// Returns by how many milliseconds the clocks of other members are ahead, for those that have answered lately.
    pub(crate) fn clock_offsets(&self, members: &[NodeId]) -> Vec<i64> {
        let now = Instant::now();
        let lately = now.checked_sub(self.config.raft.heartbeat * OFFSET_HEARTBEATS).unwrap_or(now);
        let since = self.clock.jumped().map_or(lately, |jumped| jumped.max(lately));
        self.heartbeats.offsets(members, since).into_values().collect()
    }
}
