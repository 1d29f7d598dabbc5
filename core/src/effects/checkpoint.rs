//! A checkpoint: the progress of a segment in a user's own database, written in the transactions of its handlers, so
//! that each event takes effect there exactly once.
//!
//! The database has two tables. A [`Row`] for each part of the processor's events says how far the part has come and
//! under which epoch; a [`Record`] for each event that was passed over says whether it has been handled since:
//!
//! ```text
//!  the event is handled  =  its record says so, or it has none and is before `next` in the row of its part
//! ```
//!
//! Events are passed over if they fail, or wait behind one that did: later events of other sequences continue. Their
//! records are written in the transaction that moves `next` past them. So the tables never depend on the log, which
//! learns of a transaction only later, or not at all if the node is killed in between. If events are delivered again,
//! those that are handled are not passed to the handler.
//!
//! **The fence.** Before it handles anything, the holder of a claim replaces the rows that share events with its
//! segment by rows under its own epoch, unless one of them has a higher epoch. A transaction changes rows of its own
//! epoch only. So nothing of a former holder is committed once a later holder has begun, whatever the segments were at
//! the time, and what the later holder has read remains true.
//!
//! **Unknown outcomes.** A transaction may be committed later than its sender believes: the program that handles an
//! event may be cut off from the node that owns the segment. Before anything else is handled under the same epoch, the
//! event is passed over, unless the database has its effects: `next` is no longer what that transaction expects.
//!
//! **Dead letters that are not [listed](crate::processor::dead_letter::Unlisted)** may lack a record although `next`
//! has passed them. They get one once they are listed: nothing handles them before. A replay does handle them, and if
//! it is cancelled before the log learns of that, they are set aside again. So a replay writes a record for each of
//! them that it handles. A version that is promoted while it is behind also inherits dead letters, which its earlier
//! claims do not know. If some of them are not listed, it cannot cancel its replay.
//!
//! **Other logs.** The database may outlive the log. After a [restore](Restored) from a backup, it can have the
//! effects of events that the log no longer has, and other events get their positions. A new cluster has none of the
//! events that the rows of another cluster refer to. Continuing from such a row would skip events, so the segment
//! stalls until an operator resets the processor. So it does at the rows of a deleted processor with the same name:
//! only the operator knows whether the application's tables still have the effects of those events.
//!
//! **Lost transactions.** A failover or a restore can put the database behind. The log keeps what it
//! [expects](Expected), and nothing is handled under a claim unless the tables [have that](compare). The transaction of
//! an event that was passed over changes no row, so the next one of its sequence would not notice its loss. That one
//! therefore begins only once the log has the [receipt](Receipts::of_retries), with which a comparison finds the loss.

mod comparison;
mod contention;
mod expected;
mod sharing;
mod source_log;
mod survey;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{fmt, ops::RangeInclusive};

use uuid::Uuid;

use self::source_log::{claimed_next, valid_next};
pub use self::{
    comparison::{Doubt, Shortfall, compare, lacks_rows},
    contention::{CONFLICTS_TIME_MAX, Contention, conflict_wait, is_conflict},
    expected::{Expected, RETRIED_MAX, Retried, SKIPPED_MAX},
    sharing::{CommitBound, SHARED_EVENTS_MAX, Suspects, next_shared},
    source_log::{Restored, SourceLog, undecided},
    survey::survey,
};
pub use crate::command::{Receipts, Repair};
use crate::{
    command::DeadLetterMove,
    common::{ClusterId, Epoch, Position},
    processor::{Processor, dead_letter::SetAside, replay::Committed},
    segment::Segment,
    segment_worker::Report,
};

/// How many more events than after the last claim may be passed over before another claim looks which of them matter.
const PASSED_OVER_MANY: usize = 65_536;

/// The progress of a part of a processor's events. The parts of all rows are disjoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    /// The part: a segment, or a part of one after a merge.
    pub part: Segment,
    /// The epoch of the claim under which it was written.
    pub epoch: Epoch,
    /// The next position to handle.
    pub next: Position,
    /// The cluster whose log it is about.
    pub cluster: ClusterId,
}

/// An event that was passed over. Its key is the position with the hash: after a restore, another event can have the
/// same position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    /// Its position.
    pub position: Position,
    /// The lower half of its sequence's hash, which selects its segment.
    pub hash: u32,
    /// Whether it has been handled since.
    pub handled: bool,
}

