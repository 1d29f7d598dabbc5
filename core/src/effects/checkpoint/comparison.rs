//! Compares a database with what the log [expects](Expected) of it.
//!
//! If it is behind, a [`Repair`] moves the tokens back. The tables then decide, as always, which of the events are
//! passed to a handler. If that could give a wrong result, there is a [`Doubt`], and an operator decides.

use alloc::{collections::BTreeMap, vec::Vec};
use core::fmt;

use super::{
    Changes, ClaimError, Expected, Record, Repair, Retried, Row, SourceLog, cut, is_passed, once_unlisted, valid_next,
};
use crate::{
    common::{Epoch, Position},
    processor::Processor,
    segment::{Positions, Segment},
};

/// What a database lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shortfall {
    /// What delivers the missing events again.
    pub repair: Repair,
    /// Why that may not make the tables right.
    pub doubt: Option<Doubt>,
    /// The records of skipped events.
    pub skipped: Vec<Record>,
}

/// Why a database that is behind is not repaired without an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// It has no rows of the processor, but the application's tables may have the effects.
    NoRows,
    /// It lacks the reset to this position.
    Reset(Position),
    /// The log does not know which of the missing events were skipped.
    Skips,
    /// The sequence of the event at this position may be out of order.
    Order(Position),
    /// The missing event at this position has expired.
    Expired(Position),
    /// The processor no longer selects the missing event at this position.
    Deselected(Position),
}

/// Returns whether a database lacks all rows of a processor that has made progress. `rows` are all that it has.
#[must_use]
pub fn lacks_rows(processor: &Processor, log: SourceLog<'_>, rows: &[Row]) -> bool {
    let is_own = |row: &Row| {
        row.epoch > processor.created_epoch
            && (row.cluster == log.cluster || log.restores.iter().any(|restored| restored.cluster == row.cluster))
    };
    log.expected.is_some_and(Expected::has_progress) && !rows.iter().any(is_own)
}

/// Returns what the database lacks of a segment, if anything. The log must be read before the tables.
///
/// # Errors
///
/// If the rows are [undecided](super::undecided).
pub fn compare(
    processor: &Processor,
    log: SourceLog<'_>,
    segment: Segment,
    rows: &[Row],
    records: &[Record],
) -> Result<Option<Shortfall>, ClaimError> {
    let valid = |row: &Row| Ok(Row { next: valid_next(row, processor, log)?, ..*row });
    let valid: Vec<Row> = rows.iter().map(valid).collect::<Result<_, _>>()?;
    let Some(expected) = log.expected else { return Ok(None) };
    let mut repair = Repair { fence: expected.fence, ..Repair::default() };
    if segment == Segment::ROOT && lacks_rows(processor, log, rows) {
        repair.forgets = true;
        return Ok(Some(Shortfall { repair, doubt: Some(Doubt::NoRows), skipped: Vec::new() }));
    }
    let tables = Tables::new(segment, &valid, records);
    repair.rows = tables.behind(expected);
    let lost: Vec<&Retried> = expected.retried.iter().filter(|retried| tables.lacks(retried)).collect();
    let lacks_reset = |(epoch, from): &&(Epoch, Position)| valid.iter().any(|it| it.epoch <= *epoch && it.next > *from);
    let reset = expected.resets.iter().find(lacks_reset).map(|(_, from)| Doubt::Reset(*from));
    if repair.rows.0.is_empty() && lost.is_empty() && reset.is_none() {
        return Ok(None);
    }
    repair.retried = lost.iter().map(|retried| (retried.position, retried.hash)).collect();
    repair.tokens = repair.rewound(processor, expected);
    let skipped = repair.skipped(processor, records);
    // A database loses its latest transactions, so it lacks forgotten retries only if it lacks the others too.
    let may_be_retried = expected.has_forgotten
        && 2 * lost.len() >= expected.retried.len()
        && skipped.iter().any(|record| !expected.has_skipped(record.hash.into(), record.position));
    let is_unknown = may_be_retried
        || repair.rows.0.iter().any(|(part, next)| expected.known_from.overlapping(*part) > Some(*next))
        || lost.iter().any(|retried| tables.has_passed_without_record(retried))
        || tables.hides_dead_letters(processor, &repair);
    let overtaken = lost.iter().find(|retried| tables.may_have_overtaken(retried)).map(|retried| retried.position);
    let overtaken = overtaken.or_else(|| repair.early_dead_letter(processor, expected, records));
    let doubt = reset.or(is_unknown.then_some(Doubt::Skips)).or(overtaken.map(Doubt::Order));
    Ok(Some(Shortfall { repair, doubt, skipped }))
}

