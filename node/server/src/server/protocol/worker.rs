//! A client of another protocol as a worker of a remote processor.

use evener_api::internal::CREDITS_MAX;
use evener_cluster::tenant::PoolPermit;
use evener_core::{common::SegmentId, processor::capacity::Capacity};
use tokio::sync::watch;

use crate::{
    error::ApiError,
    event::Stored,
    handler::Verdict,
    runners::remote::{self, Abilities, Connection, Reply},
    server::{body::StreamKind, gate},
};

/// A connected worker. It must handle the events of each segment in the order in which it gets them, and none after one
/// that has failed. Dropping it fails its unanswered events.
pub struct Worker {
    caller: gate::Caller,
    processor: String,
    connection: Connection,
    changes: watch::Receiver<()>,
    segments: Vec<SegmentId>,
    _permit: PoolPermit,
}

/// A message to a [`Worker`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Task {
    /// Its segments are these now. It still answers the events of others, and may get more of them.
    Assigned(Vec<SegmentId>),
    /// Handle an event, and [`answer`](Worker::answer).
    #[non_exhaustive]
    Handle {
        /// The number of the task.
        number: u64,
        /// The segment of the event.
        segment: SegmentId,
        /// The event.
        event: Box<Stored>,
        /// Whether the event was handled before the latest reset.
        is_replay: bool,
    },
    /// [`name`](Worker::name) the sequences of these events.
    Name(u64, Vec<Stored>),
    /// End the task of this number early. It needs its answer nevertheless, once its handler no longer runs.
    Cancel(u64),
}

impl Worker {
    pub(super) fn connect(
        caller: gate::Caller,
        processor: String,
        name: &str,
        function: Option<&str>,
    ) -> Result<Self, ApiError> {
        let abilities = Abilities {
            in_order: true,
            capacity: Capacity::SERIAL,
            cancels: true,
            hides_failures: true,
            functions: function.map(|function| (String::new(), function.into())).into_iter().collect(),
            name: remote::worker_name(name),
            ..Abilities::default()
        };
        let (_permit, connection) =
            (caller.stream(StreamKind::ProtocolTail)?, caller.work(&processor, CREDITS_MAX, abilities)?);
        let mut changes = connection.reassignments();
        changes.mark_changed();
        Ok(Self { caller, processor, connection, changes, segments: Vec::new(), _permit })
    }

    /// Waits for the next task. Cancelling this loses nothing.
    ///
    /// # Errors
    /// If its token may no longer handle the processor's events.
    pub async fn next(&mut self) -> Result<Task, ApiError> {
        loop {
            let (number, task) = tokio::select! {
                biased;
                Ok(()) = self.changes.changed() => match self.connection.segments() {
                    segments if segments == self.segments => continue,
                    segments => {
                        self.segments.clone_from(&segments);
                        return Ok(Task::Assigned(segments));
                    }
                },
                Some(task) = self.connection.next() => task,
            };
            self.caller.may_work(&self.processor)?;
            return Ok(match task {
                remote::Task::Handle(it, ..) => {
                    let event = Box::new(Stored::clone(&it.stored));
                    Task::Handle { number, segment: it.segment, event, is_replay: it.replaying }
                }
                remote::Task::Name { events, .. } => {
                    Task::Name(number, events.iter().map(|event| Stored::clone(event)).collect())
                }
                remote::Task::Cancel(_) => Task::Cancel(number),
                remote::Task::Run(..) => unreachable!("it has not offered to take runs"),
                remote::Task::Batch { .. } | remote::Task::Hook(..) | remote::Task::Claim(..) => {
                    self.connection.answer(number, Reply::Unusable("this worker handles only single events".into()));
                    continue;
                }
            });
        }
    }

    /// Reports that an event was handled, or why it was not.
    pub fn answer(&self, number: u64, outcome: Result<(), String>) {
        self.connection.answer(number, Reply::Verdict(outcome.map_or_else(Verdict::retry, |()| Verdict::Handled)));
    }

    /// Reports that an event was left, because one before it was not handled.
    pub fn leave(&self, number: u64) {
        let cause = "an earlier event of its segment was not handled".into();
        self.connection.answer(number, Reply::Verdict(Verdict::Left { cause }));
    }

    /// Answers [`Task::Name`] with a name for each event.
    pub fn name(&self, number: u64, names: Vec<String>) {
        self.connection.answer(number, Reply::Names(names));
    }

    /// Gives its segments to other workers.
    pub fn stop(&self) {
        self.connection.stop();
    }
}
