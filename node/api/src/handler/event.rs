//! The trait of event types, and the encoding of their values in the log.

mod event_type;

use std::{borrow::Cow, fmt::Display, ops::Deref, sync::Arc};

use evener_core::{
    common::Position,
    events::{DataKind, Event as RawEvent},
};
use serde::{Serialize, de::DeserializeOwned, ser::Error as _};
use uuid::Uuid;

pub(crate) use self::event_type::EventType;
use super::{
    codec::{CodecError, EncodedPayload},
    error, payload,
};
use crate::{
    event::{LogEvent, Stored},
    former_types,
};

/// A type whose values a program can append and handle. Implement it with `#[derive(Event, Serialize, Deserialize)]`.
///
/// ```
/// use evener::prelude::*;
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(key = account, tags(account))]
/// enum Account {
///     #[event(name = "account.opened.v1")]
///     Opened { account: u64 },
///     #[event(name = "account.credited.v1")]
///     Credited { account: u64, cents: i64 },
/// }
///
/// let event = Account::Credited { account: 7, cents: 100 };
/// assert_eq!(event.name(), "account.credited.v1");
/// assert_eq!(event.key().as_deref(), Some("7"));
/// assert_eq!(event.tags(), ["account=7"]);
/// assert_eq!(Account::NAMES, ["account.opened.v1", "account.credited.v1"]);
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an event",
    label = "not an event",
    note = "add `#[derive(Event, Serialize, Deserialize)]` and `#[event(name = \"…\")]` to it",
    note = "the first parameter of a handler is its event; `Meta`, `Position` and the like come after it"
)]
pub trait Event: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The event types of its variants, in order.
    const NAMES: &'static [&'static str];

    /// The event types that are read as this type: its own, and those of its earlier forms.
    const READS: &'static [&'static str] = Self::NAMES;

    /// Returns the event type of this value.
    fn name(&self) -> &'static str;

    /// Returns the key of its sequence, if events are not ordered by stream.
    fn key(&self) -> Option<Cow<'_, str>>;

    /// Returns its tags, `name=value` by convention: decisions and reads find it by them.
    fn tags(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the names of the tags that it and its earlier forms declare; `None` if they are not known.
    #[doc(hidden)]
    fn declared_tag_names() -> Option<Vec<&'static str>> {
        None
    }

    /// Writes the payload with the type's codec; returns `None` if it is JSON.
    #[doc(hidden)]
    fn encode_with_codec(&self) -> Option<Result<EncodedPayload, CodecError>> {
        None
    }

    /// Reads a binary payload with the type's codec; returns `None` if it has none.
    #[doc(hidden)]
    fn decode_with_codec(_: &[u8]) -> Option<Result<Self, CodecError>> {
        None
    }

    /// Reads an event that was stored in an earlier form; returns `None` for any other.
    #[doc(hidden)]
    fn from_earlier(_: &Encoded<'_>) -> Option<Result<Self, error::Error>> {
        None
    }

    /// Reads an event that was stored as one and is several now; returns `None` for any other.
    #[doc(hidden)]
    fn several_from_earlier(_: &Encoded<'_>) -> Option<Result<Vec<Self>, error::Error>> {
        None
    }
}

/// Encodes an event. The payload does not contain the name of the enum variant: the event type identifies it, and a
/// struct with the same event type can decode it.
///
/// # Errors
/// If the value cannot be written as JSON, such as NaN or a map with keys that are not strings, or its codec
/// refuses it.
pub fn encode<E: Event>(event: &E, id: Uuid, source: &str, stream: Option<&str>) -> serde_json::Result<RawEvent> {
    EventType::of::<E>().register();
    let (data_kind, content_type, data) = match event.encode_with_codec() {
        None => (DataKind::Json, None, payload::write(event)?),
        Some(encoded) => {
            let EncodedPayload { content_type, data } = encoded.map_err(serde_json::Error::custom)?;
            (DataKind::Binary, Some(content_type.to_owned()), data)
        }
    };
    Ok(RawEvent {
        id,
        source: source.to_owned(),
        kind: event.name().to_owned(),
        stream: stream.map(str::to_owned),
        key: event.key().map(Cow::into_owned),
        tags: event.tags(),
        data_kind,
        content_type,
        extensions: former_types::extensions(&former_names::<E>(event.name(), data_kind, &data)),
        data,
        ..RawEvent::default()
    })
}