/// The tables, as far as they concern a segment.
struct Tables {
    /// They make up the segment.
    rows: BTreeMap<Segment, Row>,
    records: BTreeMap<(u32, Position), bool>,
}

impl Tables {
    fn new(segment: Segment, rows: &[Row], records: &[Record]) -> Self {
        let mut parts = Vec::new();
        cut(segment, rows, &mut parts);
        Self {
            rows: parts.into_iter().map(|row| (row.part, row)).collect(),
            records: records.iter().map(|record| ((record.hash, record.position), record.handled)).collect(),
        }
    }

    fn row_covering(&self, part: Segment) -> Option<&Row> {
        part.with_ancestors().find_map(|part| self.rows.get(&part))
    }

    fn row_of(&self, hash: impl Into<u64>) -> Option<&Row> {
        self.row_covering(Segment::of_hash(hash.into()))
    }

    /// Returns the rows that are behind. They may be from before or after a split.
    fn behind(&self, expected: &Expected) -> Positions {
        let smaller = self.rows.values().filter(|row| expected.rows.covering(row.part) > Some(row.next));
        let larger =
            expected.rows.0.iter().filter_map(|(part, next)| self.row_covering(*part).filter(|it| it.next < *next));
        smaller.chain(larger).map(|row| (row.part, row.next)).collect()
    }

    fn lacks(&self, retried: &Retried) -> bool {
        self.row_of(retried.hash).is_some_and(|row| match self.records.get(&(retried.hash, retried.position)) {
            Some(is_handled) => !is_handled,
            None => retried.position >= row.next || row.epoch <= retried.epoch,
        })
    }

    /// Returns whether an event seems handled only because its dead letter was not listed when `next` passed it.
    fn has_passed_without_record(&self, &Retried { position, hash, .. }: &Retried) -> bool {
        !self.records.contains_key(&(hash, position)) && self.row_of(hash).is_some_and(|row| position < row.next)
    }

    /// Returns whether the repair would drop dead letters that seem handled for the same reason.
    fn hides_dead_letters(&self, processor: &Processor, repair: &Repair) -> bool {
        once_unlisted(processor, Segment::ROOT).into_iter().any(|(hash, parts)| {
            let range = repair.tokens.covering(Segment::of_hash(hash)).zip(self.row_of(hash));
            range
                .is_some_and(|(from, row)| parts.iter().any(|it| from <= *it.end() && from.max(*it.start()) < row.next))
        })
    }

    /// Returns whether the database may have handled a later event of the sequence since it lost this one.
    fn may_have_overtaken(&self, &Retried { position, hash, next, .. }: &Retried) -> bool {
        let mut later = self.records.range((hash, position)..=(hash, Position(u64::MAX)));
        self.row_of(hash).is_some_and(|row| row.next > next.max(position)) || later.any(|(_, is_handled)| *is_handled)
    }
}