/// Why nothing may be handled under a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimError {
    /// A later claim has rows for events of the segment.
    Fenced {
        /// The epoch of this claim.
        epoch: Epoch,
        /// The highest epoch of the rows.
        latest: Epoch,
    },
    /// The database has the effects of events that the log does not have.
    BeyondHead {
        /// The position of the next event, as the database says.
        next: Position,
        /// The position up to which the log has the same events.
        head: Position,
        /// The cluster that wrote this.
        cluster: ClusterId,
    },
    /// A deleted processor of the same name has handled events that this one would handle again.
    Deleted,
    /// The database lacks transactions that it had committed. It is repaired unless there is a doubt.
    Behind(Option<Doubt>),
}

/// What a claim changes in the tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Rows to delete, ...
    pub removed: Vec<Segment>,
    /// ... and then to insert.
    pub inserted: Vec<Row>,
    /// Records to delete.
    pub settled: Vec<Record>,
    /// Records to insert, unless they exist: events that are passed over.
    pub passed_over: Vec<Record>,
}

/// What a transaction writes in addition to the effects of its handlers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Save {
    /// Rows that must exist of this cluster ...
    pub cluster: ClusterId,
    /// ... and under this epoch, ...
    pub epoch: Epoch,
    /// ... each with the change of its `next`, if any. Otherwise the transaction may not be committed.
    pub parts: Vec<(Segment, Option<NextChange>)>,
    /// Records of events that are passed over, to be inserted unless they exist, and of events that are handled now.
    pub records: Vec<Record>,
    /// Existing records from this position on are deleted: a replay begins there.
    pub replayed_from: Option<Position>,
}

/// A change of the `next` of a row. If the row does not say `from` any more, another transaction under the same claim
/// was committed meanwhile: that of a worker that ended before its handler did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextChange {
    /// The value on which the transaction is based.
    pub from: Position,
    /// The value that it writes.
    pub to: Position,
}

/// The progress of a segment in the database, as the holder of a claim knows it.
#[derive(Clone, Debug)]
pub struct Checkpoint {
    segment: Segment,
    epoch: Epoch,
    cluster: ClusterId,
    /// Its rows; empty until the database is asked.
    rows: Vec<Row>,
    /// Whether the events before `next` that have a record are handled.
    records: BTreeMap<Position, bool>,
    /// Events that were passed over and that `next` has not passed yet, with the hashes of their sequences.
    passed_over: BTreeMap<Position, u64>,
    /// The number of these events when those that no longer matter were last forgotten.
    passed_over_before: usize,
    /// The events of a transaction that may still be committed, with the hashes of their sequences.
    unresolved: Vec<(u64, Position)>,
    /// The parts of the log in which a handled event needs a record, by the hash of its sequence.
    once_unlisted: BTreeMap<u64, Vec<RangeInclusive<Position>>>,
    /// Skipped events that a repair delivers again.
    skipped: Committed,
}

impl Checkpoint {
    /// Makes the checkpoint of a claim that has not asked the database yet.
    #[must_use]
    pub const fn new(segment: Segment, epoch: Epoch) -> Self {
        Self {
            segment,
            epoch,
            cluster: ClusterId(Uuid::nil()),
            rows: Vec::new(),
            records: BTreeMap::new(),
            passed_over: BTreeMap::new(),
            passed_over_before: 0,
            unresolved: Vec::new(),
            once_unlisted: BTreeMap::new(),
            skipped: Committed(BTreeSet::new()),
        }
    }

    /// Returns the segment.
    #[must_use]
    pub const fn segment(&self) -> Segment {
        self.segment
    }

    /// Returns the epoch of the claim.
    #[must_use]
    pub const fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns whether the database was asked. Until then, nothing may be handled.
    #[must_use]
    pub fn is_claimed(&self) -> bool {
        !self.rows.is_empty()
    }

    /// Returns whether it remembers so many events that were passed over that most may no longer matter. Another claim
    /// finds out, or [`forget_passed`](Self::forget_passed).
    #[must_use]
    pub fn is_crowded(&self) -> bool {
        self.passed_over.len() > 2 * self.passed_over_before + PASSED_OVER_MANY
    }

