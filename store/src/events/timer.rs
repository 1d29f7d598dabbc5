//! The data of a timer's [record]: the row of an append (2 bytes, little-endian), and its
//! body as in [`payload`](crate::encoding::payload).

use std::io;

use evener_core::{
    command::Command,
    common::{ContextId, Position},
    events::{
        Criteria, Event,
        append::{Append, Expect, Refusal, Request, Stamp},
        timer::{Recurrence, TimerChange, record, revisions, transfer},
    },
};
use uuid::Uuid;

use crate::{
    EventReader,
    encoding::{codec::DecodeError, payload::EncodedCommand},
    index::Wanted,
};

/// What a record says about its timer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredTimer {
    /// What it appends.
    pub append: Request,
    /// The [revisions] of its expected streams, as a renewal has counted them. Before the first, the position is 0.
    pub counted: Stamp,
    /// When it recurs.
    pub recurrence: Option<Recurrence>,
    /// The delay before its first occurrence, in milliseconds, if it was set with one.
    pub start_delay_ms: Option<u64>,
    /// Whether it is from an export, which has its due time in place of that delay.
    pub is_imported: bool,
}

/// Returns the record of a change of a timer.
#[must_use]
pub fn to_record(id: Uuid, context: ContextId, change: &TimerChange) -> Event {
    let timer = change.set.as_ref().map(|timer| {
        let uncounted = Stamp { checked_to: Position(0), heads: vec![None; timer.expect.len()] };
        (&timer.event, record_data(&timer.append(context), &uncounted))
    });
    record::completed(record::new(id, context, &change.key, timer), change)
}

/// Returns the data of the record of a timer that makes this append.
#[must_use]
pub fn record_data(append: &Request, counted: &Stamp) -> Vec<u8> {
    let command = EncodedCommand::append(append, counted);
    let (row, body) = command.parts();
    [&row.to_le_bytes()[..], body].concat()
}

/// Returns a timer of this context; `None` if its record is erased.
pub fn from_record(context: ContextId, record: &Event) -> Result<Option<StoredTimer>, DecodeError> {
    let broken = || DecodeError::Invalid { what: "the record of a timer", cause: "it has no append".into() };
    if record.is_erased() {
        return Ok(None);
    }
    let (row, body) = record.data.split_first_chunk().ok_or_else(broken)?;
    let command = EncodedCommand::from_parts(u16::from_le_bytes(*row), body.to_vec().into()).decode()?;
    let Command::Append(Append { checked_to, conditions, expect, events, .. }) = command else { return Err(broken()) };
    let (expect, heads) = expect.into_iter().unzip();
    let append = Request { context, conditions, expect, events, ..Request::default() };
    let (recurrence, start_delay_ms) = (record::recurrence(record), record::start_delay_ms(record));
    let is_imported = transfer::exported_as_of(record).is_some();
    Ok(Some(StoredTimer { append, counted: Stamp { checked_to, heads }, recurrence, start_delay_ms, is_imported }))
}

impl StoredTimer {
    /// Returns whether its conditions or expected revisions depend on events before a position.
    #[must_use]
    pub fn needs_events_before(&self, position: Position) -> bool {
        self.append.conditions.iter().any(|condition| condition.marker < position)
            || (!self.append.expect.is_empty() && self.counted.checked_to < position)
    }

    /// Counts its streams up to the head. Returns the append that has the same outcome as its own would have if no
    /// stub had been dropped since it was set, or the refusal for a stream that has passed its revision.
    pub fn update(&mut self, events: &EventReader) -> io::Result<Result<Request, Refusal>> {
        let (mut append, context) = (self.append.clone(), self.append.context);
        // Timers that need events are renewed before those are dropped.
        append.conditions.iter_mut().for_each(|it| it.marker = it.marker.max(events.first(context)));
        if append.expect.is_empty() {
            return Ok(Ok(append));
        }
        let view = events.view_of(context);
        let uncounted = self.counted.checked_to..view.head(context);
        for (Expect { stream, at }, head) in append.expect.iter_mut().zip(&mut self.counted.heads) {
            let shown = revisions::length(view.stream_head(context, stream)?);
            let wanted = Wanted { context, criteria: &Criteria::ANY, stream: Some(stream), backwards: false };
            let later = events.index.matches(wanted, uncounted.clone()).map(|found| Ok(found?.len() as u64));
            let counted = match uncounted.start {
                Position(0) => shown,
                _ => revisions::length(*head) + later.sum::<io::Result<u64>>()?,
            };
            *head = revisions::head(counted);
            match revisions::translated(*at, counted, shown) {
                Some(translated) => *at = translated,
                None => return Ok(Err(Refusal::Revision { stream: stream.clone(), expected: *at, actual: *head })),
            }
        }
        self.counted.checked_to = uncounted.end;
        Ok(Ok(append))
    }
}

#[cfg(test)]
mod tests {
    use evener_core::{
        common::Timestamp,
        events::{
            DataKind,
            append::{Condition, Expected},
            timer::{Due, NewTimer},
        },
    };

    use super::*;

    #[test]
    fn a_record_keeps_its_bytes_and_returns_its_append() {
        let (stream, tags, data) = (Some("s".into()), vec!["t".into()], b"7".to_vec());
        let event = Event { kind: "k".into(), stream, tags, data_kind: DataKind::Json, data, ..Event::default() };
        let conditions = vec![Condition { criteria: Criteria::types(["paid"]), marker: Position(3) }];
        let expect = vec![Expect { stream: "s".into(), at: Expected::NoStream }];
        let timer = NewTimer { due: Due::At(Timestamp(1)), event, conditions, expect };
        let (context, change) = (ContextId(9), TimerChange::new("key".into(), Some(timer.clone())));
        let record = to_record(Uuid::from_u128(1), context, &change);
        let hex = record.data.iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02x}"));
        let golden = "020000000000000000000000000000000000000f010101010470616964000301\
                      01730100000000000000000000000000000000000101016b01730101740037";
        assert_eq!(hex, golden);
        assert!(record.size() <= change.bytes());
        assert_eq!(from_record(context, &record).unwrap().unwrap().append, timer.append(context));
        assert_eq!(from_record(context, &record.into_stub()), Ok(None));
    }
}
