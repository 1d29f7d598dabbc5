//! The delivery of one event to a handler, and the handler's verdict.

use std::{sync::Arc, time::Duration};

use evener_core::{
    common::{Epoch, Generation, SegmentId},
    delivery::{grouping::Grouping, slots::Rank},
    events::Event as RawEvent,
    processor::{capacity::Capacity, replay::ReplayPhase},
};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::{
    EmittedEvents, OpenTransaction, Reset, Result, SegmentCheckpoint, SequenceGuard, Slot, Store, Tables, Timing,
};
use crate::event::LogEvent;

/// The maximum bytes of a stored cause; longer ones are truncated. The replicated state may hold thousands of causes.
pub const CAUSE_BYTES_MAX: usize = 1_024;

/// The delivery of one event to a handler.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The processor that handles the event.
    pub processor: Arc<str>,
    /// The segment that the event belongs to.
    pub segment: SegmentId,
    /// The hash bits that select the segment.
    pub mask: u32,
    /// The epoch of the claim on the segment: the fencing token.
    pub epoch: Epoch,
    /// Whether another node owns the segment and has lent the sequence to this node for one attempt.
    pub lent: bool,
    /// The number of the attempt at this event, from 1.
    pub attempt: u32,
    /// Whether the event's sequence is set aside: it is retried independently of its segment.
    pub is_set_aside: bool,
    /// Whether it is set aside without having failed. Only the node knows that.
    pub is_parked: bool,
    /// Whether the processor had passed the event before a reset.
    pub replaying: bool,
    /// The generation of the processor, raised by each reset.
    pub generation: Generation,
    /// The context that was given with the reset, as JSON, if the event is a replay and one was given.
    pub replay_context: Option<Arc<str>>,
    /// The event with its position in the log.
    pub stored: Arc<LogEvent>,
    /// The events that handlers have emitted.
    #[doc(hidden)]
    pub emitted: EmittedEvents,
    /// The progress of the segment in the program's database.
    #[doc(hidden)]
    pub checkpoint: Arc<SegmentCheckpoint>,
    /// The transaction in that database.
    #[doc(hidden)]
    pub transaction: OpenTransaction,
    /// The sequence's lock, held while the event is handled.
    #[doc(hidden)]
    pub guard: SequenceGuard,
    /// The time that the handler has.
    #[doc(hidden)]
    pub timing: Timing,
}

#[cfg(feature = "testing")]
impl Delivery {
    /// Returns a clone of the open transaction, for a model of a database whose transactions are shared handles.
    #[doc(hidden)]
    #[must_use]
    pub fn shared_transaction<T: std::any::Any + Clone>(&self) -> Option<T> {
        self.transaction.shared()
    }
}

/// The outcome of a delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The event was handled.
    Handled,
    /// The event was handled, and these events are to be appended in the entry that marks it as done. Their ids are
    /// replaced, and an empty source becomes that of the processor.
    Emitted {
        /// The events.
        events: Vec<RawEvent>,
    },
    /// The handler failed; the event is retried.
    Retry {
        /// Why it failed.
        cause: String,
        /// The delay before the next attempt, if it differs from the processor's schedule.
        after: Option<Duration>,
    },
    /// The handler failed and a retry will not help: the sequence waits for an operator.
    SetAside {
        /// Why it failed.
        cause: String,
    },
    /// The handler failed; the event is skipped.
    Skip {
        /// Why it failed.
        cause: String,
    },
    /// The handler could not be run. The event is not at fault; its segment waits at the event.
    Unable {
        /// Why the handler could not be run.
        cause: String,
        /// The delay before the next attempt, if it differs from the processor's schedule.
        after: Option<Duration>,
    },
    /// This program has no handler for the event, but another node's program does.
    NoHandler {
        /// What it has no handler for.
        cause: String,
    },
    /// The event was not handled, because an earlier one of its segment was not.
    Left {
        /// That this is so.
        cause: String,
    },
}