/// Returns the earlier types that are read as the type `name` of `E`, given the payload of such an event.
fn former_names<E: Event>(name: &str, data_kind: DataKind, data: &[u8]) -> Vec<&'static str> {
    let becomes_it = |kind: &&str| {
        // Only its conversion knows which variant of an enum an earlier type becomes.
        let converted = || E::from_earlier(&Encoded { position: Position(0), kind, data_kind, data });
        E::NAMES.len() == 1
            || without_version(kind) == without_version(name)
            || converted().is_some_and(|read| read.is_ok_and(|event| event.name() == name))
    };
    E::READS.iter().copied().filter(|kind| !E::NAMES.contains(kind)).filter(becomes_it).collect()
}

/// Returns the name of a type without an ending such as `.v2`.
fn without_version(name: &str) -> &str {
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    name.rsplit_once(".v").filter(|(_, version)| is_number(version)).map_or(name, |(stem, _)| stem)
}

/// Decodes a stored event, including one that was stored in an earlier form. It may have become several events, or
/// none.
///
/// # Errors
/// If its type or payload is not one of `E`. A retry will not help, so the error sets the event aside.
pub fn decode<E: Event>(stored: &LogEvent) -> Result<Decoded<E>, error::Error> {
    Encoded::from(stored).decode()
}

/// Decodes an event that was read from the log. The prelude exports this trait, so that it is a method of [`Stored`].
pub trait Decode {
    /// Returns the event as a type of the program, even if it was stored in an earlier form.
    ///
    /// ```
    /// # use evener::prelude::*;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result {
    /// #[derive(Event, Serialize, Deserialize)]
    /// #[event(name = "account.credited.v1")]
    /// struct Credited { cents: i64 }
    ///
    /// # let node = Node::ephemeral().start().await?;
    /// node.append("account-7", [Credited { cents: 100 }]).await?;
    /// let read = node.read(Criteria::types(["account.credited.v1"])).await?;
    /// assert_eq!(read.events[0].decode::<Credited>()?.cents, 100);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If its type or payload is not one of `E`, or if it is read as several events: [`decode`] returns them.
    fn decode<E: Event>(&self) -> Result<E, error::Error>;
}

impl Decode for Stored {
    fn decode<E: Event>(&self) -> Result<E, error::Error> {
        let encoded = Encoded::from(self);
        if self.event.is_erased() {
            return Err(encoded.unreadable::<E>(&"it is erased"));
        }
        let mut events = encoded.decode::<E>()?;
        match (events.next(), events.next()) {
            (Some(event), None) => Ok(event),
            _ => Err(encoded.unreadable::<E>(&"it has become several events, or none")),
        }
    }
}

/// The events that a stored event is read as: one, unless it was split.
#[derive(Debug)]
pub struct Decoded<E> {
    first: Option<E>,
    others: std::vec::IntoIter<E>,
}

impl<E> From<E> for Decoded<E> {
    fn from(event: E) -> Self {
        Self { first: Some(event), others: Vec::new().into_iter() }
    }
}

impl<E> Iterator for Decoded<E> {
    type Item = E;

    fn next(&mut self) -> Option<E> {
        self.first.take().or_else(|| self.others.next())
    }
}

/// The payload of a stored event with what is needed to decode it.
#[derive(Clone, Copy, Debug)]
pub struct Encoded<'a> {
    pub(crate) position: Position,
    pub(crate) kind: &'a str,
    pub(crate) data_kind: DataKind,
    pub(crate) data: &'a [u8],
}

impl<'a> From<&'a LogEvent> for Encoded<'a> {
    fn from(event: &'a LogEvent) -> Self {
        Self { position: event.position, kind: event.kind(), data_kind: event.data_kind(), data: event.data() }
    }
}

impl<'a> From<&'a Stored> for Encoded<'a> {
    fn from(Stored { position, event, .. }: &'a Stored) -> Self {
        Self { position: *position, kind: &event.kind, data_kind: event.data_kind, data: &event.data }
    }
}

