//! A user's database in which each event takes effect exactly once: it has the tables of
//! [`checkpoint`](crate::effects::checkpoint), and handlers write to it in transactions that may be delayed or lose
//! their answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use uuid::Uuid;

use super::{Faults, TestCluster, TestWorker};
use crate::{
    command::{Command, Outcome},
    common::{ClusterId, Epoch, Limits, NodeId, Position},
    coordinator::{Hook, Input, WorkerId, tests::database::Write},
    effects::checkpoint::{Changes, Checkpoint, ClaimError, NextChange, Record, Row, Save, SourceLog, survey},
    processor::{
        Handler, OnError, Processor, Sequencing,
        replay::{Committed, HookDone, ReplayPhase},
    },
    segment::Segment,
    segment_worker::{Fault, FaultKind},
};

/// The log with which the rows are compared.
const SOURCE_LOG: SourceLog<'static> =
    SourceLog { cluster: ClusterId(Uuid::from_u128(1)), restores: &[], expected: None, head: Position(u64::MAX) };
/// One transaction in so many loses its answer.
const LOST_ANSWERS: usize = 7;
/// The first transaction of an event at such a position is committed late, if at all.
const LATE_COMMITS: u64 = 5;

/// See the [module](self).
#[derive(Default)]
pub(in super::super) struct Checkpoints {
    rows: Vec<Row>,
    records: BTreeMap<(Position, u32), Record>,
    /// The events that took effect, in order, each with the hash of its sequence. A hook that prepares a replay removes
    /// those that are replayed.
    effects: Vec<(u64, u64)>,
    /// The events that took effect as new, like those of a handler without replays. No hook removes them.
    new_effects: Vec<(u64, u64)>,
    commits: usize,
    /// Transactions of handlers that were stopped, or that run on because their node does not know yet that it is
    /// fenced.
    delayed: Vec<Transaction>,
}

/// An event on its way to a handler.
#[derive(Clone, Copy, Debug)]
pub(super) struct Event {
    pub(super) hash: u64,
    pub(super) position: Position,
    pub(super) is_dead_letter: bool,
    pub(super) replaying: bool,
}

/// A transaction of a handler, with the state of the log as its node knows it.
struct Transaction {
    checkpoint: Checkpoint,
    processor: Processor,
    event: Event,
}

impl Checkpoints {
    /// Asks the database about a claim, if that was not done yet.
    fn claim(&mut self, checkpoint: &mut Checkpoint, processor: &Processor) -> Result<(), ClaimError> {
        if !checkpoint.is_claimed() {
            let segment = checkpoint.segment();
            let changes = checkpoint.claim(processor, SOURCE_LOG, &self.rows(segment), &self.records(segment))?;
            self.change(changes);
        }
        Ok(())
    }

    fn rows(&self, segment: Segment) -> Vec<Row> {
        self.rows.iter().filter(|row| row.part.overlaps(segment)).copied().collect()
    }

    fn records(&self, segment: Segment) -> Vec<Record> {
        self.records.values().filter(|record| segment.holds(u64::from(record.hash))).copied().collect()
    }

    fn change(&mut self, changes: Changes) {
        self.rows.retain(|row| !changes.removed.contains(&row.part));
        self.rows.extend(changes.inserted);
        self.records.retain(|_, record| !changes.settled.contains(record));
        for record in changes.passed_over {
            self.records.entry((record.position, record.hash)).or_insert(record);
        }
        for (nth, row) in self.rows.iter().enumerate() {
            assert!(self.rows[..nth].iter().all(|other| !other.part.overlaps(row.part)), "{:?}", self.rows);
        }
    }

    /// Commits the effect of an event together with the progress; returns whether the fence lets it.
    fn commit(&mut self, save: &Save, event: Event) -> bool {
        let is_committed = self.save(save);
        self.effects.extend(is_committed.then_some((event.hash, event.position.0)));
        self.new_effects.extend((is_committed && !event.replaying).then_some((event.hash, event.position.0)));
        self.commits += usize::from(is_committed);
        is_committed
    }

    fn save(&mut self, save: &Save) -> bool {
        let is_own = |(part, change): &(Segment, Option<NextChange>)| {
            let is_unchanged = |row: &Row| change.is_none_or(|change| change.from == row.next);
            self.rows.iter().any(|row| row.part == *part && row.epoch == save.epoch && is_unchanged(row))
        };
        let is_done = |record: &Record| {
            record.handled && self.records.get(&(record.position, record.hash)).is_some_and(|known| known.handled)
        };
        if save.parts.is_empty() || !save.parts.iter().all(is_own) || save.records.iter().any(is_done) {
            return false;
        }
        for (part, change) in &save.parts {
            let row = self.rows.iter_mut().find(|row| row.part == *part).expect("it was found just now");
            row.next = change.map_or(row.next, |change| change.to);
        }
        if let Some(from) = save.replayed_from {
            self.records.retain(|(position, _), _| *position < from);
        }
        for record in &save.records {
            let known = self.records.entry((record.position, record.hash)).or_insert(*record);
            known.handled |= record.handled;
        }
        true
    }