    /// Forgets what the database said: the outcome of the transaction with these events is unknown. Dead letters are
    /// not among them: their records alone let only one transaction handle each.
    pub fn forget(&mut self, unresolved: &[(u64, Position)]) {
        self.rows.clear();
        self.unresolved = unresolved.to_vec();
    }

    /// Learns what a worker reports to the log. Events that become dead letters, or are skipped, are passed over.
    pub fn report(&mut self, report: &Report) {
        for dead_letter in &report.dead_letters {
            if let DeadLetterMove::SetAside { sequence, position, .. }
            | DeadLetterMove::Queue { sequence, position, .. }
            | DeadLetterMove::Skipped { sequence, position, .. } = dead_letter
            {
                self.passed_over.insert(*position, sequence.hash());
            }
        }
    }

    /// Forgets events that were passed over and that the token has passed as well: if they still matter, the log has
    /// dead letters of them, which the next claim finds. May be called only while it is not
    /// [claimed](Self::is_claimed). A processor without a database never is.
    pub fn forget_passed(&mut self, processor: &Processor) {
        self.passed_over.retain(|position, hash| !is_passed(processor, *hash, *position));
        self.passed_over_before = self.passed_over.len();
    }

    /// Claims the segment in the database, in a transaction of its own that keeps all other claims out. `rows` are
    /// those that share events with the segment, and `records` those of its events. `processor` is the state of the
    /// log as this node knows it. Returns what to change.
    ///
    /// # Errors
    ///
    /// If a later claim has already written rows, or the rows are [undecided].
    pub fn claim(
        &mut self,
        processor: &Processor,
        log: SourceLog<'_>,
        rows: &[Row],
        records: &[Record],
    ) -> Result<Changes, ClaimError> {
        let epochs = rows.iter().filter(|row| row.cluster == log.cluster).map(|row| row.epoch);
        if let Some(latest) = epochs.filter(|epoch| *epoch > self.epoch).max() {
            return Err(ClaimError::Fenced { epoch: self.epoch, latest });
        }
        self.cluster = log.cluster;
        let valid = |row: &Row| Ok(Row { next: claimed_next(row, processor, log)?, ..*row });
        let valid: Vec<Row> = rows.iter().map(valid).collect::<Result<_, _>>()?;
        // Records from there on are of events that the present log does not have.
        let is_void = |record: &Record| {
            let of = |row: &&Row| row.part.holds(u64::from(record.hash));
            let (row, valid) = (rows.iter().find(of), valid.iter().find(of));
            row.zip(valid).is_some_and(|(row, valid)| valid.next < row.next && record.position >= valid.next)
        };
        let (void, records): (Vec<Record>, Vec<Record>) = records.iter().partition(|record| is_void(record));
        self.rows.clear();
        cut(self.segment, &valid, &mut self.rows);
        self.rows.iter_mut().for_each(|row| (row.cluster, row.epoch) = (self.cluster, self.epoch));
        self.skipped = log.expected.map(|it| it.skipped_ahead(processor, self.segment)).unwrap_or_default();
        self.records = records.iter().map(|record| (record.position, record.handled)).collect();
        self.once_unlisted = once_unlisted(processor, self.segment);
        let has_dead_letter = dead_letter_finder(processor, self.segment);
        // While it is of this epoch, a transaction that handles its event may still be committed.
        let is_fenced = |record: &Record| {
            let mut of = rows.iter().filter(|row| row.part.holds(u64::from(record.hash)));
            of.any(|row| row.cluster != log.cluster || row.epoch < self.epoch)
        };
        // The claim of a reset must keep the evidence for the repair that follows it.
        let retried = log.expected.iter().flat_map(|expected| &expected.retried);
        let lost: BTreeSet<_> =
            retried.map(|it| Record { position: it.position, hash: it.hash, handled: false }).collect();
        let is_settled = |record: &Record| {
            is_fenced(record)
                && self.is_settled(processor, record)
                && !has_dead_letter(record)
                && !lost.contains(record)
        };
        let (mut settled, kept): (Vec<Record>, Vec<Record>) = records.into_iter().partition(is_settled);
        for record in settled.iter().filter(|record| record.handled) {
            self.records.remove(&record.position);
        }
        settled.extend(void);
        self.forget_passed(processor);
        // If the database loses one of these, `next` must not pass its event without a trace.
        self.passed_over.extend(kept.iter().filter(|it| it.handled).map(|it| (it.position, u64::from(it.hash))));
        let mut passed_over = Vec::new();
        for (sequence, set_aside) in processor.set_aside_in(self.segment) {
            let hash = sequence.hash();
            // There may be very many; those before `next` have a record.
            let next = self.row_of(hash).map_or(Position(0), |row| row.next);
            let dead_letters = set_aside.dead_letters.iter_from(next);
            self.passed_over.extend(dead_letters.map(|dead_letter| (dead_letter.position, hash)));
            // Unless they were not listed when `next` passed them.
            let found = set_aside.dead_letters.found().filter(|dead_letter| dead_letter.position < next);
            let unrecorded = found.filter(|dead_letter| !self.records.contains_key(&dead_letter.position));
            passed_over.extend(unrecorded.map(|dead_letter| Record {
                position: dead_letter.position,
                hash: hash as u32,
                handled: false,
            }));
        }
        self.records.extend(passed_over.iter().map(|record| (record.position, false)));
        passed_over.extend(self.pass_over_unresolved());
        self.forget_recorded();
        self.passed_over_before = self.passed_over.len();
        let mut wanted = self.rows.clone();
        for row in rows.iter().filter(|row| !self.segment.covers(row.part)) {
            wanted.extend(row.part.without(self.segment).map(|part| Row { part, ..*row }));
        }
        let (old, new): (BTreeSet<Row>, BTreeSet<Row>) = (rows.iter().copied().collect(), wanted.into_iter().collect());
        let removed = old.difference(&new).map(|row| row.part).collect();
        Ok(Changes { removed, inserted: new.difference(&old).copied().collect(), settled, passed_over })
    }

