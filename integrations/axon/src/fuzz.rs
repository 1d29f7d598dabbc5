//! The decoders of the events that Axon applications send, for fuzz tests.

use evener::{Position, Revision, event::Stored};
use evener_core::common::{Timestamp, fuzz::Decoder};
use prost::Message;

use crate::{
    mapping::{
        dcb,
        event::{self, Mapped},
    },
    proto::{
        MetaDataValue, SerializedObject,
        event::{
            Event,
            dcb::{Tag, TaggedEvent},
        },
        meta_data_value::Data,
    },
};

/// Returns the decoders of the aggregate store and of the DCB store.
#[must_use]
pub fn decoders() -> Vec<Decoder> {
    vec![Decoder::new("axon-event", event, events), Decoder::new("axon-tagged", tagged, tagged_events)]
}

fn stored(Mapped { event, sequence }: Mapped) -> Stored {
    let revision = event.stream.is_some().then_some(Revision(sequence.cast_unsigned()));
    Stored { position: Position(0), revision, recorded: Timestamp(1), event }
}

fn event(bytes: &[u8]) {
    let Ok(sent) = Event::decode(bytes) else { return };
    let read = event::from_stored(stored(event::to_stored(sent.clone())));
    assert_eq!(read.meta_data.len(), sent.meta_data.len(), "no metadata is lost");
    // Values may be NaN, which equals nothing.
    let without_metadata = |event| Event { meta_data: Default::default(), ..event };
    assert_eq!(without_metadata(read), without_metadata(sent), "an event round-trips");
}

fn events() -> Vec<Vec<u8>> {
    let payload = SerializedObject { r#type: "t".into(), revision: "1".into(), data: r#"{"cents":100}"#.into() };
    let values = [
        Data::TextValue("t".into()),
        Data::NumberValue(7),
        Data::BooleanValue(true),
        Data::DoubleValue(1.5),
        Data::BytesValue(payload.clone()),
    ];
    let sample = |data| Event {
        message_identifier: "m".into(),
        aggregate_identifier: "a".into(),
        aggregate_sequence_number: 3,
        aggregate_type: "Account".into(),
        timestamp: 1_767_225_600_000,
        payload: Some(payload.clone()),
        meta_data: [("traceId".to_owned(), MetaDataValue { data: Some(data) })].into(),
        snapshot: false,
    };
    values.map(|data| sample(data).encode_to_vec()).into()
}

fn tagged(bytes: &[u8]) {
    let Ok(sent) = TaggedEvent::decode(bytes) else { return };
    let stored = stored(dcb::to_stored(sent.clone()));
    assert!(stored.event.tags.iter().all(|tag| sent.tag.contains(&dcb::tag(tag))), "tags round-trip");
    assert_eq!(dcb::from_stored(stored).event, Some(sent.event.unwrap_or_default()), "an event round-trips");
}

fn tagged_events() -> Vec<Vec<u8>> {
    let event = crate::proto::event::dcb::Event {
        identifier: "m".into(),
        timestamp: 1_767_225_600_000,
        name: "t".into(),
        version: "1".into(),
        payload: "<a/>".into(),
        metadata: [("traceId".to_owned(), "t".to_owned())].into(),
    };
    vec![TaggedEvent { event: Some(event), tag: vec![Tag { key: "k".into(), value: "a=b".into() }] }.encode_to_vec()]
}
