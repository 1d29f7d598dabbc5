//! The data of a timer's [record]: the row of an append (2 bytes, little-endian), and its
//! body as in [`payload`](crate::payload).

use evener_core::{
    append::{Append, Request, Stamp},
    command::Command,
    event::Event,
    id::{ContextId, Position},
    timer::{TimerChange, record},
};
use uuid::Uuid;

use crate::{codec::DecodeError, payload::EncodedCommand};

/// Returns the record of a change of a timer.
#[must_use]
pub fn to_record(id: Uuid, context: ContextId, change: &TimerChange) -> Event {
    let timer = change.set.as_ref().map(|timer| (&timer.event, record_data(&timer.append(context))));
    record::new(id, context, &change.key, timer)
}

/// Returns the data of the record of a timer that makes this append.
#[must_use]
pub fn record_data(append: &Request) -> Vec<u8> {
    let stamp = Stamp { checked_to: Position(0), heads: vec![None; append.expect.len()] };
    let command = EncodedCommand::append(append, &stamp);
    let (row, body) = command.parts();
    [&row.to_le_bytes()[..], body].concat()
}

/// Returns the append of a timer of this context; `None` if its record is erased.
pub fn from_record(context: ContextId, record: &Event) -> Result<Option<Request>, DecodeError> {
    let broken = || DecodeError::Invalid { what: "the record of a timer", cause: "it has no append".into() };
    if record.is_erased() {
        return Ok(None);
    }
    let (row, body) = record.data.split_first_chunk().ok_or_else(broken)?;
    let command = EncodedCommand::from_parts(u16::from_le_bytes(*row), body.to_vec().into()).decode()?;
    let Command::Append(Append { conditions, expect, events, .. }) = command else { return Err(broken()) };
    let expect = expect.into_iter().map(|(expect, _)| expect).collect();
    Ok(Some(Request { context, conditions, expect, events, ..Request::default() }))
}

#[cfg(test)]
mod tests {
    use evener_core::{
        append::{Condition, Expect, Expected},
        criteria::Criteria,
        event::DataKind,
        time::Timestamp,
        timer::{Due, NewTimer},
    };

    use super::*;

    #[test]
    fn a_record_keeps_its_bytes_and_returns_its_append() {
        let (stream, tags, data) = (Some("s".into()), vec!["t".into()], b"7".to_vec());
        let event = Event { kind: "k".into(), stream, tags, data_kind: DataKind::Json, data, ..Event::default() };
        let conditions = vec![Condition { criteria: Criteria::types(["paid"]), marker: Position(3) }];
        let expect = vec![Expect { stream: "s".into(), at: Expected::NoStream }];
        let timer = NewTimer { due: Due::At(Timestamp(1)), event, conditions, expect };
        let (context, change) = (ContextId(9), TimerChange { key: "key".into(), set: Some(timer.clone()) });
        let record = to_record(Uuid::from_u128(1), context, &change);
        let hex = record.data.iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02x}"));
        let golden = "020000000000000000000000000000000000000f010101010470616964000301\
                      01730100000000000000000000000000000000000101016b01730101740037";
        assert_eq!(hex, golden);
        assert!(record.size() <= change.bytes());
        assert_eq!(from_record(context, &record), Ok(Some(timer.append(context))));
        assert_eq!(from_record(context, &record.into_stub()), Ok(None));
    }
}