    /// Passes over the events of a transaction that was not committed yet, so that it no longer can be. Returns the new
    /// records.
    fn pass_over_unresolved(&mut self) -> Vec<Record> {
        let is_ahead = |(hash, position): &&(u64, Position)| {
            !self.has_handled(*hash, *position) && self.row_of(*hash).is_some_and(|row| *position >= row.next)
        };
        let events: Vec<_> = self.unresolved.iter().filter(is_ahead).copied().collect();
        let Save { parts, mut records, .. } = self.save(&events);
        records.retain(|record| !record.handled);
        let unhandled =
            |(hash, position): &(u64, Position)| Record { position: *position, hash: *hash as u32, handled: false };
        records.extend(events.iter().map(unhandled));
        for row in &mut self.rows {
            let change = parts.iter().find(|(part, _)| *part == row.part).and_then(|(_, change)| *change);
            row.next = change.map_or(row.next, |change| change.to);
        }
        self.records.extend(records.iter().map(|record| (record.position, record.handled)));
        records
    }

    /// Returns whether the database has the effects of an event, as of the claim, or is not to get them.
    #[must_use]
    pub fn has_handled(&self, hash: u64, position: Position) -> bool {
        let is_passed = || self.row_of(hash).is_some_and(|row| position < row.next);
        self.records.get(&position).copied().unwrap_or_else(is_passed) || self.skipped.contains(hash, position)
    }

    /// Adds receipts for what the database has of these events.
    pub fn add_receipts(&self, events: &[(u64, Position)], receipts: &mut Receipts) {
        for &(hash, position) in events {
            let Some(row) = self.row_of(hash) else { continue };
            receipts.add_row(self.epoch, row.part, row.next);
            if self.records.get(&position) == Some(&true) {
                receipts.add_record(self.epoch, position, hash as u32, row.next);
            }
        }
    }

    /// Returns whether the next transaction would not notice the loss of a retry, because no row has changed since.
    #[must_use]
    pub fn follows_retry(&self, expected: &Expected) -> bool {
        expected.retried.iter().any(|retried| {
            retried.epoch == self.epoch && self.row_of(retried.hash.into()).is_some_and(|row| row.next <= retried.next)
        })
    }

    /// Returns what a claim changes to prepare a replay, if there is no hook that could [save](Self::save_replay) it.
    ///
    /// # Errors
    ///
    /// If another claim has written rows since this one.
    pub fn rewind(&self, from: Position, rows: &[Row], records: &[Record]) -> Result<Changes, ClaimError> {
        if let Some(other) = rows.iter().find(|row| row.epoch != self.epoch) {
            return Err(ClaimError::Fenced { epoch: self.epoch, latest: other.epoch });
        }
        let ahead = rows.iter().filter(|row| row.next > from);
        let (removed, inserted) = ahead.map(|row| (row.part, Row { next: from, ..*row })).unzip();
        let settled = records.iter().filter(|record| record.position >= from).copied().collect();
        Ok(Changes { removed, inserted, settled, passed_over: Vec::new() })
    }