impl Shortfall {
    /// Returns what to change in the tables before the repair. The rows get an epoch that was not issued yet, so that
    /// the comparison remains true, and skipped events lose their records, so that they are not delivered again.
    #[must_use]
    pub fn changes(self, processor: &Processor, log: SourceLog<'_>, rows: &[Row], epoch: Epoch) -> Changes {
        let in_use = rows.iter().filter(|row| row.cluster == log.cluster && row.epoch > processor.created_epoch);
        let affected = in_use.filter(|row| row.epoch < epoch && self.repair.tokens.overlapping(row.part).is_some());
        let (removed, inserted) = affected.map(|row| (row.part, Row { epoch, ..*row })).unzip();
        // A node that has missed later claims does not know what their records mean.
        let later: Positions = rows
            .iter()
            .filter(|row| row.cluster == log.cluster && row.epoch >= epoch)
            .map(|row| (row.part, row.next))
            .collect();
        let settled =
            self.skipped.into_iter().filter(|it| later.covering(Segment::of_hash(it.hash.into())).is_none()).collect();
        Changes { removed, inserted, settled, passed_over: Vec::new() }
    }
}

impl Repair {
    /// Returns the first position that it delivers again.
    #[must_use]
    pub fn first(&self) -> Option<Position> {
        self.tokens.0.values().min().copied()
    }

    /// Returns whether the database lacks an event, if the processor has handled it.
    #[must_use]
    pub fn lacks(&self, hash: u64, position: Position) -> bool {
        self.rows.covering(Segment::of_hash(hash)).is_some_and(|next| next <= position)
            || self.retried.contains(&(position, hash as u32))
    }

    /// Returns the first missing position in each part of the tokens that has one.
    fn rewound(&self, processor: &Processor, expected: &Expected) -> Positions {
        let first_missing = |part: Segment| {
            let rows = self.rows.0.iter().filter(|(row, _)| row.overlaps(part));
            let rows = rows.map(|(row, next)| expected.first_wanted(row.within(part), *next));
            let retried = self.retried.iter().find(|(_, hash)| part.holds((*hash).into()));
            rows.chain(retried.map(|(position, _)| *position)).min()
        };
        processor.token_items().filter_map(|item| Some((item.part, first_missing(item.part)?))).collect()
    }

    /// Returns a dead letter that may have been handled since the database lost earlier events of its sequence.
    fn early_dead_letter(&self, processor: &Processor, expected: &Expected, records: &[Record]) -> Option<Position> {
        let known: BTreeMap<_, _> =
            expected.retried.iter().rev().map(|it| ((it.position, it.hash), it.after)).collect();
        let has_dead_letter = super::dead_letter_finder(processor, Segment::ROOT);
        let is_early = |record: &&Record| {
            let next = self.rows.covering(Segment::of_hash(record.hash.into())).filter(|next| *next < record.position);
            let after = known.get(&(record.position, record.hash));
            next.is_some_and(|next| after.map_or_else(|| has_dead_letter(record), |after| next < *after))
        };
        records.iter().filter(|record| record.handled).find(is_early).map(|record| record.position)
    }

    /// Returns the records of the events that are neither handled nor set aside, and that the database has not lost.
    fn skipped(&self, processor: &Processor, records: &[Record]) -> Vec<Record> {
        let has_dead_letter = super::dead_letter_finder(processor, Segment::ROOT);
        let is_skipped = |record: &&Record| {
            !record.handled
                && !self.retried.contains(&(record.position, record.hash))
                && !has_dead_letter(record)
                && is_passed(processor, record.hash.into(), record.position)
        };
        records.iter().filter(is_skipped).copied().collect()
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoRows => write!(
                f,
                "evener_checkpoints has no rows of this processor, so the database is a new one or has lost that table"
            ),
            Self::Reset(from) => write!(f, "it is from before the processor's reset to position {from}"),
            Self::Skips => write!(f, "the log does not know which of the missing events were skipped"),
            Self::Order(at) => {
                write!(f, "the sequence of the retried event at position {at} may be out of order")
            }
            Self::Expired(at) => write!(f, "it lacks events from position {at} on, and some of them have expired"),
            Self::Deselected(at) => {
                write!(f, "it may lack the event at position {at}, which the processor no longer selects")
            }
        }
    }
}
