//! The bounds, inputs and effects of a coordinator.

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use super::{hook::Hook, processor_view::ProcessorView};
use crate::{
    command::{Emission, Progress, Stale},
    common::{Epoch, LogIndex, Moment, NodeId, Position, SegmentId},
    segment::SegmentSet,
    segment_worker::{Report, SetAsideSequences, Settings, Work},
};

/// The bounds of one coordinator, each with its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Events that a segment may be ahead of what the log has acknowledged. If the node is killed, those of them that
    /// were handled are handled again: what its handlers finish within the tens of milliseconds that an
    /// acknowledgement takes.
    pub batch_events_max: usize,
    /// Bytes of the events that a segment may be ahead: a segment holds no more in memory, except for a single event.
    pub batch_bytes_max: usize,
    /// Events covered by one read, unless the processor has very many segments.
    pub block_events_max: usize,
    /// How long progress may wait if it passes only events that the processor does not handle.
    pub foreign_wait: Duration,
    /// How many positions such progress may wait for.
    pub foreign_events_max: u64,
    /// How long a running handler is waited for before a move is postponed.
    pub hand_over_wait: Duration,
    /// How long a segment worker without work is kept.
    pub idle_timeout: Duration,
    /// The wait before a segment continues after its segment worker failed, or after it reached a limit for the first
    /// time.
    pub restart_delay: Duration,
    /// Bytes of the dead letters of one progress: the remainder is sent with the next one. A command has at most 1 MiB.
    pub progress_bytes_max: usize,
    /// Dead letters of one progress: every node processes each of them.
    pub progress_dead_letters_max: usize,
    /// Tokens of one progress.
    pub progress_tokens_max: usize,
    /// Bytes of the events that handlers emitted and that are sent at once: as many as the proposer batches into an
    /// entry, twice.
    pub emitted_bytes_max: usize,
    /// Events of the log for which emitted events are sent at once: each is a command.
    pub emissions_max: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            batch_events_max: 1_024,
            batch_bytes_max: 1 << 20,
            block_events_max: 1_024,
            foreign_wait: Duration::from_secs(1),
            foreign_events_max: 65_536,
            hand_over_wait: Duration::from_secs(5),
            idle_timeout: Duration::from_secs(10),
            restart_delay: Duration::from_secs(2),
            progress_bytes_max: 192 << 10,
            progress_dead_letters_max: 4_096,
            progress_tokens_max: 4_096,
            emitted_bytes_max: 512 << 10,
            emissions_max: 4_096,
        }
    }
}

/// Identifies a worker: reports of an earlier one of the same segment are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WorkerId {
    /// Its segment; `None` for the segment worker that tries dead letters lent to this node.
    pub segment: Option<SegmentId>,
    /// The number of the segment worker within its coordinator.
    pub number: u64,
}

/// An input of a coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input<T> {
    /// The state of the processor as seen from this node. Sent whenever it changed.
    ProcessorView(ProcessorView),
    /// The session is lost: nothing may be handled until a later view.
    SessionLost,
    /// There are events before this position, and the processor may have them.
    Head(Position),
    /// The answer to [`Effect::Read`]: the events in `[from, to)` that the processor wants and the segments of the read
    /// hold, in order.
    Block {
        /// The first position of the block.
        from: Position,
        /// The end of the block; `from` if nothing could be read.
        to: Position,
        /// The events that match the criteria.
        works: Vec<Work<T>>,
    },
    /// The answer to [`Effect::Read`] if no worker that is connected to this node can name the sequences of the
    /// events, so that it is not known which segments hold them.
    Unnamed {
        /// The first of these events.
        position: Position,
        /// Why they have no names.
        cause: String,
    },
    /// The answer to [`Effect::Read`] if the event at this position has to be downloaded. Segments that are there wait
    /// for [`Input::Fetched`], and the others are read meanwhile.
    Fetching(Position),
    /// The download has ended, successfully or not.
    Fetched(Position),
    /// A segment worker reports.
    Report(WorkerId, Report),
    /// A segment worker is paused, and none of its handlers runs.
    WorkerPaused(WorkerId),
    /// A segment worker failed; a new one is started after [`Bounds::restart_delay`].
    WorkerFailed(WorkerId, String),
    /// The progress in flight was processed; a view that includes it was sent just before. `Err` means that it may or
    /// may not have been processed: it is sent again.
    ProgressAnswered(Result<Vec<Stale>, ()>),
    /// A hand-over was processed, or may have been.
    HandOverAnswered(SegmentId, Result<(), ()>),
    /// The hook of a replay was run. If it succeeded, that was reported to the log.
    HookRan(Hook, Result<(), String>),
    /// The tick: new progress may be sent now.
    Tick,
    /// A requested time is reached.
    Woken,
}

/// What a coordinator requests, in order, before the next input.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "effects must be performed, in order"]
pub enum Effect<T> {
    /// Read this many events from a position. Answered by [`Input::Block`]; one read at a time.
    Read {
        /// The first position.
        from: Position,
        /// The maximum number of events.
        events_max: usize,
        /// The segments whose events are wanted.
        segments: SegmentSet,
    },
    /// Start a segment worker.
    Start(WorkerId, Settings),
    /// Feed events to a segment worker.
    Feed(WorkerId, Vec<Work<T>>),
    /// Inform a segment worker of what is set aside.
    UpdateSetAside(WorkerId, u64, SetAsideSequences),
    /// Inform a segment worker that the processor is paused, or resumed.
    SetPaused(WorkerId, bool),
    /// Ask a segment worker to end.
    Drain(WorkerId),
    /// Stop a segment worker at once: its later reports are ignored.
    Stop(WorkerId),
    /// There is something to send at the next tick.
    RequestTick,
    /// Send progress to the log. Answered by [`Input::ProgressAnswered`].
    SendProgress {
        /// Claims that were given later are not affected.
        as_of: LogIndex,
        /// The progress.
        progress: Progress,
        /// Events that handlers emitted. They are stored in this order, and independently of the progress.
        emissions: Vec<Emission>,
    },
    /// Hand a claim over. Answered by [`Input::HandOverAnswered`].
    HandOver {
        /// The segment.
        segment: SegmentId,
        /// The epoch of its claim.
        epoch: Epoch,
        /// The final token.
        next: Position,
        /// The next owner; `None` releases the claim.
        to: Option<NodeId>,
    },
    /// Run the hook of a replay, and report to the log that it has run. Answered by [`Input::HookRan`].
    RunHook(Hook),
    /// Stop the hook that runs: its result does not count.
    StopHook,
    /// Send [`Input::Woken`] at that moment.
    WakeAt(Moment),
}