    /// Returns what a transaction must write to record that it handles these events, which are not dead letters.
    #[must_use]
    pub fn save(&self, events: &[(u64, Position)]) -> Save {
        let (mut parts, mut records) = (BTreeMap::new(), Vec::new());
        for (hash, position) in events {
            let Some(row) = self.row_of(*hash) else { continue };
            let next = parts.entry(row.part).or_insert(row.next);
            if *position < *next || self.was_unlisted(*hash, *position) {
                records.push(Record { position: *position, hash: *hash as u32, handled: true });
            }
            *next = position.next().max(*next);
        }
        for (position, hash) in &self.passed_over {
            let row = self.row_of(*hash).filter(|row| *position >= row.next);
            let is_handled = || events.iter().any(|(_, handled)| handled == position);
            if row.and_then(|row| parts.get(&row.part)).is_some_and(|next| position < next) && !is_handled() {
                records.push(Record { position: *position, hash: *hash as u32, handled: false });
            }
        }
        let change = |part: Segment, to: Position| {
            let from = self.rows.iter().find(|row| row.part == part).map(|row| row.next);
            from.filter(|from| *from != to).map(|from| NextChange { from, to })
        };
        let parts = parts.into_iter().map(|(part, next)| (part, change(part, next)));
        Save { cluster: self.cluster, epoch: self.epoch, parts: parts.collect(), records, replayed_from: None }
    }

    /// Returns what a transaction must write to record that it handles a dead letter.
    #[must_use]
    pub fn save_dead_letter(&self, hash: u64, position: Position) -> Save {
        let parts = self.row_of(hash).map(|row| (row.part, None)).into_iter().collect();
        let records = Vec::from([Record { position, hash: hash as u32, handled: true }]);
        Save { cluster: self.cluster, epoch: self.epoch, parts, records, replayed_from: None }
    }

    /// Returns what the transaction writes that prepares a replay from `from` on, for example by clearing a table: from
    /// there on, nothing is handled any more. Its claim must be on all events of the processor.
    #[must_use]
    pub fn save_replay(&self, from: Position) -> Save {
        let change = |row: &Row| NextChange { from: row.next, to: row.next.min(from) };
        let parts = self.rows.iter().map(|row| (row.part, Some(change(row)))).collect();
        Save { cluster: self.cluster, epoch: self.epoch, parts, records: Vec::new(), replayed_from: Some(from) }
    }

    /// Learns that a transaction was committed.
    pub fn saved(&mut self, save: &Save) {
        for (part, next) in &save.parts {
            if let (Some(next), Some(row)) = (next, self.rows.iter_mut().find(|row| row.part == *part)) {
                row.next = next.to;
            }
        }
        // A dead letter may be tried again if the log did not learn that it is done.
        self.records.extend(save.records.iter().filter(|record| record.handled).map(|record| (record.position, true)));
        self.forget_recorded();
    }

    /// Forgets events that were passed over and that `next` has passed: they have a record.
    fn forget_recorded(&mut self) {
        let rows = &self.rows;
        let next = |hash: u64| rows.iter().find(|row| row.part.holds(hash)).map(|row| row.next);
        self.passed_over.retain(|position, hash| next(*hash).is_none_or(|next| *position >= next));
    }

    fn was_unlisted(&self, hash: u64, position: Position) -> bool {
        self.once_unlisted.get(&hash).is_some_and(|parts| parts.iter().any(|part| part.contains(&position)))
    }

    fn row_of(&self, hash: u64) -> Option<&Row> {
        self.rows.iter().find(|row| row.part.holds(hash))
    }

    /// Returns whether the log has passed the event of a record. Unless it has a dead letter of it, the record is no
    /// longer needed. Another node may know less of the log, but what it knows of an event that the token has passed is
    /// complete.
    fn is_settled(&self, processor: &Processor, record: &Record) -> bool {
        let (hash, position) = (u64::from(record.hash), record.position);
        self.row_of(hash).is_some_and(|row| position < row.next) && is_passed(processor, hash, position)
    }
}

