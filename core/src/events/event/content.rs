//! The content of an event in any form. The log is applied to encoded events, whose texts are not copied.

use alloc::{borrow::Cow, string::String};

use uuid::Uuid;

use super::{DataKind, Event, HYPHENATED};
use crate::{
    common::{EventPart, LimitExceeded, LimitName, Limits, Measured, hash},
    events::conceal::concealed,
};

/// The id of an event as its producer gave it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GivenId<'e> {
    /// A text.
    Text(&'e str),
    /// The canonical form of a UUID.
    Uuid(Uuid),
}

impl<'e> GivenId<'e> {
    /// Returns the id with this text: a UUID if the text is the canonical form of one.
    #[must_use]
    #[inline]
    pub fn of(text: &'e str) -> Self {
        // Other forms of a UUID have other lengths.
        let Ok(bytes) = <&[u8; HYPHENATED]>::try_from(text.as_bytes()) else { return Self::Text(text) };
        let has_upper_case = bytes.iter().fold(false, |found, byte| found | byte.is_ascii_uppercase());
        Uuid::try_parse_ascii(bytes).ok().filter(|_| !has_upper_case).map_or(Self::Text(text), Self::Uuid)
    }

    /// Returns the bytes of its text.
    #[must_use]
    pub const fn bytes(self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Uuid(_) => HYPHENATED,
        }
    }
}

impl From<GivenId<'_>> for String {
    fn from(given: GivenId<'_>) -> Self {
        match given {
            GivenId::Text(text) => text.into(),
            GivenId::Uuid(id) => Self::from(&*id.hyphenated().encode_lower(&mut Uuid::encode_buffer())),
        }
    }
}

/// The attributes and the payload of an event: see [`Event`].
pub trait EventContent {
    /// Returns [`Event::id`].
    fn id(&self) -> Uuid;
    /// Returns [`Event::given_id`].
    fn given_id(&self) -> Option<GivenId<'_>>;
    /// Returns [`Event::source`].
    fn source(&self) -> &str;
    /// Returns [`Event::kind`].
    fn kind(&self) -> &str;
    /// Returns [`Event::stream`].
    fn stream(&self) -> Option<&str>;
    /// Returns [`Event::key`].
    fn key(&self) -> Option<&str>;
    /// Returns [`Event::tags`].
    fn tags(&self) -> impl ExactSizeIterator<Item = &str> + Clone;
    /// Returns [`Event::time`], [`Event::content_type`] and [`Event::schema`].
    fn descriptions(&self) -> [Option<&str>; 3];
    /// Returns [`Event::extensions`].
    fn extensions(&self) -> impl ExactSizeIterator<Item = (&str, &str)>;
    /// Returns [`Event::key_id`].
    fn key_id(&self) -> u32;
    /// Returns [`Event::data_kind`] and [`Event::data`].
    fn data(&self) -> (DataKind, &[u8]);

    /// Returns [`Event::is_erased`].
    fn is_erased(&self) -> bool {
        self.key_id() == Event::ERASED_KEY && self.data().0 == DataKind::None && self.extensions().len() == 0
    }

    /// Returns a copy that owns its texts and its payload.
    fn to_event(&self) -> Event {
        let ([time, content_type, schema], (data_kind, data)) = (self.descriptions(), self.data());
        Event {
            id: self.id(),
            given_id: self.given_id().map(String::from),
            source: self.source().into(),
            kind: self.kind().into(),
            stream: self.stream().map(String::from),
            key: self.key().map(String::from),
            tags: self.tags().map(String::from).collect(),
            time: time.map(String::from),
            content_type: content_type.map(String::from),
            schema: schema.map(String::from),
            extensions: self.extensions().map(|(name, value)| (name.into(), value.into())).collect(),
            key_id: self.key_id(),
            data_kind,
            data: data.into(),
        }
    }

    /// Returns the bytes of its attributes and payload together.
    #[inline]
    fn size(&self) -> usize {
        16 + name_bytes(self).iter().map(|(_, bytes)| bytes).sum::<usize>()
            + self.tags().map(str::len).sum::<usize>()
            + self.extensions().map(|(name, value)| name.len() + value.len()).sum::<usize>()
            + self.data().1.len()
    }