    /// Performs one of the delayed transactions.
    fn commit_delayed(&mut self, which: usize) {
        if self.delayed.is_empty() {
            return;
        }
        let Transaction { mut checkpoint, processor, event } = self.delayed.swap_remove(which % self.delayed.len());
        if self.claim(&mut checkpoint, &processor).is_ok() && !checkpoint.has_handled(event.hash, event.position) {
            self.commit(&event.save(&checkpoint), event);
        }
    }
}

impl Event {
    fn save(self, checkpoint: &Checkpoint) -> Save {
        match self {
            Self { hash, position, is_dead_letter: true, .. } => checkpoint.save_dead_letter(hash, position),
            Self { hash, position, .. } => checkpoint.save(&[(hash, position)]),
        }
    }
}

impl TestCluster {
    /// Makes a cluster whose handlers are functions that write to a database with checkpoints.
    pub(in super::super) fn with_checkpoints(
        sequencing: Sequencing,
        on_error: OnError,
        limits: Limits,
        faults: Faults,
    ) -> Self {
        let mut cluster = Self::with_handler(Handler::Embedded, sequencing, 3, on_error, limits, faults);
        cluster.checkpoints = Some(Checkpoints::default());
        cluster
    }

    /// Calls the handler with an event. If it writes to a database with checkpoints, the event may have been handled.
    pub(super) fn call_once(&mut self, worker: WorkerId, event: Event, attempt: u32, write: Write) -> Option<Fault> {
        let Some(mut database) = self.checkpoints.take() else {
            return self.call(event.position, attempt, event.replaying, write);
        };
        let (node, dead_letter) = (write.node, Checkpoint::new(write.segment(), write.lease.claim().1));
        let own = self.node(node).workers.get_mut(&worker).and_then(|test_worker| test_worker.checkpoint.as_mut());
        let mut checkpoint = own.filter(|_| !event.is_dead_letter).map_or(dead_letter, |own| own.clone());
        let fault = self.transact(&mut database, &mut checkpoint, event, attempt, write);
        let own = self.node(node).workers.get_mut(&worker).and_then(|test_worker| test_worker.checkpoint.as_mut());
        if let Some(own) = own.filter(|_| !event.is_dead_letter) {
            *own = checkpoint;
        }
        self.checkpoints = Some(database);
        fault
    }

    fn transact(
        &mut self,
        database: &mut Checkpoints,
        checkpoint: &mut Checkpoint,
        event: Event,
        attempt: u32,
        write: Write,
    ) -> Option<Fault> {
        if database.claim(checkpoint, self.processor()).is_err() {
            return self.fault("fenced", FaultKind::Unable);
        }
        if checkpoint.has_handled(event.hash, event.position) {
            return None;
        }
        if let Some(fault) = self.call(event.position, attempt, event.replaying, write) {
            return Some(fault);
        }
        let unresolved = [(event.hash, event.position)];
        let unresolved = if event.is_dead_letter { &[][..] } else { &unresolved };
        if event.position.0.is_multiple_of(LATE_COMMITS) && attempt == 1 {
            // The handler's worker was cut off, and commits later, if at all.
            let (checkpoint_then, processor) = (checkpoint.clone(), self.processor().clone());
            database.delayed.push(Transaction { checkpoint: checkpoint_then, processor, event });
            checkpoint.forget(unresolved);
            // The outcome is determined before the event may become a dead letter.
            let resolved = database.claim(checkpoint, self.processor());
            return self.fault("cut off", if resolved.is_ok() { FaultKind::Retry } else { FaultKind::Unable });
        }
        let save = event.save(checkpoint);
        if !database.commit(&save, event) {
            checkpoint.forget(unresolved);
            return self.fault("fenced", FaultKind::Unable);
        }
        checkpoint.saved(&save);
        if database.commits.is_multiple_of(LOST_ANSWERS) {
            checkpoint.forget(unresolved);
            return self.fault("the outcome is unknown", FaultKind::Unable);
        }
        None
    }