impl Encoded<'_> {
    /// See [`decode`].
    pub fn decode<E: Event>(&self) -> Result<Decoded<E>, error::Error> {
        EventType::of::<E>().register();
        match E::several_from_earlier(self) {
            Some(several) => Ok(Decoded { first: None, others: several?.into_iter() }),
            None => self.decode_one::<E>().map(Decoded::from),
        }
    }

    fn decode_one<E: Event>(&self) -> Result<E, error::Error> {
        let refuse = |why: &dyn Display| self.unreadable::<E>(why);
        let Some(variant) = E::NAMES.iter().position(|name| *name == self.kind) else {
            return E::from_earlier(self).unwrap_or_else(|| Err(refuse(&"it has another event type")));
        };
        let json = match self.data_kind {
            DataKind::None => b"null",
            DataKind::Json => self.data,
            DataKind::Binary => {
                let none = "its payload is binary: set `#[event(codec = …)]`, or use `.on_any`";
                let read = E::decode_with_codec(self.data).unwrap_or_else(|| Err(none.into()));
                return read.map_err(|error| refuse(&error));
            }
        };
        payload::read(json, variant, E::NAMES.len()).map_err(|error| refuse(&error))
    }

    fn unreadable<E: Event>(&self, why: &dyn Display) -> error::Error {
        let (kind, position, ty) = (self.kind, self.position, std::any::type_name::<E>());
        error::Error::set_aside(format!("the event {kind} at {position} cannot be read as {ty}: {why}"))
    }

    /// Decodes an event as `Earlier`, and converts it; returns `None` if it has another event type.
    pub fn convert<Earlier: Event, E>(&self) -> Option<Result<E, error::Error>>
    where
        E: Event + TryFrom<Earlier, Error: Display>,
    {
        let convert = |earlier| E::try_from(earlier).map_err(|error| self.unreadable::<E>(&error));
        Earlier::READS.contains(&self.kind).then(|| self.decode_one::<Earlier>().and_then(convert))
    }

    /// Decodes an event that `Earlier` was split from, and converts the parts; returns `None` if it has another event
    /// type.
    pub fn convert_split<Earlier: Event, E>(&self) -> Option<Result<Vec<E>, error::Error>>
    where
        E: Event + TryFrom<Earlier, Error: Display>,
    {
        let convert = |earlier| E::try_from(earlier).map_err(|error| self.unreadable::<E>(&error));
        let several = Earlier::several_from_earlier(self)?;
        Some(several.and_then(|several| several.into_iter().map(convert).collect()))
    }

    /// Decodes an event as `Earlier`, and splits it; returns `None` if it has another event type.
    pub fn split<Earlier: Event, E: Event>(&self) -> Option<Result<Vec<E>, error::Error>>
    where
        Vec<E>: From<Earlier>,
    {
        let split = |earlier: Decoded<Earlier>| earlier.flat_map(Vec::from).collect();
        Earlier::READS.contains(&self.kind).then(|| self.decode::<Earlier>().map(split))
    }
}

/// Returns the number of names in all lists.
#[must_use]
pub const fn names_len(lists: &[&[&str]]) -> usize {
    let (mut len, mut list) = (0, 0);
    while list < lists.len() {
        len += lists[list].len();
        list += 1;
    }
    len
}

/// Joins lists of `N` names in all.
#[must_use]
pub const fn all_names<const N: usize>(lists: &[&[&'static str]]) -> [&'static str; N] {
    let (mut all, mut len, mut list) = ([""; N], 0, 0);
    while list < lists.len() {
        let mut nth = 0;
        while nth < lists[list].len() {
            all[len] = lists[list][nth];
            (len, nth) = (len + 1, nth + 1);
        }
        list += 1;
    }
    all
}

/// An event of any type with its payload undecoded: the parameter of a handler passed to `.on_any`.
#[derive(Clone, Debug)]
pub struct Raw(pub(super) Arc<LogEvent>);

impl Raw {
    /// Returns whether it is the stub of an erased event: see [`with_stubs`](super::Processor::with_stubs).
    #[must_use]
    pub fn is_erased(&self) -> bool {
        self.0.is_erased()
    }

    /// Wraps a stored event.
    #[must_use]
    pub fn new(stored: Arc<LogEvent>) -> Self {
        Self(stored)
    }

    /// Decodes the payload as JSON.
    ///
    /// # Errors
    /// If the payload is not JSON, or does not match the type.
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_slice(self.0.data())
    }
}

impl Deref for Raw {
    type Target = Stored;

    fn deref(&self) -> &Stored {
        &self.0
    }
}