impl Verdict {
    #[doc(hidden)]
    pub fn retry(because: impl Into<String>) -> Self {
        Self::Retry { cause: cause(because.into()), after: None }
    }

    #[doc(hidden)]
    pub fn unable(because: impl Into<String>) -> Self {
        Self::Unable { cause: cause(because.into()), after: None }
    }
}

/// The names of the sequences of events, or why there are none.
pub type SequenceNames = BoxFuture<'static, std::result::Result<Vec<String>, String>>;

/// The results of deliveries that were sent ahead.
#[derive(Default)]
pub struct Ahead {
    /// The verdicts on the leading events. The others are handled later: only the first can be blamed for a program's
    /// exit.
    pub verdicts: Vec<Verdict>,
    /// The time spent handling the events. Time in transit may be excluded.
    pub took: Duration,
    /// The verdict on the next event, if its call is slow and still runs.
    pub running: Option<BoxFuture<'static, Verdict>>,
}

/// Handles the events of one processor on this node: functions, or programs.
#[doc(hidden)]
pub trait Runner: Send + Sync + 'static {
    /// Handles one event. Dropping the future cancels it; a cancelled handler must not leave partial work that breaks a
    /// later delivery.
    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict>;

    /// Returns how many calls it takes at the same time.
    fn capacity(&self) -> Capacity {
        Capacity::SERIAL
    }

    /// Waits for a slot of the worker that has a segment. `None` if the calls run in the slots of this node.
    fn slot(&self, _segment: SegmentId, _rank: Rank) -> Option<BoxFuture<'static, Slot>> {
        None
    }

    /// Returns how many events it takes together, and how.
    fn grouping(&self) -> Grouping {
        Grouping::Single
    }

    /// Returns the time for one attempt, if the program limits it.
    fn deadline(&self) -> Option<Duration> {
        None
    }

    /// Returns whether it has a handler for just this type, even if its processor selects every type.
    fn names_type(&self, _kind: &str) -> bool {
        false
    }

    /// Returns whether its program has left the time for one attempt to the default.
    fn takes_default_deadline(&self) -> bool {
        false
    }

    /// Returns the context to which its program wants to emit.
    fn emit_to(&self) -> Option<String> {
        None
    }

    /// Handles consecutive events together, as a batch or in one transaction: all of them, or none.
    fn run_batch(&self, mut deliveries: Vec<Delivery>) -> BoxFuture<'static, Verdict> {
        debug_assert_eq!(deliveries.len(), 1, "it takes one event at a time");
        self.run(deliveries.swap_remove(0))
    }

    /// Handles events of a segment one after the other, which it gets together. There is at least one.
    fn run_ahead(&self, mut deliveries: Vec<Delivery>) -> BoxFuture<'static, Ahead> {
        let (begun, first) = (Instant::now(), self.run(deliveries.swap_remove(0)));
        Box::pin(async move { Ahead { verdicts: vec![first.await], took: begun.elapsed(), running: None } })
    }

    /// Returns the runner of the component with this name, if it has one.
    fn component(&self, _name: &str) -> Option<Arc<dyn Runner>> {
        None
    }

    /// Returns whether its program handles events like this one. The log may have others for the processor while nodes
    /// run different programs.
    fn knows(&self, _event: &LogEvent) -> bool {
        true
    }

    /// Returns whether a component receives events of this type: it has a handler for them, or its program does not
    /// know them, so that a node with another program must decide.
    fn handles(&self, _kind: &str) -> bool {
        true
    }

    /// Returns the name of the sequence of an event, if the processor's policy is a function of this program
    /// ([`Sequencing::Function`](evener_core::processor::Sequencing::Function)). `None` is the empty name.
    fn sequence(&self, _event: &LogEvent) -> Option<String> {
        None
    }

    /// Asks for the names of the sequences of events, if only a worker has the function of this name. The
    /// error says why it cannot be asked now. `None` if [`sequence`](Self::sequence) returns the names.
    fn ask_sequences(&self, _function: &str, _events: &[Arc<LogEvent>]) -> Option<SequenceNames> {
        None
    }

    /// Returns whether it has a process manager; `None` while no worker is connected.
    fn has_manager(&self) -> Option<bool> {
        Some(self.has_own_streams())
    }

    /// Returns whether it may have a process manager, whose deliveries need their [own streams](super::OwnStream).
    fn has_own_streams(&self) -> bool {
        false
    }

    /// Sets where its process managers read their state.
    fn read_from(&self, _service: &Arc<dyn crate::api::Service>) {}

    /// Returns whether events that are emitted in a replay are appended.
    fn emits_in_replay(&self) -> bool {
        false
    }

    /// Runs the hook that ends this phase of a replay, if the processor has one. Dropping the future cancels it.
    fn run_hook(&self, _phase: ReplayPhase, _reset: Reset) -> BoxFuture<'static, Result> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns whether this node can run hooks at all. Otherwise another node is asked to.
    fn is_reachable(&self) -> bool {
        true
    }

    /// Returns whether a hook has to run before or after a replay.
    fn has_hooks(&self) -> bool {
        false
    }

    /// Returns whether a hook runs before a replay, or no handler gets it; `None` if the handlers have no database.
    fn clears_tables(&self) -> Option<bool> {
        None
    }

    /// Returns the database in which the handlers' program stores its progress, if there is one.
    fn store(&self) -> Option<Arc<dyn Store>> {
        None
    }

    /// Returns the tables of checkpoints as each worker has them, beginning with the worker of a segment.
    fn tables(&self, _segment: SegmentId) -> Vec<Arc<dyn Tables>> {
        self.store().map(|store| store as Arc<dyn Tables>).into_iter().collect()
    }

    /// Returns these tables after a short wait for a worker; an error if it is not known now whether there are any.
    fn present_tables(&self) -> BoxFuture<'static, Result<Option<Arc<dyn Tables>>>> {
        Box::pin(std::future::ready(Ok(self.tables(SegmentId(0)).pop())))
    }

    /// Returns a future that completes whenever the runner becomes able to handle events again, or `None` if the runner
    /// cannot tell.
    fn available(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Releases the resources of a segment that is no longer handled on this node.
    fn close(&self, _segment: SegmentId) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}

