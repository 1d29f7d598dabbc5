//! The state of a segment worker: that of its segment, refined by what its calls and its sequences are doing.

use core::fmt;

use serde::{Deserialize, Serialize};

use super::{SegmentState, health::Severity};

/// What a segment worker is doing. If several apply, the first one is shown, and lists have this order too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WorkerState {
    /// Its node does not answer.
    Unreachable,
    /// The cluster has no leader, so no handler runs.
    Leaderless,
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
    /// A sequence has recovered, and the events that queued behind its failure are being handled.
    CatchingUp,
    /// It has a call, or has just had some.
    Handling,
    /// It waits for events.
    #[default]
    Idle,
    /// Its node runs a release that does not tell.
    #[serde(other)]
    Unknown,
}

/// What the calls and the set-aside sequences of a segment are doing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Activity {
    /// Whether a call has not returned.
    pub is_hung: bool,
    /// Whether a call runs, or has just ended.
    pub has_calls: bool,
    /// The sequences that wait for an operator.
    pub dead: u64,
    /// The sequences that back off.
    pub retrying: u64,
    /// The sequences that have recovered, and have events left.
    pub catching_up: u64,
}

impl WorkerState {
    /// Returns the state of the worker of a segment. `otherwise` is its state if nothing more urgent applies.
    #[must_use]
    pub fn of(segment: SegmentState, activity: Activity, otherwise: Self) -> Self {
        let of_segment = match segment {
            SegmentState::Leaderless => Some(Self::Leaderless),
            SegmentState::Paused => Some(Self::Paused),
            SegmentState::Stalled => Some(Self::Stalled),
            SegmentState::Flooded => Some(Self::Flooded),
            SegmentState::Moving => Some(Self::Moving),
            SegmentState::Preparing => Some(Self::Preparing),
            _ => None,
        };
        let of_activity = [
            activity.is_hung.then_some(Self::Hung),
            (activity.dead > 0).then_some(Self::Dead),
            (activity.retrying > 0).then_some(Self::Retrying),
            (activity.catching_up > 0).then_some(Self::CatchingUp),
            activity.has_calls.then_some(Self::Handling),
        ];
        of_activity.into_iter().flatten().chain(of_segment).fold(otherwise, Ord::min)
    }

    /// Returns its name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Leaderless => "leaderless",
            Self::Hung => "hung",
            Self::Paused => "paused",
            Self::Stalled => "stalled",
            Self::Flooded => "flooded",
            Self::Dead => "dead",
            Self::Retrying => "retrying",
            Self::Moving => "moving",
            Self::Preparing => "preparing",
            Self::CatchingUp => "catching-up",
            Self::Handling => "handling",
            Self::Idle => "idle",
            Self::Unknown => "unknown",
        }
    }

    /// Returns `Critical` if the whole segment stands still, and `Warning` if some of its sequences do.
    #[must_use]
    pub const fn severity(self) -> Severity {
        match self {
            Self::Unreachable | Self::Leaderless | Self::Hung | Self::Stalled | Self::Flooded => Severity::Critical,
            Self::Dead | Self::Retrying => Severity::Warning,
            _ => Severity::Ok,
        }
    }
}

impl fmt::Display for WorkerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The manual gives the states by their names.
impl PartialEq<&str> for WorkerState {
    fn eq(&self, name: &&str) -> bool {
        self.as_str() == *name
    }
}

/// Returns whether calls that take `own_ms` on average are slow beside those of the fastest node or worker.
#[must_use]
pub fn is_slow(own_ms: f64, fastest_ms: f64) -> bool {
    own_ms >= 100.0 && own_ms >= 10.0 * fastest_ms
}
