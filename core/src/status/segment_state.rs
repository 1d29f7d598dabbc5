//! The state of a segment. Every view renders the one that [`SegmentState::of`] computes.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    claim::Motion,
    processor::{Processor, SegmentRecord},
};

/// The state of a segment, or the most urgent one of a processor's segments. The most urgent state is the least.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SegmentState {
    /// The cluster has no leader, so no progress is stored.
    Leaderless,
    /// Another version has replaced the processor.
    Replaced,
    /// An operator has paused the processor.
    Paused,
    /// An event, a limit or a missing handler blocks the whole segment.
    Stalled,
    /// The segment pauses, because many of its sequences fail.
    Flooded,
    /// No node owns the segment.
    Unowned,
    /// The segment waits for a replay's hook.
    Preparing,
    /// The segment has events to replay.
    Replaying,
    /// The segment has new events to handle.
    Running,
    /// The segment is being handed over, split or merged.
    Moving,
    /// The segment has passed all events.
    #[default]
    CaughtUp,
    /// A state that only a later release knows.
    #[serde(other)]
    Unknown,
}

/// What the replicated state does not say about a segment.
#[derive(Clone, Copy, Debug)]
pub struct Observed {
    /// Whether the observing node has a leader.
    pub has_leader: bool,
    /// The state that the owner reports if the segment stands still.
    pub stall: Option<SegmentState>,
    /// Whether events wait.
    pub has_lag: bool,
}

impl SegmentState {
    /// Returns the state of a segment.
    #[must_use]
    pub fn of(processor: &Processor, record: &SegmentRecord, observed: Observed) -> Self {
        let progress = match record.token.replay_end() {
            _ if !observed.has_lag => Self::CaughtUp,
            Some(_) => Self::Replaying,
            None => Self::Running,
        };
        Self::in_log(processor, record).or(observed.stall).unwrap_or(progress).given_leader(observed.has_leader)
    }

    /// Returns the state of a segment if the replicated state alone decides it.
    #[must_use]
    pub fn in_log(processor: &Processor, record: &SegmentRecord) -> Option<Self> {
        Some(match record.claim.owner {
            None if processor.role.is_released() => Self::Replaced,
            _ if processor.paused => Self::Paused,
            _ if processor.must_leave(record) => Self::Moving,
            None => Self::Unowned,
            Some(_) if record.claim.motion != Motion::Stay => Self::Moving,
            Some(_) => record.incident().map(|_| Self::Stalled)?,
        })
    }

    /// Returns the state of a processor whose segments have these states.
    #[must_use]
    pub fn overall(segments: impl IntoIterator<Item = Self>, is_paused: bool) -> Self {
        match segments.into_iter().chain(is_paused.then_some(Self::Paused)).min().unwrap_or_default() {
            Self::Moving => Self::Running,
            state => state,
        }
    }

    /// Returns whether time alone brings the segment nearer to the head.
    #[must_use]
    pub const fn makes_progress(self) -> bool {
        matches!(self, Self::Running | Self::Replaying | Self::Moving | Self::CaughtUp)
    }

    /// Returns its name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leaderless => "leaderless",
            Self::Replaced => "replaced",
            Self::Paused => "paused",
            Self::Stalled => "stalled",
            Self::Flooded => "flooded",
            Self::Unowned => "unowned",
            Self::Preparing => "preparing",
            Self::Replaying => "replaying",
            Self::Running => "running",
            Self::Moving => "moving",
            Self::CaughtUp => "caught-up",
            Self::Unknown => "unknown",
        }
    }

    /// Without a leader, only the states that need an operator anyway are still true.
    fn given_leader(self, has_leader: bool) -> Self {
        if !has_leader && (self.makes_progress() || self == Self::Preparing) { Self::Leaderless } else { self }
    }
}

impl fmt::Display for SegmentState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The manual gives the states by their names.
impl PartialEq<&str> for SegmentState {
    fn eq(&self, name: &&str) -> bool {
        self.as_str() == *name
    }
}

#[cfg(test)]
mod tests {
    use super::{SegmentState::*, *};

    #[test]
    fn without_a_leader_no_segment_is_shown_as_running() {
        let states = [Running, CaughtUp, Moving, Preparing, Stalled, Paused, Unowned, Flooded];
        let shown = states.map(|state| state.given_leader(false));
        assert_eq!((&shown[..4], &shown[4..]), (&[Leaderless; 4][..], &states[4..]));
        assert_eq!(SegmentState::overall(shown, true), Leaderless);
    }

    #[test]
    fn a_processor_has_the_most_urgent_state_of_its_segments() {
        assert_eq!(SegmentState::overall([CaughtUp, Moving], false), Running);
        assert_eq!(SegmentState::overall([Replaying, Stalled, Unowned], false), Stalled);
        assert_eq!(SegmentState::overall([Stalled], true), Paused);
        assert_eq!(SegmentState::overall([], false), CaughtUp);
    }
}
