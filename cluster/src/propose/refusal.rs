//! Why a node refuses appends, and how a leader tells that to the node that has forwarded them.

use std::fmt;

use crate::{
    error::{Class, Error, ErrorReason},
    liveness::disk_reserve,
};

/// The tags of the kinds in the peer protocol. Released nodes match and show them, so they never change; the wording
/// that this build shows is independent of them.
const DISK_RESERVE_TAG: &str = "disk reserve reached: ";
const DAMAGED_TAG: &str = "the log is damaged: ";

/// The reason why a node refuses all appends, with details for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AppendRefusal {
    /// Too little disk space is free.
    DiskReserve(String),
    /// The log must be repaired first.
    Damaged(String),
}

impl AppendRefusal {
    /// Encodes the refusal for a peer: its tag, then its details.
    pub(crate) fn encode(&self) -> String {
        match self {
            Self::DiskReserve(details) => format!("{DISK_RESERVE_TAG}{details}"),
            Self::Damaged(details) => format!("{DAMAGED_TAG}{details}"),
        }
    }

    fn decode(encoded: &str) -> Option<Self> {
        let details = |tag| encoded.strip_prefix(tag).map(str::to_owned);
        details(DISK_RESERVE_TAG).map(Self::DiskReserve).or_else(|| details(DAMAGED_TAG).map(Self::Damaged))
    }
}

impl fmt::Display for AppendRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskReserve(details) => write!(f, "disk reserve reached: {details}"),
            Self::Damaged(details) => write!(f, "the log is damaged: {details}"),
        }
    }
}

impl From<AppendRefusal> for Error {
    fn from(refusal: AppendRefusal) -> Self {
        let error = |class, reason| Self::new(class, refusal.to_string()).reason(reason);
        match refusal {
            AppendRefusal::DiskReserve(_) => {
                error(Class::Overloaded, ErrorReason::DiskReserve).retry_after(disk_reserve::RETRY_AFTER)
            }
            AppendRefusal::Damaged(_) => error(Class::Refused, ErrorReason::Damaged),
        }
    }
}

/// Damage that could not be repaired yet. The worst is the greatest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Unrepaired {
    /// Whether this node refuses appends because of it: a majority is damaged at the same place, or the only copy of
    /// the log is damaged in a chunk that is not sealed, so that a start would end before that.
    pub stops_appends: bool,
    /// The description for operators.
    pub why: String,
}

impl Unrepaired {
    /// Returns the reason for refusing appends, if it is one.
    pub(crate) fn refusal(&self) -> Option<AppendRefusal> {
        self.stops_appends.then(|| AppendRefusal::Damaged(self.why.clone()))
    }
}

/// Returns the error of a proposal that the leader has refused. A refusal without a tag is about the proposal itself.
pub(crate) fn refused(encoded: String) -> Error {
    AppendRefusal::decode(&encoded).map_or_else(|| Error::new(Class::Invalid, encoded), Error::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_encoded_as_released_nodes_expect() {
        for (refusal, released, class) in [
            (AppendRefusal::DiskReserve("x".into()), "disk reserve reached: x", Class::Overloaded),
            (AppendRefusal::Damaged("x".into()), "the log is damaged: x", Class::Refused),
        ] {
            assert_eq!(refusal.encode(), released);
            assert_eq!(refused(released.into()).class, class);
        }
        assert_eq!(refused("x".into()).class, Class::Invalid);
    }
}
