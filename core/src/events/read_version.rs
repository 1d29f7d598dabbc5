//! The read version of a decision.

use core::{fmt, str::FromStr};

use crate::common::{ClusterId, LogIndex};

/// The point in the log that an unconfirmed load has seen, so that the append of a decision can confirm it.
/// The protocol calls it `basis`.
///
/// The conditions of that append find the events that the load has missed. They do not find what changes a load without
/// adding events: an erasure, dropped stubs, or a restore. The read version does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadVersion {
    /// The cluster that has answered.
    pub cluster: ClusterId,
    /// The entry that its node had applied before the load began.
    pub applied: LogIndex,
}

impl ReadVersion {
    /// Returns the read version of a load that begins after this entry.
    #[must_use]
    pub const fn new(cluster: ClusterId, applied: LogIndex) -> Self {
        Self { cluster, applied }
    }
}

impl fmt::Display for ReadVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.applied.0, self.cluster.0.simple())
    }
}

impl FromStr for ReadVersion {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = |(applied, cluster): (&str, &str)| {
            Some(Self::new(ClusterId(cluster.parse().ok()?), LogIndex(applied.parse().ok()?)))
        };
        text.split_once('-').and_then(parse).ok_or("`basis` must be the one that a read has returned, unchanged")
    }
}
