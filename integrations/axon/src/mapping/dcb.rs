//! Events, tags and criteria of the DCB store. An event is stored like one without an aggregate, plus its tags.

use std::collections::HashSet;

use evener::{Criteria, Criterion, event::Stored};

use super::{
    event::{self, Mapped, REVISION},
    metadata, text,
};
use crate::proto::{
    MetaDataValue, SerializedObject,
    event::{
        Event,
        dcb::{self, SequencedEvent, Tag, TaggedEvent},
    },
    meta_data_value::Data,
};

/// The version of events that came through other interfaces: Axon 5 rejects an empty one, and this is its default.
const DEFAULT_VERSION: &str = "0.0.1";

/// Returns the stored form of an event.
pub(crate) fn to_stored(tagged: TaggedEvent) -> Mapped {
    let dcb::Event { identifier, timestamp, name, version, payload, metadata } = tagged.event.unwrap_or_default();
    let empty_version = version.is_empty().then(|| (REVISION.to_owned(), "\"\"".to_owned()));
    let typed = |(key, text)| (key, MetaDataValue { data: Some(Data::TextValue(text)) });
    let mut mapped = event::to_stored(Event {
        message_identifier: identifier,
        timestamp,
        payload: Some(SerializedObject { r#type: name, revision: version, data: payload }),
        meta_data: metadata.into_iter().map(typed).collect(),
        ..Event::default()
    });
    mapped.event.extensions.extend(empty_version);
    mapped.event.tags = stored_tags(&tagged.tag);
    mapped
}

/// Returns an event as it was sent, without its tags.
pub(crate) fn from_stored(stored: Stored) -> SequencedEvent {
    let version = event::string(&stored.event.extensions, REVISION).unwrap_or_else(|| DEFAULT_VERSION.into());
    let sequence = stored.position.0.cast_signed();
    let Event { message_identifier: identifier, timestamp, payload, meta_data, .. } = event::from_stored(stored);
    let SerializedObject { r#type: name, data: payload, .. } = payload.unwrap_or_default();
    let metadata = meta_data.into_iter().filter_map(|(key, value)| Some((key, metadata::to_text(value)?))).collect();
    SequencedEvent { sequence, event: Some(dcb::Event { identifier, timestamp, name, version, payload, metadata }) }
}

/// Returns a tag as it was sent.
pub(crate) fn tag(stored: &str) -> Tag {
    let (key, value) = stored.split_once('=').unwrap_or((stored, ""));
    Tag { key: text::unescape(key).into(), value: text::unescape(value).into() }
}

/// Returns the criteria that match the stored forms of the same events.
pub(crate) fn criteria(items: Vec<dcb::Criterion>) -> Criteria {
    let items = items.into_iter().map(|item| item.tags_and_names.unwrap_or_default());
    let types = |names: &[String]| names.iter().map(|name| text::name(name)).collect();
    Criteria(items.map(|item| Criterion { types: types(&item.name), tags: stored_tags(&item.tag) }).collect())
}

fn stored_tags(tags: &[Tag]) -> Vec<String> {
    let mut seen = HashSet::new();
    let unique = tags.iter().filter(|tag| seen.insert((&tag.key[..], &tag.value[..])));
    unique.map(|tag| format!("{}={}", text::escape(&tag.key, Some('=')), text::escape(&tag.value, None))).collect()
}
