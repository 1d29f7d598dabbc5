//! What a node asks of a connected worker, and the answers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener_core::{
    common::SegmentId,
    coordinator::Hook,
    delivery::grouping::Grouping,
    effects::checkpoint::{Changes, Record, Row, Save},
    processor::{
        blame::PlaceId,
        capacity::Capacity,
        declaration::{NamedBy, Types},
    },
    segment::Segment,
};

use crate::{
    event::LogEvent,
    handler::{BATCH_EVENTS_MAX, Delivery, Verdict},
};

/// Maximum number of rows that a node keeps of the incomplete answers of one worker: four times the events that may be
/// set aside of a processor by default.
pub(super) const TABLE_ROWS_MAX: usize = 4 << 20;

/// The most events that are sent ahead together.
pub(super) const ROW_MAX: usize = 64;

/// The bytes of a worker's name that are kept.
const NAME_BYTES_MAX: u32 = 128;

/// Returns the name that the status shows for a worker.
pub(crate) fn worker_name(given: &str) -> String {
    evener_core::processor::dead_letter::truncate(&given.replace(char::is_control, " "), NAME_BYTES_MAX)
}

/// Tells who has named a type, as the log says now.
pub(crate) type NeededTypes = dyn Fn(&str) -> Option<NamedBy> + Send + Sync;

/// What a worker does beside handling events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Abilities {
    /// It writes the progress to a database of its own.
    pub checkpoint: bool,
    /// It runs the hooks of replays.
    pub hooks: bool,
    /// One of them runs before a replay.
    pub before_replay: bool,
    /// What it has stated about its calls.
    pub capacity: Capacity,
    /// It takes [runs](Task::Run).
    pub takes_runs: bool,
    /// It handles the events of a segment one after the other, even behind a cancelled handler.
    pub in_order: bool,
    /// The functions with which it names sequences: see [`functions`](crate::model::sequencing::functions).
    pub functions: BTreeMap<String, String>,
    /// The most events of a batch, for each component that takes batches.
    pub batches: BTreeMap<String, u32>,
    /// Without batches, it handles several events in one transaction.
    pub shares_transactions: bool,
    /// It can be told that a task is cancelled.
    pub cancels: bool,
    /// It has a process manager.
    pub own_streams: bool,
    /// It takes events ahead, repeats a failing one itself, and reports only successes.
    pub hides_failures: bool,
    /// The types that it handles; none if it handles all.
    pub types: Types,
    /// Its handler takes other types too.
    pub takes_other_types: bool,
    /// Its own name, if it has one.
    pub name: String,
    /// The label of its release, if it has one.
    pub release: Option<String>,
    /// The number by which all nodes know it; 0 if it has none.
    pub instance: u32,
    /// The address that it connects from.
    pub address: Option<std::net::IpAddr>,
}

impl Abilities {
    /// Returns whether it may get an event of this type: it has a handler, or none is needed.
    pub(super) fn takes(&self, kind: &str, needed: &NeededTypes) -> bool {
        self.types.is_empty()
            || self.types.contains(kind)
            || needed(kind).is_none_or(|by| by.allows(self.takes_other_types))
    }

    /// Returns how many events a component of the worker takes together, and how.
    pub(super) fn grouping(&self, component: &str) -> Grouping {
        match self.batches.get(component) {
            Some(events @ 2..) => Grouping::Batch((*events as usize).min(BATCH_EVENTS_MAX)),
            None if self.shares_transactions => Grouping::Shared,
            None if self.hides_failures => Grouping::Acknowledged(ROW_MAX),
            None if self.takes_runs && !self.checkpoint => Grouping::Ahead(ROW_MAX),
            _ => Grouping::Single,
        }
    }

    /// Returns how many calls a component of the worker takes. A `Checkpoint` records them in order.
    pub(super) fn capacity(&self, component: &str) -> Capacity {
        let capacity = Capacity { is_exact: self.checkpoint, ..self.capacity };
        if self.checkpoint || self.batches.contains_key(component) { capacity.serial() } else { capacity }
    }

    /// Returns whether a component of the worker may have a process manager.
    pub(super) fn has_own_streams(&self, component: &str) -> bool {
        self.own_streams && !self.batches.contains_key(component)
    }

    /// Checks that the worker can do a task, which may have been made for one that was connected before.
    pub(super) fn check(&self, task: &Task) -> Result<(), &'static str> {
        match task {
            _ if task.checkpoint().is_some_and(|needed| needed != self.checkpoint) => {
                Err("connected workers differ in whether their handlers take a `Checkpoint`")
            }
            Task::Handle(delivery, component, ..)
                if self.has_own_streams(component) && delivery.emitted.own_stream.is_none() =>
            {
                Err("connected workers differ in whether they have a process manager")
            }
            Task::Batch { following, component, .. } => match self.grouping(component) {
                Grouping::Shared => Ok(()),
                Grouping::Batch(events) if following.len() < events => Ok(()),
                _ => Err("connected workers differ in the size of their batches"),
            },
            _ => Ok(()),
        }
    }
}

/// The worker that a task needs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Needed<'t> {
    /// The one for this segment.
    OfSegment(SegmentId),
    /// The same, or the next one that is none of these places, or else the earliest of them.
    OtherThan(SegmentId, &'t [PlaceId]),
    /// One with hooks, if any has them; else the one for this segment.
    WithHooks(SegmentId),
    /// One in which this component has this function.
    WithFunction(&'t str, &'t str),
}

