//! Reads the message `Event` without copying its texts and its payload.
//!
//! It accepts only events that are valid and stored as they are. All others are left to the complete decoder, which
//! normalizes them or describes their errors.

use evener_core::events::{DataKind, GivenId};
use prost::encoding::decode_varint;

use crate::{api::BorrowedEvent, cloudevent};

/// The wire type of fields that have a length.
pub(crate) const WITH_LENGTH: u8 = 2;

/// Reads and checks an event; returns `None` if it needs the complete decoder.
#[inline]
pub(crate) fn event(mut message: &[u8]) -> Option<BorrowedEvent<'_>> {
    let (mut event, mut id) = (BorrowedEvent::default(), "");
    while let Some((&key, mut rest)) = message.split_first() {
        let len = match *rest {
            [len @ ..0x80, ..] => rest.split_off_first().map(|_| len.into())?,
            _ => usize::try_from(decode_varint(&mut rest).ok()?).ok()?,
        };
        let value;
        (value, message) = rest.split_at_checked(len).filter(|_| key & 7 == WITH_LENGTH)?;
        let text = || str::from_utf8(value).ok();
        match key >> 3 {
            1 => id = text()?,
            2 => event.source = text()?,
            3 => event.kind = text()?,
            4 => event.stream = Some(text()?),
            5 => event.key = Some(text()?),
            6 => event.add_tag(text()?)?,
            field @ 7..=9 => event.descriptions[usize::from(field - 7)] = Some(text()?),
            11 if cloudevent::is_unchanged_json(value) => event.data = (DataKind::Json, value),
            12 => event.data = (DataKind::Binary, value),
            _ => return None,
        }
    }
    (event.id, event.given_id) = (cloudevent::derived_id(event.source, id), Some(GivenId::of(id)));
    let is_complete = ![id, event.source, event.kind].iter().any(|text| text.is_empty());
    (is_complete && cloudevent::check(&event).is_ok()).then_some(event)
}

#[cfg(test)]
mod tests {
    use evener_core::events::EventContent;
    use proptest::{collection::vec, prelude::*, sample::select};
    use prost::encoding::{WireType, encode_key, encode_varint};

    use super::*;
    use crate::wire::protobuf::values;

    const UUID: &str = "0192f0c1-7b5e-7abc-8def-0123456789ab";

    fn message(fields: &[(u32, Vec<u8>)]) -> Vec<u8> {
        let mut out = Vec::new();
        for (field, value) in fields {
            encode_key(*field, WireType::LengthDelimited, &mut out);
            encode_varint(value.len() as u64, &mut out);
            out.extend(value);
        }
        out
    }

    fn value() -> impl Strategy<Value = Vec<u8>> {
        let texts = ["", "a", "b", "ä", "7", " 7", "[\n1]", "a\u{1}", "\u{9b}", "2026-01-31T08:00:00Z", UUID];
        let long = [UUID.to_uppercase(), "9".repeat(200), "[".repeat(101) + &"]".repeat(101)];
        let texts = texts.map(String::from).into_iter().chain(long).map(String::into_bytes);
        select(texts.chain([vec![0xff]]).collect::<Vec<_>>())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5_000))]

        #[test]
        fn p10_what_it_accepts_the_complete_decoder_reads_the_same(
            fields in vec((prop_oneof![1..=13_u32, Just(6), Just(17)], value()), 0..4),
            changes in vec(any::<(prop::sample::Index, u8)>(), 0..2),
        ) {
            let required = (1..=3).map(|field| (field, b"x".to_vec()));
            let mut bytes = message(&required.chain(fields).collect::<Vec<_>>());
            changes.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
            if let Some(borrowed) = event(&bytes) {
                let complete = values::encoded_event(&bytes).unwrap();
                prop_assert_eq!((borrowed.digest(), borrowed.size()), (complete.digest(), complete.size()));
                prop_assert_eq!(borrowed.to_event(), complete);
            }
        }
    }

    #[test]
    fn usual_events_are_accepted_up_to_eight_tags() {
        let texts = [(1, UUID), (2, "/s"), (3, "t"), (4, "s"), (5, "k"), (7, "2026-01-31T08:00:00Z"), (11, "{}")];
        let mut fields: Vec<_> = texts.map(|(field, text)| (field, text.as_bytes().to_vec())).into();
        for tags in 0..=9 {
            assert_eq!(event(&message(&fields)).map(|event| event.tags().len()), (tags <= 8).then_some(tags));
            fields.push((6, format!("tag={tags}").into_bytes()));
        }
    }
}
