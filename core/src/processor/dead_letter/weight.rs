//! Whether a failed attempt counts against its event.

use serde::{Deserialize, Serialize};

/// What a failed attempt means for its event. The first two variants are encoded like the flag `last` of older logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Weight {
    /// It counts, and another attempt follows.
    Counts,
    /// No further attempt is made automatically: this was the last one, or the handler returned *set aside*.
    Last,
    /// It does not count. Only from level 23 on.
    Excused(Excuse),
}

impl Weight {
    /// Returns the weight of an attempt that counts.
    #[must_use]
    pub const fn of(is_last: bool) -> Self {
        if is_last { Self::Last } else { Self::Counts }
    }

    /// Returns why the attempt does not count, if it does not.
    #[must_use]
    pub const fn excuse(self) -> Option<Excuse> {
        if let Self::Excused(excuse) = self { Some(excuse) } else { None }
    }
}

/// Why an attempt does not count. The order and the names are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Excuse {
    /// Most other events failed too.
    Outage,
    /// Every call failed on its node or in its worker.
    Place,
    /// The handler's service was overloaded.
    Overload,
    /// Its process ended or was blocked, perhaps by another event.
    Lost,
    /// Its place may be at fault, so the next attempt is made at once at another one.
    Suspected,
    /// It was that additional attempt.
    Probe,
}

impl Excuse {
    /// Returns its name, which is part of the contract.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Outage => "outage",
            Self::Place | Self::Suspected => "place",
            Self::Overload => "overload",
            Self::Lost => "lost",
            Self::Probe => "probe",
        }
    }
}

/// What the log says about the attempts at a dead letter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// How many of them do not count.
    pub excused: u32,
    /// How many of the latest ones have asked for a probe.
    pub probes: u32,
    /// The excuse of the last one.
    pub previous: Option<Excuse>,
    /// Whether one of the latest ones was lost, even before an operator retried the event.
    pub was_lost: bool,
}
