//! What was found out about an operator's change before it was proposed.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::common::Position;

/// The findings that accompany a change in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    /// The dry run that the operator has confirmed.
    pub as_of: Option<Mark>,
    /// The number of events that a reset skips, which takes a read of the log to count.
    pub skipped: u64,
}

/// What a dry run has shown. A change with this mark spares later events, and is refused if anything else differs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// Events from this position on are spared.
    pub until: Position,
    /// The number of set-aside events that the change discards.
    pub events: u64,
    /// The digest of what must be unchanged.
    pub digest: u64,
}

impl Mark {
    /// Parses the text that `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('-').map(|part| u64::from_str_radix(part, 16).ok());
        let mark = Self { until: Position(numbers.next()??), events: numbers.next()??, digest: numbers.next()?? };
        numbers.next().is_none().then_some(mark)
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}-{:016x}", self.until.0, self.events, self.digest)
    }
}
