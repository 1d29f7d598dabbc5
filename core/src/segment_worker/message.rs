//! The settings, inputs, effects, reports and status of a segment worker.

use alloc::{boxed::Box, string::String, sync::Arc, vec::Vec};
use core::time::Duration;

use super::sequences::SetAsideSequences;
use crate::{
    backoff::Backoff,
    command::{DeadLetterMove, Output, SequenceLease},
    common::{Epoch, Moment, Position, SegmentId},
    processor::{
        OnError, Sequencing,
        dead_letter::{Excuse, Found, SequenceKey},
    },
    segment::Segment,
};

/// An event on its way to a handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Work<T> {
    /// The position of the event.
    pub position: Position,
    /// The hash of the sequence within which it must be handled in order.
    pub hash: u64,
    /// Whether the event was passed before a reset.
    pub replaying: bool,
    /// The event itself, in the form that the handler takes.
    pub event: T,
}

/// An event in the form that a handler takes. Its names are needed only if its sequence is set aside, so most events
/// never make them.
pub trait EventNames {
    /// Returns the name of its sequence under `policy`.
    fn sequence(&self, policy: &Sequencing) -> String;

    /// Returns its type.
    fn kind(&self) -> String;

    /// Returns the bytes that it occupies while it waits for its handler.
    fn bytes(&self) -> usize;
}

impl<T: EventNames> EventNames for Arc<T> {
    fn sequence(&self, policy: &Sequencing) -> String {
        (**self).sequence(policy)
    }

    fn kind(&self) -> String {
        (**self).kind()
    }

    fn bytes(&self) -> usize {
        (**self).bytes()
    }
}

/// The settings of a new segment worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The claim it works under; `None` if it only tries dead letters that are lent to its node.
    pub claim: Option<(SegmentId, Epoch)>,
    /// The mask of its segment, which handlers receive with the claim.
    pub mask: u32,
    /// What happens when an event fails.
    pub on_error: OnError,
    /// The retry policy.
    pub backoff: Backoff,
    /// The maximum number of events passed to the handler at once.
    pub batch_events_max: usize,
    /// The most bytes of events that it is fed ahead.
    pub batch_bytes_max: usize,
    /// The maximum size of a reported cause: the log keeps no more.
    pub cause_bytes_max: u32,
    /// The event with which it waits since an earlier owner's failure (`on_error: stop`).
    pub stalled: Option<Stalled>,
    /// Whether its processor is [automatic](crate::processor::Processor::is_automatic).
    pub is_automatic: bool,
    /// The number of sequences set aside from which on it parks no slow one.
    pub parked_max: usize,
}

impl Settings {
    /// Returns the segment of the claim. A segment worker without a claim names no sequences.
    #[must_use]
    pub fn segment(&self) -> Segment {
        Segment { id: self.claim.unwrap_or_default().0.0, mask: self.mask }
    }
}

/// An event that blocks a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stalled {
    /// The position of the event.
    pub position: Position,
    /// How often the event was tried.
    pub attempts: u32,
    /// When the event is retried.
    pub due: Moment,
}

/// A failure, as the handler describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The cause, as the handler describes it.
    pub cause: String,
    /// What it means for the event.
    pub kind: FaultKind,
    /// The handler's own wait before the next attempt.
    pub after: Option<Duration>,
    /// A random number for the jitter, from the caller.
    pub random: u16,
}

/// What a failure means for the event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// Another attempt may help.
    Retry,
    /// Like `Retry`, but the [evidence](crate::processor::blame) does not point at the event, so the attempt does not
    /// count.
    Excused(Excuse),
    /// No further attempt is made automatically.
    SetAside,
    /// The event is skipped.
    Skip,
    /// Nothing: the handler was not called. Whatever `on_error` is, the segment waits with the event until some node
    /// can call the handler, so that a missing handler makes no dead letter of a healthy event; and a dead letter does
    /// not come closer to its last attempt. If a later event is handled already, this one is parked instead.
    Unable,
    /// Like `Unable`, but no other node could do better, so the segment stays.
    Outage,
    /// Like `Outage`, but the service handles other events, so the wait is no incident.
    Overloaded,
    /// The program of this node has no handler for the event, and that of another node has: the segment moves there.
    NoHandler,
    /// The event was not handled, because an earlier one of its run was not.
    Left,
}

impl FaultKind {
    /// Returns whether the handler could not be called, so that the event is not at fault.
    #[must_use]
    pub const fn is_unable(self) -> bool {
        matches!(self, Self::Unable | Self::Outage | Self::Overloaded | Self::NoHandler)
    }
}

/// Events that a handler emitted, each with the position of the event that it handled. They travel with the result of
/// their run or try: dead letters of two components may have the same position.
pub type EmittedFor = Vec<(Position, Output)>;

/// Identifies a run among those that have not ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunId(pub usize);

/// Whether other runs of the segment begin beside a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overlap {
    /// They do not.
    Never,
    /// Only once it [continues](Ran::continues) with a slow call.
    IfSlow,
    /// Once it has [begun](Input::Began).
    Always,
}

/// The results of a run: this many events were handled, then one failed, or the run was stopped, or none was left. The
/// other events wait again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ran {
    /// The run.
    pub run: RunId,
    /// The number of handled events.
    pub handled: usize,
    /// The failure of the next one, if it failed.
    pub fault: Option<Fault>,
    /// The results of the events after that one which the handler had already: those that failed have a fault.
    pub later: Vec<Option<Fault>>,
    /// What the handler emitted for events that it handled, in order.
    pub emitted: EmittedFor,
    /// How long the handler has taken for them.
    pub took: Duration,
    /// Whether the call with the next event is slow, and still runs. It is the only event of the run from now on.
    pub continues: bool,
}