    /// Checks that it keeps the limits, as the `nth` event of its append, from 0.
    ///
    /// # Errors
    ///
    /// The first limit that it exceeds.
    fn within(&self, limits: &Limits, nth: usize) -> Result<(), LimitExceeded> {
        let at = u32::try_from(nth).unwrap_or(u32::MAX);
        let of = |part| move || Measured::Event(part, at);
        let Limits { event_bytes_max, event_tags_max, tag_bytes_max, name_bytes_max, .. } = *limits;
        LimitExceeded::check(LimitName::EventBytes, event_bytes_max, self.size(), of(EventPart::Whole))?;
        LimitExceeded::check(LimitName::EventTags, event_tags_max, self.tags().len(), of(EventPart::Tags))?;
        for tag in self.tags() {
            LimitExceeded::check(LimitName::TagBytes, tag_bytes_max, tag.len(), of(EventPart::Tag))?;
        }
        for (part, bytes) in name_bytes(self) {
            LimitExceeded::check(LimitName::NameBytes, name_bytes_max, bytes, of(part))?;
        }
        let (count, count_max) = (self.extensions().len(), limits.event_extensions_max);
        LimitExceeded::check(LimitName::EventExtensions, count_max, count, of(EventPart::Extensions))?;
        for (name, value) in self.extensions() {
            LimitExceeded::check(LimitName::NameBytes, name_bytes_max, name.len(), of(EventPart::ExtensionName))?;
            LimitExceeded::check(LimitName::ExtensionBytes, limits.extension_bytes_max, value.len(), || {
                Measured::ExtensionValue(name.into(), at)
            })?;
        }
        Ok(())
    }

    /// Returns a number that is the same for two events with the same content, and practically never for others.
    fn digest(&self) -> u64 {
        if self.is_erased() {
            return Event::ERASED_DIGEST;
        }
        let mut digest = hash::Hasher::new();
        content(self, self.id(), self.given_id(), |part| digest.part(part));
        digest.finish()
    }

    /// Returns the digest of the attributes that its stub keeps. The two forms of a [bare id](Self::bare_id) are equal,
    /// and so are those of a tag or a key.
    fn stub_digest(&self) -> u64 {
        stub_digest(self, concealed)
    }

    /// Returns the digest of its stub as the marks of erasures had it up to version 0.5.0, which concealed nothing.
    #[doc(hidden)]
    fn former_stub_digest(&self) -> u64 {
        stub_digest(self, |name| Cow::Borrowed(name))
    }

    /// Returns the UUID that the event would have if it had been stored before ids followed from the source as well;
    /// `None` if it could not have been stored then.
    fn bare_id(&self) -> Option<Uuid> {
        let id = match self.given_id()? {
            GivenId::Uuid(id) => id,
            GivenId::Text(text) => Uuid::try_parse(text).ok().filter(|_| text.len() == HYPHENATED)?,
        };
        (id != self.id()).then_some(id)
    }

    /// Returns the digest that the event would have if it had been stored under `bare`, its [`bare_id`](Self::bare_id).
    fn bare_digest(&self, bare: Uuid) -> u64 {
        if self.is_erased() {
            return Event::ERASED_DIGEST;
        }
        let mut digest = hash::Hasher::new();
        content(self, bare, None, |part| digest.part(part));
        digest.finish()
    }
}

impl EventContent for Event {
    fn id(&self) -> Uuid {
        self.id
    }

    fn given_id(&self) -> Option<GivenId<'_>> {
        self.given_id.as_deref().map(GivenId::Text)
    }

    fn source(&self) -> &str {
        &self.source
    }

    fn kind(&self) -> &str {
        &self.kind
    }

    fn stream(&self) -> Option<&str> {
        self.stream.as_deref()
    }

    fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }

    fn tags(&self) -> impl ExactSizeIterator<Item = &str> + Clone {
        self.tags.iter().map(AsRef::as_ref)
    }

    fn descriptions(&self) -> [Option<&str>; 3] {
        [self.time.as_deref(), self.content_type.as_deref(), self.schema.as_deref()]
    }

    fn extensions(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.extensions.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    fn key_id(&self) -> u32 {
        self.key_id
    }

    fn data(&self) -> (DataKind, &[u8]) {
        (self.data_kind, &self.data)
    }
}

/// Returns the digest of an event's stub, with the key and the tags in a form.
fn stub_digest(event: &(impl EventContent + ?Sized), form: fn(&str) -> Cow<'_, str>) -> u64 {
    let mut digest = hash::Hasher::new();
    digest.part(Some(event.bare_id().unwrap_or_else(|| event.id()).as_bytes()));
    let key = event.key().map(form);
    let names = [Some(event.source()), Some(event.kind()), event.stream(), key.as_deref()];
    names.into_iter().chain(event.descriptions()).for_each(|text| digest.part(text.map(str::as_bytes)));
    event.tags().for_each(|tag| digest.part(Some(form(tag).as_bytes())));
    digest.finish()
}

/// Returns the bytes of those attributes of an event that are bounded like names.
#[inline]
fn name_bytes(event: &(impl EventContent + ?Sized)) -> [(EventPart, usize); 8] {
    let (bytes, [time, content_type, schema]) = (|text: Option<&str>| text.map_or(0, str::len), event.descriptions());
    [
        (EventPart::Id, event.given_id().map_or(0, GivenId::bytes)),
        (EventPart::Source, event.source().len()),
        (EventPart::Type, event.kind().len()),
        (EventPart::Stream, bytes(event.stream())),
        (EventPart::Key, bytes(event.key())),
        (EventPart::Time, bytes(time)),
        (EventPart::ContentType, bytes(content_type)),
        (EventPart::Schema, bytes(schema)),
    ]
}