/// Returns a function that tells whether the event of a record in a segment may be a dead letter.
fn dead_letter_finder(processor: &Processor, segment: Segment) -> impl Fn(&Record) -> bool {
    let mut set_aside: BTreeMap<u32, Vec<&SetAside>> = BTreeMap::new();
    for (sequence, dead_letters) in processor.set_aside_in(segment) {
        set_aside.entry(sequence.hash() as u32).or_default().push(dead_letters);
    }
    move |record| set_aside.get(&record.hash).into_iter().flatten().any(|it| it.dead_letters.may_have(record.position))
}

/// Returns the parts of the log with dead letters of a segment that are or were not listed, by the hash of their
/// sequence.
fn once_unlisted(processor: &Processor, segment: Segment) -> BTreeMap<u64, Vec<RangeInclusive<Position>>> {
    let dropped = processor.replay.iter().flat_map(|replay| &replay.dropped);
    // A handler of a replay may claim the segment after the replay was cancelled.
    let set_aside = processor.set_aside.iter().map(|(sequence, set_aside)| (sequence, &set_aside.dead_letters));
    let mut parts: BTreeMap<u64, Vec<_>> = BTreeMap::new();
    for (sequence, dead_letters) in dropped.chain(set_aside) {
        for part in dead_letters.once_unlisted().filter(|_| segment.holds(sequence.hash())) {
            parts.entry(sequence.hash()).or_default().push(part);
        }
    }
    parts
}

/// Returns whether the token has passed an event, so that it is not delivered again unless it has a dead letter.
fn is_passed(processor: &Processor, hash: u64, position: Position) -> bool {
    processor.segment_of(hash).is_some_and(|(_, record)| !record.token.wants(hash, position))
}

/// Adds rows that make up `segment`, with the progress of those in `rows` that share events with it.
fn cut(segment: Segment, rows: &[Row], into: &mut Vec<Row>) {
    let (cluster, epoch) = Default::default();
    let within: Vec<Row> = rows.iter().filter(|row| row.part.overlaps(segment)).copied().collect();
    match within.iter().find(|row| row.part.covers(segment)) {
        Some(row) => into.push(Row { part: segment, ..*row }),
        None if within.is_empty() => into.push(Row { part: segment, epoch, next: Position(0), cluster }),
        None => {
            let (low, high) = segment.split().expect("a segment that covers a smaller one has halves");
            cut(low, &within, into);
            cut(high, &within, into);
        }
    }
}

/// The start of the text of [`ClaimError::BeyondHead`]. Stored stalls have no other sign of it, so it never changes.
const BEYOND_HEAD_TAG: &str = "token beyond head: ";

impl ClaimError {
    /// Returns whether a cause in the log is [`Self::BeyondHead`].
    #[must_use]
    pub fn is_beyond_head(cause: &str) -> bool {
        cause.starts_with(BEYOND_HEAD_TAG)
    }
}

impl fmt::Display for ClaimError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fenced { epoch, latest } => {
                write!(f, "the segment was claimed by another node: epoch {epoch} is older than {latest}")
            }
            Self::BeyondHead { next, head, cluster } => write!(
                f,
                "{BEYOND_HEAD_TAG}{next} > {head}: the database has the effects of events that only the cluster \
                 {cluster} had"
            ),
            Self::Deleted => write!(
                f,
                "the database has the progress of a deleted processor of this name, so events could take effect twice"
            ),
            Self::Behind(Some(doubt)) => write!(f, "the database is behind the log: {doubt}"),
            Self::Behind(None) => {
                write!(f, "the database is behind the log, so the missing events are delivered again")
            }
        }
    }
}

impl core::error::Error for ClaimError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p5_a_dead_letter_that_was_saved_is_handled_also_if_it_is_tried_again() {
        let (cluster, epoch) = (ClusterId(Uuid::nil()), Epoch(1));
        let mut checkpoint = Checkpoint::new(Segment::ROOT, epoch);
        checkpoint.rows.push(Row { part: Segment::ROOT, epoch, next: Position(5), cluster });
        checkpoint.records.insert(Position(3), false);
        assert!(!checkpoint.has_handled(0, Position(3)));
        let save = checkpoint.save_dead_letter(0, Position(3));
        checkpoint.saved(&save);
        assert!(checkpoint.has_handled(0, Position(3)));
    }
}
