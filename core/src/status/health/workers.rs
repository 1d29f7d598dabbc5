//! The state of a segment worker, as operators see it.

use super::Severity;

/// What a segment worker is doing. If several apply, the first one is shown, and lists have this order too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkerState {
    /// Its node does not answer.
    Unreachable,
    /// A call has not returned.
    Hung,
    /// An operator has paused the processor.
    Paused,
    /// An event, a limit or a missing handler blocks the whole segment.
    Stalled,
    /// It pauses because many of its sequences fail.
    Flooded,
    /// A sequence waits for an operator.
    Dead,
    /// A sequence backs off until its next attempt.
    Retrying,
    /// It hands its segment over.
    Moving,
    /// It waits for a replay's hook or for its database.
    Preparing,
    /// It has a call, or has just had some.
    Handling,
    /// It waits for events.
    Idle,
    /// Its node runs a release that does not tell.
    Unknown,
}

impl WorkerState {
    /// Returns its name in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Hung => "hung",
            Self::Paused => "paused",
            Self::Stalled => "stalled",
            Self::Flooded => "flooded",
            Self::Dead => "dead",
            Self::Retrying => "retrying",
            Self::Moving => "moving",
            Self::Preparing => "preparing",
            Self::Handling => "handling",
            Self::Idle => "idle",
            Self::Unknown => "unknown",
        }
    }

    /// Returns `Critical` if the whole segment stands still, and `Warning` if some of its sequences do.
    #[must_use]
    pub const fn severity(self) -> Severity {
        match self {
            Self::Unreachable | Self::Hung | Self::Stalled | Self::Flooded => Severity::Critical,
            Self::Dead | Self::Retrying => Severity::Warning,
            Self::Paused | Self::Moving | Self::Preparing | Self::Handling | Self::Idle | Self::Unknown => Severity::Ok,
        }
    }
}

/// Returns whether a node's calls, which take `own_ms` on average, are slow beside those of the fastest node.
#[must_use]
pub fn is_slow(own_ms: f64, fastest_ms: f64) -> bool {
    own_ms >= 100.0 && own_ms >= 10.0 * fastest_ms
}
