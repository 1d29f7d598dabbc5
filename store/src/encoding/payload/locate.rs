//! Finds an event in a payload of which only the necessary parts are read.

use std::ops::Range;

use bytes::Bytes;

use super::{APPEND_ROW, ENTRY_HEAD, ENTRY_ROW, KIND_APPEND, KIND_EMIT, REQUEST, kind_of, number, version_of};
use crate::encoding::varint;

/// The bytes of the longest varint.
const VARINT_BYTES_MAX: usize = 10;

/// Returns the range of the `nth` event of a command. `read` returns a range of the payload, or `None` if it cannot.
/// The payload must be one that was applied: only its bounds are checked.
pub(crate) fn locate_event(
    mut read: impl FnMut(Range<usize>) -> Option<Bytes>,
    command: usize,
    nth: usize,
) -> Option<Range<usize>> {
    let commands = number(&read(0..ENTRY_HEAD)?, ENTRY_HEAD - 4);
    let (row, bodies) = (ENTRY_HEAD + command * ENTRY_ROW, ENTRY_HEAD + commands * ENTRY_ROW);
    // The end of the previous body is in the four bytes before the row.
    let rows = read(row - 4..row + ENTRY_ROW).filter(|_| command < commands)?;
    let kind = u16::from_le_bytes([rows[4], rows[5]]);
    let mut body = bodies + if command == 0 { 0 } else { number(&rows, 0) }..bodies + number(&rows, 6);
    let mut take_number = |body: &mut Range<usize>| {
        let bytes = read(body.start..body.end.min(body.start.checked_add(VARINT_BYTES_MAX)?))?;
        let mut rest = &bytes[..];
        let number = varint::decode(&mut rest).ok()?;
        body.start += bytes.len() - rest.len();
        Some(usize::try_from(number).unwrap_or(usize::MAX))
    };
    let has_emit_head = match kind_of(kind) {
        KIND_APPEND => false,
        KIND_EMIT => true,
        _ => return None,
    };
    // Skips the fields of the command and, for emitted events, the head before their append. Each has its length first.
    for _ in 0..u8::from(version_of(kind) > 0) + u8::from(has_emit_head) {
        let skipped = take_number(&mut body)?;
        body.start = body.start.checked_add(skipped)?;
    }
    body.start = body.start.checked_add(REQUEST)?;
    let (_checked_to, preconditions) = (take_number(&mut body)?, take_number(&mut body)?);
    let count = take_number(&mut body).filter(|count| (nth + 1..=body.len()).contains(count))?;
    let events = (body.start + (count - 1) * APPEND_ROW).checked_add(preconditions).filter(|at| *at <= body.end)?;
    let mut end = |before: usize| match before {
        0 => Some(events),
        _ if before == count => Some(body.end),
        _ => {
            let at = body.start + (before - 1) * APPEND_ROW;
            Some(events + number(&read(at..at + APPEND_ROW)?, 0))
        }
    };
    Some(end(nth)?..end(nth + 1)?)
}

#[cfg(test)]
mod tests {
    use evener_core::{
        command::Command,
        events::{append::Condition, tracking::Tracking},
    };
    use proptest::prelude::*;

    use super::*;
    use crate::{
        encoding::payload::{Payload, encode_entry},
        testing::samples::{self, Log},
    };

    fn read_from(payload: &Bytes) -> impl FnMut(Range<usize>) -> Option<Bytes> {
        |range| payload.get(range).map(|part| payload.slice_ref(part))
    }

    proptest! {
        #[test]
        fn an_event_is_found_as_in_the_whole_payload(entries in samples::entries(), has_more: bool) {
            for (.., mut entry, _) in Log::new(entries).entries {
                if has_more && let Some(Command::Append(append)) = entry.commands.first_mut() {
                    append.conditions.push(Condition::default());
                    append.tracking = Some(Tracking { source: "s".repeat(200), position: 7 });
                }
                let bytes = encode_entry(&entry);
                for (command, nth) in (0..6).flat_map(|command| (0..6).map(move |nth| (command, nth))) {
                    let events = Payload::parse(&bytes).unwrap().events(command).ok().flatten();
                    let expected = events.and_then(|events| events.bytes(nth).ok());
                    let found = locate_event(read_from(&bytes), command, nth);
                    prop_assert_eq!(found.map(|range| &bytes[range]), expected);
                }
            }
        }

        #[test]
        fn p10_a_changed_payload_causes_no_panic(entries in samples::entries(), at: prop::sample::Index, byte: u8) {
            for (.., entry, _) in Log::new(entries).entries {
                let mut bytes = encode_entry(&entry).to_vec();
                *at.get_mut(&mut bytes) = byte;
                let bytes = Bytes::from(bytes);
                (0..16).for_each(|nth| _ = locate_event(read_from(&bytes), nth / 4, nth % 4));
            }
        }
    }
}
