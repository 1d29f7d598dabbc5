//! Why a node refuses proposals. A leader sends the reason to other nodes as a text, whose beginning tells its kind.

use crate::{
    disk_reserve,
    error::{Class, Error, ErrorReason},
};

/// The beginning of the reason why appends are refused until the log is repaired.
const DAMAGED: &str = "the log is damaged";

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
    pub(crate) fn refusal(&self) -> Option<String> {
        self.stops_appends.then(|| format!("{DAMAGED}: {}", self.why))
    }
}

/// Returns the error of a proposal that this node or the leader has refused for this reason.
pub(crate) fn refused(why: String) -> Error {
    match why {
        why if why.starts_with(disk_reserve::REFUSAL) => disk_reserve::refused(why),
        why if why.starts_with(DAMAGED) => Error::new(Class::Refused, why).reason(ErrorReason::Damaged),
        why => Error::new(Class::Invalid, why),
    }
}
