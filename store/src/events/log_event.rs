//! An event on its way to handlers. A typed handler needs its type and payload only, so the event stays encoded until
//! something asks for another attribute.

use std::{
    fmt,
    ops::{Deref, Range},
    sync::OnceLock,
};

use evener_core::{
    common::{ContextId, LogIndex, Position, Timestamp},
    events::{DataKind, Event},
    processor::Sequencing,
    segment_worker::EventNames,
};

use super::Stored;
use crate::{
    encoding::codec::{DecodeError, EventParts, event_parts, is_stub, put_event, take_event},
    index::{Index, Names},
};

/// An event in the log that is decoded on first use. It dereferences to the decoded event.
#[derive(Clone)]
pub struct LogEvent {
    /// Its position in its context.
    pub position: Position,
    /// When the log recorded it.
    pub recorded: Timestamp,
    bytes: Box<[u8]>,
    kind: Range<u32>,
    stream: Option<Range<u32>>,
    key: Option<Range<u32>>,
    data_kind: DataKind,
    data: u32,
    /// The index, from which its revision is read when it is decoded.
    index: Option<(Index, ContextId)>,
    /// Its entry, with the context of that.
    entry: Option<(ContextId, LogIndex)>,
    decoded: OnceLock<Stored>,
    /// The name that a function of the program gave its sequence.
    sequence: Option<Box<str>>,
    /// If it is a stub, the same with its tags and its key as they are stored. They name its sequence.
    routed: Option<Box<Event>>,
}

impl LogEvent {
    /// Creates the event that `bytes` encode.
    ///
    /// # Errors
    ///
    /// The bytes are not an event.
    pub(super) fn new(
        position: Position,
        recorded: Timestamp,
        bytes: &[u8],
        index: Option<(Index, ContextId)>,
    ) -> Result<Self, DecodeError> {
        let EventParts { kind, stream, key, data_kind, data } = event_parts(bytes)?;
        let place = |part: &[u8]| {
            let start = part.as_ptr().addr() - bytes.as_ptr().addr();
            let number = |at: usize| u32::try_from(at).expect("an event is far below 4 GiB");
            number(start)..number(start + part.len())
        };
        let (kind, stream, key) = (
            place(kind.as_bytes()),
            stream.map(|stream| place(stream.as_bytes())),
            key.map(|key| place(key.as_bytes())),
        );
        let data = u32::try_from(bytes.len() - data.len()).expect("an event is far below 4 GiB");
        let (bytes, decoded) = (bytes.into(), OnceLock::new());
        Ok(Self {
            position,
            recorded,
            bytes,
            kind,
            stream,
            key,
            data_kind,
            data,
            index,
            entry: None,
            decoded,
            sequence: None,
            routed: None,
        })
    }

    /// Returns the event with the name that [`Sequencing::Function`] gives its sequence.
    #[must_use]
    pub fn in_sequence(&self, name: &str) -> Self {
        Self { sequence: Some(name.into()), ..self.clone() }
    }

    pub(super) fn in_entry(self, context: ContextId, entry: LogIndex) -> Self {
        Self { entry: Some((context, entry)), ..self }
    }

    /// Returns the context that stores it, if it was read in a block.
    pub(super) fn source_context(&self) -> Option<ContextId> {
        self.entry.map(|(context, _)| context)
    }

    /// Returns whether it is the stub of an erased event.
    #[must_use]
    pub fn is_erased(&self) -> bool {
        is_stub(&self.bytes)
    }

    /// Returns its stub if it is erased by now, although it may have been read before that.
    #[must_use]
    pub fn stub(&self) -> Option<Self> {
        let (Some((index, _)), Some((context, entry))) = (&self.index, self.entry) else {
            return self.is_erased().then(|| self.clone());
        };
        let stub = index.stub(context, entry, &self.bytes, Names::Concealed)?;
        let stub = Self::new(self.position, self.recorded, &stub, self.index.clone()).ok()?;
        let stored = || take_event(&index.stub(context, entry, &self.bytes, Names::Stored)?).ok().map(Box::new);
        let routed = self.routed.clone().or_else(stored);
        Some(Self { entry: self.entry, sequence: self.sequence.clone(), routed, ..stub })
    }

    /// Returns it with another payload, which is erased together with its own.
    #[must_use]
    pub fn with_payload(&self, data_kind: DataKind, data: Vec<u8>) -> Self {
        let mut stored = Stored::clone(self);
        if !self.is_erased() {
            (stored.event.data_kind, stored.event.data) = (data_kind, data);
        }
        let (sequence, routed) = (self.sequence.clone(), self.routed.clone());
        Self { index: self.index.clone(), entry: self.entry, sequence, routed, ..stored.into() }
    }

    /// Returns its type.
    #[must_use]
    pub fn kind(&self) -> &str {
        self.text(&self.kind)
    }

    /// Returns its stream, if it has one.
    #[must_use]
    pub fn stream(&self) -> Option<&str> {
        self.stream.as_ref().map(|stream| self.text(stream))
    }

    /// Returns its key, if it has one.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        self.key.as_ref().map(|key| self.text(key))
    }

    /// Returns the kind of its payload.
    #[must_use]
    pub const fn data_kind(&self) -> DataKind {
        self.data_kind
    }

    /// Returns its payload.
    #[must_use]
    pub fn data(&self) -> &[u8] {
        &self.bytes[self.data as usize..]
    }

    /// Returns a decoded copy. Unlike a clone of what it dereferences to, this does not keep a second one.
    #[must_use]
    pub fn to_stored(&self) -> Stored {
        self.decoded.get().cloned().unwrap_or_else(|| self.decode())
    }

    fn decode(&self) -> Stored {
        let event = take_event(&self.bytes).expect(CHECKED);
        let revision = self.index.as_ref().and_then(|(index, context)| {
            let named = event.stream.as_deref().map(|stream| (stream, self.position));
            let found = index.revisions(*context, [named].into_iter());
            let failed = |error| tracing::error!(%error, position = %self.position, "failed to read a revision");
            found.map_err(failed).ok()?.pop()?
        });
        Stored { position: self.position, revision, recorded: self.recorded, event }
    }

    fn text(&self, place: &Range<u32>) -> &str {
        let bytes = &self.bytes[place.start as usize..place.end as usize];
        std::str::from_utf8(bytes).expect(CHECKED)
    }
}

/// Why the parts of an event can be read.
const CHECKED: &str = "the whole event was read when this was created";

impl Deref for LogEvent {
    type Target = Stored;

    fn deref(&self) -> &Stored {
        self.decoded.get_or_init(|| self.decode())
    }
}

impl From<Stored> for LogEvent {
    fn from(stored: Stored) -> Self {
        let mut bytes = Vec::new();
        put_event(&mut bytes, &stored.event);
        let event = Self::new(stored.position, stored.recorded, &bytes, None).expect("it was encoded just now");
        Self { decoded: OnceLock::from(stored), ..event }
    }
}

impl EventNames for LogEvent {
    fn sequence(&self, policy: &Sequencing) -> String {
        match policy.name_by(self.key(), self.stream()) {
            _ if matches!(policy, Sequencing::Function(_)) => self.sequence.as_deref().unwrap_or_default().to_owned(),
            _ if let Some(routed) = &self.routed => policy.name(routed).into_owned(),
            Some(name) => name.to_owned(),
            None => policy.name(&self.event).into_owned(),
        }
    }

    fn kind(&self) -> String {
        self.kind().to_owned()
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.bytes.len()
    }
}

impl fmt::Debug for LogEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl PartialEq for LogEvent {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for LogEvent {}