/// Passes on the whole content of an event with this id, in parts. Two events that differ anywhere differ in their
/// parts: a fixed number of optional texts come first, and the counts of the rest precede it.
fn content(
    event: &(impl EventContent + ?Sized),
    id: Uuid,
    given_id: Option<GivenId<'_>>,
    mut part: impl FnMut(Option<&[u8]>),
) {
    for text in [Some(event.source()), Some(event.kind()), event.stream(), event.key()] {
        part(text.map(str::as_bytes));
    }
    match given_id {
        Some(GivenId::Uuid(id)) => part(Some(id.hyphenated().encode_lower(&mut Uuid::encode_buffer()).as_bytes())),
        Some(GivenId::Text(text)) => part(Some(text.as_bytes())),
        None => part(None),
    }
    for text in event.descriptions() {
        part(text.map(str::as_bytes));
    }
    let (tags, extensions, (data_kind, data)) = (event.tags(), event.extensions(), event.data());
    let mut numbers = [0; 37];
    numbers[..16].copy_from_slice(id.as_bytes());
    numbers[16..24].copy_from_slice(&(tags.len() as u64).to_le_bytes());
    numbers[24..32].copy_from_slice(&(extensions.len() as u64).to_le_bytes());
    numbers[32..36].copy_from_slice(&event.key_id().to_le_bytes());
    numbers[36] = match data_kind {
        DataKind::None => 0,
        DataKind::Json => 1,
        DataKind::Binary => 2,
    };
    part(Some(&numbers));
    tags.for_each(|tag| part(Some(tag.as_bytes())));
    for (name, value) in extensions {
        part(Some(name.as_bytes()));
        part(Some(value.as_bytes()));
    }
    part(Some(data));
}

#[cfg(test)]
mod tests {
    use alloc::{vec, vec::Vec};

    use proptest::{collection::vec, option, prelude::*, sample::select};

    use super::*;

    /// Returns what [`content`] passes on, as one text in which all parts are distinguishable.
    fn input(event: &Event) -> Vec<u8> {
        let mut all = Vec::new();
        content(event, event.id, event.given_id(), |part| match part {
            Some(bytes) => {
                all.push(1);
                all.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
                all.extend_from_slice(bytes);
            }
            None => all.push(0),
        });
        all
    }

    /// Generates few short texts, so that events differ mostly in where the texts are.
    fn any_event() -> impl Strategy<Value = Event> {
        let text = || select(vec!["", "a", "5"]).prop_map(String::from);
        let texts = || option::of(text());
        let kind = select(vec![DataKind::None, DataKind::Json, DataKind::Binary]);
        (
            (0..2_u128, text(), text(), texts(), texts(), texts(), texts(), texts(), texts()),
            (vec(text(), 0..3), vec((text(), text()), 0..3), 0..2_u32, kind, text()),
        )
            .prop_map(|((id, source, kind, stream, key, given_id, time, content_type, schema), rest)| {
                let (tags, extensions, key_id, data_kind, data) = rest;
                let (id, data) = (Uuid::from_u128(id), data.into_bytes());
                let named = Event { id, given_id, source, kind, stream, key, ..Event::default() };
                Event { tags, time, content_type, schema, extensions, key_id, data_kind, data, ..named }
            })
    }

    proptest! {
        #[test]
        fn p3_events_that_differ_have_different_digest_inputs(one in any_event(), other in any_event()) {
            prop_assert_eq!(input(&one) == input(&other), one == other);
        }
    }

    #[test]
    fn p3_moving_a_value_to_another_field_changes_the_digest() {
        let event = Event { kind: "k".into(), data: b"5".to_vec(), data_kind: DataKind::Json, ..Event::default() };
        let pair = || vec![("a".into(), "b".into())];
        let texts = |texts: &[&str]| texts.iter().map(|text| String::from(*text)).collect::<Vec<_>>();
        let others = [
            Event { data_kind: DataKind::Binary, ..event.clone() },
            Event { tags: texts(&["a", "b"]), ..event.clone() },
            Event { extensions: pair(), ..event.clone() },
            Event { tags: texts(&["a", "b", "5"]), data: Vec::new(), ..event.clone() },
            Event { key_id: 1, ..event.clone() },
        ];
        let mut digests: Vec<u64> = others.iter().chain([&event]).map(Event::digest).collect();
        digests.sort_unstable();
        digests.dedup();
        assert_eq!(digests.len(), others.len() + 1);
    }
}