/// A task of a worker. If it has a [`Save`], the worker writes that in the transaction of its functions.
#[derive(Clone, Debug)]
pub(crate) enum Task {
    /// Handle an event in the component of this name, if the processor has components.
    Handle(Delivery, Arc<str>, Option<Save>),
    /// Handle these events one after the other, and return those that have not begun within this time. They are
    /// numbered from the number of this task on.
    Run(Vec<Task>, Duration),
    /// Handle consecutive events of a segment together: all or none. Each that follows has the hash of its sequence.
    Batch { first: Delivery, following: Vec<(u64, Arc<LogEvent>)>, component: Arc<str>, save: Option<Save> },
    /// Run a hook of a replay.
    Hook(Hook, Option<Save>),
    /// Return the tables of checkpoints, as far as they concern a segment, or
    /// change them if they still have this digest.
    Claim(Segment, Option<(Changes, u64)>),
    /// End the task of the same number, for this reason. This has no answer of its own.
    Cancel(&'static str),
    /// Name the sequences of these events, by the function of this component.
    Name {
        /// Empty if the processor has no components.
        component: Arc<str>,
        /// The name of the function.
        function: Arc<str>,
        /// At most a block of the log.
        events: Arc<[Arc<LogEvent>]>,
    },
}

/// A worker's answer.
#[derive(Clone, Debug)]
pub(crate) enum Reply {
    /// It has not begun the event, and will not.
    Returned,
    /// The verdict on an event or a hook.
    Verdict(Verdict),
    /// It has handled the event and emitted this. The connection turns it into a verdict.
    Emitted(evener_core::command::Output),
    /// It has handled the event, and the commit has taken longer than the handler.
    CommitBound,
    /// It is not known whether the transaction was committed.
    Unknown(String),
    /// The transaction was rolled back because of another one.
    Conflict(String),
    /// What a claim has read.
    Tables(CheckpointTables),
    /// A claim has changed the tables.
    Changed,
    /// The names of sequences.
    Names(Vec<String>),
    /// The database cannot be used, or sequences cannot be named.
    Unusable(String),
}

/// Rows and records, and their digest.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckpointTables {
    pub rows: Vec<Row>,
    pub records: Vec<Record>,
    pub digest: u64,
    /// Whether a part was left out, because they would take too much memory.
    pub is_too_long: bool,
}

impl Task {
    /// Returns the task to handle these events together. There is at least one.
    pub(super) fn handle(mut deliveries: Vec<Delivery>, component: Arc<str>, save: Option<Save>) -> Self {
        let following: Vec<_> = deliveries.drain(1..).map(|it| (it.guard.sequence(), it.stored)).collect();
        let first = deliveries.swap_remove(0);
        if following.is_empty() {
            return Self::Handle(first, component, save);
        }
        Self::Batch { first, following, component, save }
    }

    /// Returns which worker can do it.
    pub(super) fn needed(&self) -> Needed<'_> {
        match self {
            Self::Handle(delivery, ..) | Self::Batch { first: delivery, .. } => Needed::OfSegment(delivery.segment),
            Self::Hook(hook, _) => Needed::WithHooks(hook.segment),
            Self::Claim(segment, _) => Needed::OfSegment(segment.name()),
            Self::Name { component, function, .. } => Needed::WithFunction(component, function),
            Self::Cancel(_) | Self::Run(..) => unreachable!("it is made for the worker that has its tasks"),
        }
    }

    /// Returns the hashes of the sequences of its events.
    pub(crate) fn sequences(&self) -> impl Iterator<Item = u64> {
        let following = if let Self::Batch { following, .. } = self { &following[..] } else { &[] };
        self.delivery().map(|first| first.guard.sequence()).into_iter().chain(following.iter().map(|(hash, _)| *hash))
    }

    /// Returns the types of its events.
    pub(super) fn types(&self) -> impl Iterator<Item = &str> {
        let following = if let Self::Batch { following, .. } = self { &following[..] } else { &[] };
        let named = if let Self::Name { events, .. } = self { &events[..] } else { &[] };
        let handled = self.delivery().map(|first| &first.stored).into_iter().chain(following.iter().map(|(_, it)| it));
        handled.chain(named).map(|event| event.kind())
    }

    /// Returns the segment that waits for it. None waits for an event that is set aside.
    pub(super) fn waiting_segment(&self) -> Option<SegmentId> {
        self.delivery().filter(|delivery| !delivery.is_set_aside).map(|delivery| delivery.segment)
    }

    /// Returns the event to handle, or the first one of a batch.
    pub(super) const fn delivery(&self) -> Option<&Delivery> {
        if let Self::Handle(delivery, ..) | Self::Batch { first: delivery, .. } = self { Some(delivery) } else { None }
    }

    /// Returns whether it is for workers with a database of their own; `None` if for all.
    const fn checkpoint(&self) -> Option<bool> {
        match self {
            Self::Handle(_, _, save) | Self::Batch { save, .. } => Some(save.is_some()),
            Self::Claim(..) => Some(true),
            Self::Hook(..) | Self::Name { .. } | Self::Cancel(_) | Self::Run(..) => None,
        }
    }
}

impl Reply {
    /// Returns the complete answer, of which these parts have arrived before.
    pub(super) fn after(self, mut parts: CheckpointTables) -> Self {
        match self {
            Self::Tables(last) => {
                parts.extend(last);
                if parts.is_too_long {
                    let why = format!("the tables of its checkpoints have more than {TABLE_ROWS_MAX} rows");
                    return Self::Unusable(why);
                }
                Self::Tables(parts)
            }
            reply => reply,
        }
    }
}

impl CheckpointTables {
    /// Returns the number of rows in both tables.
    pub(super) fn len(&self) -> usize {
        self.rows.len() + self.records.len()
    }

    pub(super) fn extend(&mut self, part: Self) {
        self.rows.extend(part.rows);
        self.records.extend(part.records);
        self.digest = part.digest;
        self.is_too_long |= part.is_too_long;
    }
}
