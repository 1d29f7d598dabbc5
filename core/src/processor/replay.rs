//! A replay: what a reset makes a processor do again.
//!
//! ```text
//!  reset ---> draining ---> surveying ---> preparing ---> running ---> ending ---> ended
//!                |                            hook         ^   |        hook         ^
//!                +-----------------------------------------+   +---------------------+   without hooks
//! ```
//!
//! A reset is [pending](PendingResets) until the real progress is known. While it is *draining*, owners finish their
//! running handlers and hand their claims over with the final tokens, and borrowers return their loans. An owner that
//! dies reports nothing, so a *survey* follows: one node fences the user's database, and reports what that has
//! [committed](Committed) beyond the log. Only then do the tokens move.
//!
//! A processor that is *preparing* handles nothing, so that its hook can, say, clear a table first. A node runs a hook
//! and reports that with [`HookDone`]; if the node ends before, another one runs it again: at least once.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

use serde::{Deserialize, Serialize};

use crate::{
    common::{Epoch, Generation, NodeId, Position, ProcessorId, SessionId, Timestamp},
    processor::dead_letter::{DeadLetterQueue, SequenceKey},
    segment::Segment,
};

/// The most resets of a processor that are pending. A further one replaces the last of them.
pub const PENDING_RESETS_MAX: usize = 16;
/// The most spans in one command, which then takes at most 120 KiB.
pub const SURVEY_SPANS_MAX: usize = 4_096;

/// Where a reset moves a processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResetTo {
    /// The first event of the log.
    Beginning,
    /// The next event: everything that is not handled yet is skipped.
    Head,
    /// This position.
    At(Position),
    /// The end of the running replay: every segment continues where it was before the reset.
    ReplayEnd,
    /// Nothing moves, except tokens in users' databases that are beyond the head since a backup was restored: they
    /// continue where the restored log ended.
    TokensBeyondHead,
}

/// An operator's reset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reset {
    /// Where it moves the processor.
    pub to: ResetTo,
    /// The context that the operator gave, as JSON.
    pub context: Option<String>,
    /// Whether the events are delivered as new instead of as replays.
    pub as_new: bool,
    /// The head when it was recorded.
    pub head: Position,
    /// When it was recorded.
    pub recorded: Timestamp,
}

/// The resets of a processor that wait until its real progress is known. No handler is called meanwhile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingResets {
    /// The resets, in order.
    pub resets: Vec<Reset>,
    /// The last epoch before the first of them. No handler has run under a later one.
    pub epoch: Epoch,
    /// What the survey has reported so far.
    pub committed: Committed,
}

/// Events whose effects a user's database has committed, although the log does not record them as handled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed(pub BTreeSet<Span>);

/// The events of a part of a processor in a range of the log. Spans are ordered by their start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Span {
    /// The first position.
    pub from: Position,
    /// The position after the last one.
    pub until: Position,
    /// The hashes of their sequences.
    pub part: Segment,
}

/// The result of a survey, or a part of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Surveyed {
    /// The processor.
    pub processor: ProcessorId,
    /// The epoch with which the database was fenced.
    pub epoch: Epoch,
    /// What the database has committed beyond the log.
    pub spans: Vec<Span>,
    /// Whether the result is complete with this part.
    pub is_last: bool,
}

/// The latest replay of a processor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replay {
    /// The context that the operator gave, as JSON.
    pub context: Option<String>,
    /// When the reset was recorded.
    pub started: Timestamp,
    /// The position to which the reset moved the processor.
    pub from: Position,
    /// The position before which its events are replays, as far as the segment had passed them.
    pub until: Position,
    /// What is being done.
    pub phase: ReplayPhase,
    /// Dead letters that the reset dropped, because their events are handled again. If an operator ends the replay
    /// before that, they are set aside again: their events were never handled.
    pub dropped: BTreeMap<SequenceKey, DeadLetterQueue>,
    /// Events that are replays whatever the tokens and dead letters say.
    pub committed: Committed,
    /// Whether its events are delivered as new. It is cleared once all of them are passed.
    pub as_new: bool,
}

/// What is being done for a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplayPhase {
    /// The hook that prepares the replay runs; nothing is handled.
    Preparing,
    /// Events are handled again.
    Running,
    /// The hook that follows the replay runs; new events are handled.
    Ending,
    /// It is over.
    Ended,
    /// The user's database is surveyed. Only a hook has this phase, because the replay has not begun yet.
    Surveying,
}

/// The report that a hook of a replay has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HookDone {
    /// The node that ran it.
    pub node: NodeId,
    /// Its session.
    pub session: SessionId,
    /// The processor.
    pub processor: ProcessorId,
    /// The processor's generation: a later reset has hooks of its own.
    pub generation: Generation,
    /// The phase that ends: `Preparing` or `Ending`.
    pub phase: ReplayPhase,
}

impl Replay {
    /// Returns whether the event was never handled, because it was set aside until the reset dropped its dead letter.
    /// Handling it now is no replay, although its segment had passed it.
    #[must_use]
    pub fn is_unhandled(&self, sequence: &SequenceKey, position: Position) -> bool {
        self.dropped.get(sequence).is_some_and(|dead_letters| dead_letters.is_unhandled(position))
    }

    /// Returns whether a hook has to be run.
    #[must_use]
    pub const fn awaits_hook(&self) -> bool {
        matches!(self.phase, ReplayPhase::Preparing | ReplayPhase::Ending)
    }
}

impl Committed {
    /// Returns whether it has the event at `position`, whose sequence has this hash.
    #[must_use]
    pub fn contains(&self, hash: u64, position: Position) -> bool {
        let mut begun = self.0.iter().take_while(|span| span.from <= position);
        begun.any(|span| position < span.until && span.part.holds(hash))
    }

    /// Returns the position after its last event, unless it is empty.
    #[must_use]
    pub fn end(&self) -> Option<Position> {
        self.0.iter().map(|span| span.until).max()
    }

    /// Returns the reports of a survey with this result, which must be applied in order. There is at least one.
    #[must_use]
    pub fn reports(&self, processor: ProcessorId, epoch: Epoch) -> Vec<Surveyed> {
        let (mut spans, count) = (self.0.iter().copied(), self.0.len().div_ceil(SURVEY_SPANS_MAX).max(1));
        let report = |nth| {
            let spans = spans.by_ref().take(SURVEY_SPANS_MAX).collect();
            Surveyed { processor, epoch, spans, is_last: nth == count }
        };
        (1..=count).map(report).collect()
    }
}