/// An input of a segment worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input<T> {
    /// Events of its segment, in log order, after all those it was fed before.
    Feed(Vec<Work<T>>),
    /// A run beside which others [may begin](Overlap::Always) has got its slot.
    Began(RunId),
    /// A run has results.
    Ran(Ran),
    /// A try of a sequence is over.
    Tried {
        /// The sequence.
        sequence: SequenceKey,
        /// The dead letters that were tried, from the first one on: all but the last were handled. There are none
        /// if the try was called off.
        positions: Vec<Position>,
        /// The failure of the last one, if it failed.
        fault: Option<Fault>,
        /// What the handler emitted for the last one, if it handled that.
        emitted: EmittedFor,
    },
    /// This [`Ran`](Self::Ran) or [`Tried`](Self::Tried), after which a handler may still run: it has missed its
    /// deadline, or its connection has broken.
    Abandoned(Box<Self>),
    /// The log was read for dead letters of a sequence.
    Listed {
        /// The sequence.
        sequence: SequenceKey,
        /// The position before which it was read; where it was to begin if that failed.
        to: Position,
        /// What was found.
        found: Found,
    },
    /// The sequences of its segment that are set aside, in a state of the log that includes its reports up to
    /// `settled`.
    SetAside {
        /// The last of its reports that the log has processed.
        settled: u64,
        /// All sequences that are set aside.
        sequences: SetAsideSequences,
    },
    /// The handler can be called again: an event that has waited for that is tried now.
    Available,
    /// Events were erased, which the results that are held may quote: failures, and what is emitted if the processor
    /// has process managers. Their calls are repeated.
    Erased {
        /// Whether it has process managers.
        has_processes: bool,
    },
    /// An operator paused or resumed the processor.
    SetPaused(bool),
    /// The claim is to be handed over: running handlers end, all other events are dropped.
    Drain,
    /// A requested time is reached.
    Woken,
}

impl<T> Input<T> {
    /// Returns the result in an [`Abandoned`](Self::Abandoned); any other input as it is.
    #[must_use]
    pub fn result(&self) -> &Self {
        if let Self::Abandoned(result) = self { result } else { self }
    }
}

/// The most dead letters that are tried one after the other before the log learns of them.
pub const TRY_DEAD_LETTERS_MAX: usize = 256;

/// What a segment worker requests, in order, before the next input.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "effects must be performed, in order"]
pub enum Effect<T> {
    /// Wait for a slot, and call the handler with these, in order, until one fails. Answered by [`Input::Ran`].
    Run {
        /// The run.
        run: RunId,
        /// In order; never empty.
        works: Vec<Work<T>>,
        /// The attempt of the first event; the others are at their first attempt.
        attempt: u32,
        /// Whether other runs begin beside it.
        overlap: Overlap,
    },
    /// End all runs after the events that the handler has.
    StopRun,
    /// Call the handler with the first dead letter of a sequence, and then with the following ones, as long as they are
    /// handled: up to [`TRY_DEAD_LETTERS_MAX`], and until one emits events. Answered by [`Input::Tried`].
    Try {
        /// The sequence.
        sequence: SequenceKey,
        /// The position of its first dead letter.
        position: Position,
        /// The attempt.
        attempt: u32,
        /// The lease under which it is tried.
        lease: SequenceLease,
        /// The mask of the segment, from the same state as the lease.
        mask: u32,
        /// Whether the dead letter is a replay.
        replaying: bool,
    },
    /// Read the log for dead letters of a sequence, for a short time or until there are enough of them. Answered by
    /// [`Input::Listed`].
    List {
        /// The sequence.
        sequence: SequenceKey,
        /// The position from which to read.
        from: Position,
        /// The last position to read.
        last: Position,
    },
    /// Send a report to the coordinator.
    Report(Report),
    /// Inform the coordinator that the segment worker is paused and no handler runs any more. After the last report of
    /// the run.
    ReportPaused,
    /// Send [`Input::Woken`] at that moment.
    WakeAt(Moment),
}

/// The results of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The number of the report, counted per segment worker from 1.
    pub number: u64,
    /// Events done since the last report: handled, or dead letters by now. Always the first ones of those that it was
    /// fed and had not reported before.
    pub done: usize,
    /// Dead letters for the log, in order.
    pub dead_letters: Vec<DeadLetterMove>,
    /// Events that the handler emitted, in the order of the events that it handled.
    pub emitted: Vec<Emitted>,
    /// Whether no handler runs any more, and none will: the answer to [`Input::Drain`].
    pub drained: bool,
}

/// Events that the handler emitted for one event. They are stored when the event is marked as done, and only then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Emitted {
    /// The event that was handled.
    pub position: Position,
    /// If it was a dead letter, its sequence and the lease on that sequence.
    pub dead_letter: Option<(SequenceLease, SequenceKey)>,
    /// What the handler emitted.
    pub output: Output,
}

/// The phase of a segment worker that is paused because too many sequences fail.
pub const FLOODED: &str = "flooded";

/// The status of a segment worker, for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The phase in one word.
    pub phase: &'static str,
    /// Events fed and not passed to the handler yet.
    pub queue: usize,
    /// The attempt that runs or is waited for.
    pub attempt: u32,
    /// When the next attempt is made.
    pub retry_at: Option<Moment>,
    /// The reason why it does not proceed, if it does not.
    pub reason: Option<String>,
}