/// Stands for a component that the program of this node does not have: since it started, its processor was deleted and
/// created with other components. Nothing is handled here until the program is restarted.
pub struct MissingComponent;

impl MissingComponent {
    /// The cause that its deliveries report.
    pub const CAUSE: &str =
        "the processor has other components than the program of this node: restart the node with the present program";
}

impl Runner for MissingComponent {
    fn run(&self, _: Delivery) -> BoxFuture<'static, Verdict> {
        Box::pin(std::future::ready(Verdict::unable(Self::CAUSE)))
    }
}

/// Returns the cause to store: truncated, and with a placeholder if it is blank.
pub fn cause(mut text: String) -> String {
    if text.trim().is_empty() {
        return "the handler gave no reason".to_owned();
    }
    if text.len() > CAUSE_BYTES_MAX {
        text.truncate(text.floor_char_boundary(CAUSE_BYTES_MAX - '…'.len_utf8()));
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blank_cause_says_that_no_reason_was_given() {
        for blank in ["", " ", "\n", "\t \r\n"] {
            assert_eq!(cause(blank.into()), "the handler gave no reason", "{blank:?}");
            assert_eq!(Verdict::retry(blank), Verdict::retry("the handler gave no reason"));
        }
        assert_eq!(cause(" x\n".into()), " x\n");
    }

    #[test]
    fn a_long_cause_is_cut_between_letters() {
        assert_eq!(cause("short".into()), "short");
        let cut = cause("ü".repeat(CAUSE_BYTES_MAX));
        assert!(cut.len() <= CAUSE_BYTES_MAX && cut.len() > CAUSE_BYTES_MAX - 4 && cut.ends_with("ü…"));
    }
}
