//! An event with the id that it is stored under, without a change of the event.

use evener_core::events::{DataKind, Event, EventContent, GivenId, append::Request};
use uuid::Uuid;

use super::{derived_id, request_id};

/// An event as [`identify`](super::identify) would make it. A UUID that becomes its given id is not turned into a text,
/// which the check and the encoding would each have to parse again.
#[derive(Clone, Copy, Debug)]
pub struct Identified<'e> {
    id: Uuid,
    event: &'e Event,
}

impl<'e> Identified<'e> {
    pub(super) fn new(event: &'e Event) -> Self {
        let derived = || derived_id(&event.source, event.id.hyphenated().encode_lower(&mut Uuid::encode_buffer()));
        Self { id: if event.given_id.is_some() { event.id } else { derived() }, event }
    }

    /// Returns an append as [`identify_append`](super::identify_append) would make it.
    pub fn append(of: &'e Request) -> Request<Self> {
        let events: Vec<_> = of.events.iter().map(Self::new).collect();
        Request {
            context: of.context,
            request: if of.request.is_nil() { request_id(&events) } else { of.request },
            conditions: of.conditions.clone(),
            expect: of.expect.clone(),
            events,
            tracking: of.tracking.clone(),
        }
    }
}

impl EventContent for Identified<'_> {
    fn id(&self) -> Uuid {
        self.id
    }

    fn given_id(&self) -> Option<GivenId<'_>> {
        Some(self.event.given_id().unwrap_or(GivenId::Uuid(self.event.id)))
    }

    fn source(&self) -> &str {
        self.event.source()
    }

    fn kind(&self) -> &str {
        self.event.kind()
    }

    fn stream(&self) -> Option<&str> {
        self.event.stream()
    }

    fn key(&self) -> Option<&str> {
        self.event.key()
    }

    fn tags(&self) -> impl ExactSizeIterator<Item = &str> + Clone {
        self.event.tags()
    }

    fn descriptions(&self) -> [Option<&str>; 3] {
        self.event.descriptions()
    }

    fn extensions(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.event.extensions()
    }

    fn key_id(&self) -> u32 {
        self.event.key_id()
    }

    fn data(&self) -> (DataKind, &[u8]) {
        self.event.data()
    }
}

#[cfg(test)]
mod tests {
    use evener_core::{
        common::ContextId,
        events::{
            append::{Condition, Expect, Expected, Stamp},
            tracking::Tracking,
        },
    };
    use evener_store::encoding::payload::EncodedCommand;

    use super::*;
    use crate::cloudevent::identify_append;

    #[test]
    fn p3_an_append_has_the_same_ids_and_bytes_whether_or_not_its_events_are_changed() {
        let text = |text: &str| Some(text.to_owned());
        let bare = Event {
            id: Uuid::from_u128(0xabc),
            given_id: None,
            source: "/s".into(),
            kind: "t".into(),
            stream: text("stream"),
            key: text("key"),
            tags: vec!["a".into(), "b".into()],
            time: text("2026-01-01T00:00:00Z"),
            content_type: text("application/json"),
            schema: text("urn:schema"),
            extensions: vec![("name".into(), "1".into())],
            key_id: 7,
            data_kind: DataKind::Json,
            data: b"{}".to_vec(),
        };
        let given = [None, text("first"), text("00000000-0000-0000-0000-000000000def")];
        for request in [Uuid::nil(), Uuid::max()] {
            let original = Request {
                context: ContextId(9),
                request,
                conditions: vec![Condition::default()],
                expect: vec![Expect { stream: "stream".into(), at: Expected::NoStream }],
                events: given.clone().map(|given_id| Event { given_id, ..bare.clone() }).into(),
                tracking: Some(Tracking { source: "file".into(), position: 3 }),
            };
            let (mut changed, identified) = (original.clone(), Identified::append(&original));
            identify_append(&mut changed);
            assert_eq!(identified.owned(), changed);
            let stamp = Stamp { heads: vec![None], ..Stamp::default() };
            let encoded = [EncodedCommand::append(&identified, &stamp), EncodedCommand::append(&changed, &stamp)];
            assert_eq!(encoded[0].parts(), encoded[1].parts());
            for (one, other) in identified.events.iter().zip(&changed.events) {
                assert_eq!((one.digest(), one.bare_id(), one.size()), (other.digest(), other.bare_id(), other.size()));
            }
        }
    }
}
