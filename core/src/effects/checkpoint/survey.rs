//! The survey before a reset: which events the database has committed, although the log does not record them as
//! handled. Their owner died before it could report them, or did not learn the outcome of their transaction.

use alloc::collections::{BTreeMap, BTreeSet};

use super::{Record, Row};
use crate::{
    common::Position,
    processor::{
        Processor,
        replay::{Committed, Span},
    },
    segment::Segment,
};

/// Whether each event that has a record is handled, by its position and hash.
type Records = BTreeMap<(Position, u32), bool>;

/// Compares the tables with the log. They must be read after a [claim](super::Checkpoint::claim) on all events, which
/// fences earlier handlers and replaces the rows of other logs.
#[must_use]
pub fn survey(processor: &Processor, rows: &[Row], records: &[Record]) -> Committed {
    let records: Records = records.iter().map(|record| ((record.position, record.hash), record.handled)).collect();
    let mut spans = BTreeSet::new();
    for item in processor.token_items() {
        for row in rows.iter().filter(|row| item.next < row.next && row.part.overlaps(item.part)) {
            let part = item.part.within(row.part);
            add_handled(Span { from: item.next, until: row.next, part }, &records, &mut spans);
        }
    }
    for (sequence, set_aside) in &processor.set_aside {
        let (hash, dead_letters) = (sequence.hash(), &set_aside.dead_letters);
        let next = rows.iter().find(|row| row.part.holds(hash)).map_or(Position(0), |row| row.next);
        // Dead letters that were not listed may lack a record although `next` has passed them.
        let is_passed =
            |position| position < next && !dead_letters.once_unlisted().any(|part| part.contains(&position));
        let is_handled = |at: &Position| records.get(&(*at, hash as u32)).copied().unwrap_or_else(|| is_passed(*at));
        let new =
            dead_letters.iter().filter(|dead_letter| !dead_letter.replaying).map(|dead_letter| dead_letter.position);
        let unlisted =
            dead_letters.once_unlisted().flat_map(|part| records.range((*part.start(), 0)..=(*part.end(), !0)));
        let unlisted = unlisted.map(|((position, _), _)| *position).filter(|at| dead_letters.is_unlisted(*at));
        let part = Segment::of_hash(hash);
        spans.extend(new.chain(unlisted).filter(is_handled).map(|from| Span { from, until: from.next(), part }));
    }
    Committed(spans)
}

/// Adds a span that the database has passed, without the events that it passed over.
fn add_handled(Span { mut from, until, part }: Span, records: &Records, spans: &mut BTreeSet<Span>) {
    let within = records.range((from, 0)..(until, 0));
    let gaps = within.filter(|((_, hash), handled)| !**handled && part.holds(u64::from(*hash)));
    for gap in gaps.map(|((position, _), _)| *position).chain([until]) {
        spans.extend((from < gap).then_some(Span { from, until: gap, part }));
        from = gap.next();
    }
}