    /// Keeps what the handlers of a stopped worker may still write.
    pub(super) fn delay(&mut self, node: NodeId, test_worker: TestWorker) {
        self.database.delayed.extend(test_worker.writes(node, &self.processor().definition.sequencing));
        let Some(mut database) = self.checkpoints.take() else { return };
        let processor = self.processor().clone();
        let next = test_worker.runs.values().filter_map(|run| run.works.get(run.handled));
        let runs = next.filter_map(|work| {
            let event =
                Event { hash: work.hash, position: work.position, is_dead_letter: false, replaying: work.replaying };
            Some((test_worker.checkpoint.clone()?, event))
        });
        let tries = test_worker.tries.iter().map(|tried| {
            let (segment, epoch) = tried.lease.claim();
            let hash = tried.sequence.hash();
            let checkpoint = Checkpoint::new(Segment { id: segment.0, mask: tried.mask }, epoch);
            let position = *tried.positions.last().expect("a dead letter is tried");
            (checkpoint, Event { hash, position, is_dead_letter: true, replaying: tried.replaying })
        });
        // A handler that skips an event writes nothing.
        let writes = |(_, event): &(Checkpoint, Event)| !self.faults.skip.contains(&event.position.0);
        for (mut checkpoint, event) in runs.chain(tries).filter(writes) {
            // Some have begun their transaction.
            let has_begun = event.position.0.is_multiple_of(2) && database.claim(&mut checkpoint, &processor).is_ok();
            if !has_begun || !checkpoint.has_handled(event.hash, event.position) {
                database.delayed.push(Transaction { checkpoint, processor: processor.clone(), event });
            }
        }
        self.checkpoints = Some(database);
    }

    /// Performs one of the delayed transactions.
    pub(in super::super) fn commit_delayed(&mut self, which: usize) {
        if let Some(database) = &mut self.checkpoints {
            database.commit_delayed(which);
        }
    }

    /// Runs the hook of a replay, which removes the effects of the events that are replayed.
    pub(super) fn run_hook(&mut self, id: NodeId) {
        let hook = self.node(id).hook.take().expect("a hook runs");
        if hook.phase == ReplayPhase::Surveying {
            let result = self.survey(&hook).map_err(|_| "fenced".into());
            return self.node(id).mail.push_back(Input::HookRan(hook, result));
        }
        if hook.phase == ReplayPhase::Preparing && !self.clear_effects(hook.epoch, hook.from) {
            return self.node(id).mail.push_back(Input::HookRan(hook, Err("fenced".into())));
        }
        let (session, processor) = (self.node(id).session, self.processor().id);
        let done = HookDone { node: id, session, processor, generation: hook.generation, phase: hook.phase };
        assert!(matches!(self.apply(Command::HookDone(done)), Outcome::Done | Outcome::Refused(_)));
        self.node(id).mail.push_back(Input::HookRan(hook, Ok(())));
    }

    /// Reports what the database has committed beyond the log.
    fn survey(&mut self, hook: &Hook) -> Result<(), ClaimError> {
        let (processor, mut committed) = (self.processor().clone(), Committed::default());
        if let Some(database) = &mut self.checkpoints {
            database.claim(&mut Checkpoint::new(Segment::ROOT, hook.epoch), &processor)?;
            committed = survey(&processor, &database.rows, &database.records(Segment::ROOT));
        }
        for report in committed.reports(processor.id, hook.epoch) {
            self.apply(Command::Surveyed(report));
        }
        Ok(())
    }

    /// Checks that no event took effect as new twice in a component. Returns the number of such effects.
    pub(in super::super) fn assert_new_once(&self) -> usize {
        let mut seen = BTreeSet::new();
        for effect in &self.checkpoints.as_ref().expect("the handlers write to a database").new_effects {
            assert!(seen.insert(effect), "event {} took effect as new twice", effect.1);
        }
        seen.len()
    }

    /// Removes the effects of the events that are replayed; returns whether the fence lets it.
    fn clear_effects(&mut self, epoch: Epoch, from: Position) -> bool {
        let processor = self.processor().clone();
        let Some(database) = &mut self.checkpoints else { return true };
        let mut checkpoint = Checkpoint::new(Segment::ROOT, epoch);
        let clears =
            database.claim(&mut checkpoint, &processor).is_ok() && database.save(&checkpoint.save_replay(from));
        if clears {
            database.effects.retain(|(_, position)| *position < from.0);
        }
        clears
    }

    /// Checks P5 for the database: no event took effect twice in a component, and those of each sequence did in order.
    /// Returns the events that took effect in every component.
    pub(in super::super) fn assert_effects_once(&self) -> BTreeSet<u64> {
        let database = self.checkpoints.as_ref().expect("the handlers write to a database");
        let (mut counts, mut last) = (BTreeMap::<u64, usize>::new(), BTreeMap::new());
        for (sequence, position) in &database.effects {
            *counts.entry(*position).or_default() += 1;
            let before = last.insert(*sequence, *position);
            assert!(before < Some(*position), "event {position} took effect after {before:?}");
        }
        let components = self.processor().definition.sequencing.components().count();
        assert!(counts.values().all(|count| *count <= components), "{counts:?}");
        let rows: Vec<_> = database.rows.iter().map(|row| row.next.0).collect();
        assert!(rows.iter().all(|next| *next <= self.log.len() as u64), "{rows:?}");
        counts.into_iter().filter(|(_, count)| *count == components).map(|(position, _)| position).collect()
    }
}
