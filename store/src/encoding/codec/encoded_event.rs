//! An encoded event, read without copying its texts and its payload.

use evener_core::events::{DataKind, Event, EventContent, GivenId};
use smallvec::SmallVec;
use uuid::Uuid;

use super::{
    DATA_KIND, DecodeError, ERASED, EXTENSIONS, GIVEN_UUID, KEY_ID, MESSAGE_BYTES_MAX, check_limit, data_kind_of,
};

const WHAT: &str = "an event";
/// Bytes of the id and the flags.
const HEAD_BYTES: usize = 18;

/// An encoded event whose texts and payload are not copied.
#[derive(Clone, Debug)]
pub struct EncodedEvent<'b> {
    id: Uuid,
    given_id: Option<GivenId<'b>>,
    source: &'b str,
    kind: &'b str,
    stream: Option<&'b str>,
    key: Option<&'b str>,
    tags: SmallVec<&'b str, 4>,
    /// The time, the content type and the schema.
    descriptions: [Option<&'b str>; 3],
    extensions: Vec<(&'b str, &'b str)>,
    key_id: u32,
    data_kind: DataKind,
    data: &'b [u8],
    /// The number of bytes after the schema.
    erasable: u32,
}

/// The parts of an encoded event by which it is routed, and its payload.
#[derive(Clone, Copy, Debug)]
pub struct EventParts<'b> {
    /// Its type.
    pub kind: &'b str,
    /// Its stream.
    pub stream: Option<&'b str>,
    /// Its key.
    pub key: Option<&'b str>,
    /// The kind of its payload.
    pub data_kind: DataKind,
    /// Its payload.
    pub data: &'b [u8],
}

/// The type, the stream and the key of an event.
pub type EventNames<'b> = (&'b str, Option<&'b str>, Option<&'b str>);

/// Reads the event in `bytes` without copying its texts.
pub(crate) fn borrow_event(bytes: &[u8]) -> Result<EncodedEvent<'_>, DecodeError> {
    check_limit(WHAT, "message_bytes_max", MESSAGE_BYTES_MAX, bytes)?;
    let failed = |fault: Fault| fault.in_event(bytes);
    Values::of(bytes).map_err(failed)?.event().map_err(failed)
}

/// Returns the parts of the event in `bytes` that routing and handlers need. It checks the whole event.
pub(crate) fn event_parts(bytes: &[u8]) -> Result<EventParts<'_>, DecodeError> {
    let EncodedEvent { kind, stream, key, data_kind, data, .. } = borrow_event(bytes)?;
    Ok(EventParts { kind, stream, key, data_kind, data })
}

/// Returns the type, the stream and the key of the event in `bytes`. It reads no further, and checks nothing else.
#[inline]
pub(crate) fn event_names(bytes: &[u8]) -> Result<EventNames<'_>, DecodeError> {
    Values::of(bytes).and_then(Values::names).map_err(|fault| fault.in_event(bytes))
}

/// Turns the event in `bytes` into its stub, which has the same length.
pub(crate) fn blank_event(bytes: &mut [u8]) -> Result<(), DecodeError> {
    let kept = bytes.len() - borrow_event(bytes)?.erasable as usize;
    bytes[kept..].fill(0);
    let flags = u16::from_le_bytes([bytes[HEAD_BYTES - 2], bytes[HEAD_BYTES - 1]]);
    let flags = flags & !(1 << EXTENSIONS | 1 << KEY_ID | 3 << DATA_KIND) | 1 << ERASED;
    bytes[HEAD_BYTES - 2..HEAD_BYTES].copy_from_slice(&flags.to_le_bytes());
    Ok(())
}

/// Returns whether the event in `bytes` is a stub. Most other events are not decoded for that.
#[inline]
pub(crate) fn is_stub(bytes: &[u8]) -> bool {
    let may_be = Values::of(bytes).is_ok_and(|values| values.has(ERASED) || values.has(KEY_ID));
    may_be && borrow_event(bytes).is_ok_and(|event| event.is_erased())
}

/// Returns the tags of the event in `bytes`.
pub(crate) fn tags_of(bytes: &[u8]) -> Result<Vec<&str>, DecodeError> {
    Ok(borrow_event(bytes)?.tags.into_vec())
}

/// Returns the stream of the event in `bytes` without any check of texts; `None` also if it cannot be read.
#[inline]
pub(crate) fn stream_of(bytes: &[u8]) -> Option<&[u8]> {
    let mut values = Values::of(bytes).ok().filter(|values| values.has(0))?;
    values.counted().ok()?;
    values.counted().ok()
}

/// The values of an event that were not read yet. They are read without bincode, which checks each text on its own.
struct Values<'b> {
    id: Uuid,
    flags: u16,
    rest: &'b [u8],
}

/// Why an event cannot be read. It is small, since it is in the result of each value.
#[derive(Clone, Copy)]
enum Fault {
    /// This many bytes are missing.
    Short(usize),
    Flags(u16),
    Invalid(&'static str),
}

impl<'b> Values<'b> {
    #[inline]
    fn of(bytes: &'b [u8]) -> Result<Self, Fault> {
        let Some((&[id @ .., low, high], rest)) = bytes.split_first_chunk::<HEAD_BYTES>() else {
            return Err(Fault::Short(HEAD_BYTES - bytes.len()));
        };
        Ok(Self { id: Uuid::from_bytes(id), flags: u16::from_le_bytes([low, high]), rest })
    }

    #[inline(always)]
    fn event(mut self) -> Result<EncodedEvent<'b>, Fault> {
        let data_kind = data_kind_of(self.flags).ok_or(Fault::Flags(self.flags))?;
        let checked = self.leading_texts();
        let (kind, stream) = (self.text(checked)?, self.optional(0, checked)?);
        let mut tags = SmallVec::new();
        for _ in 0..self.count()? {
            tags.push(self.text(checked)?);
        }
        let (key, source) = (self.optional(1, checked)?, self.text(checked)?);
        let given_id = match self.optional(2, checked)? {
            None if self.has(GIVEN_UUID) => Some(GivenId::Uuid(Uuid::from_bytes(self.array()?))),
            Some(_) if self.has(GIVEN_UUID) => return Err(Fault::Invalid("it has two given ids")),
            given => given.map(GivenId::Text),
        };
        let descriptions = [self.optional(3, checked)?, self.optional(4, checked)?, self.optional(5, checked)?];
        let erasable = self.rest.len() as u32;
        let mut extensions = Vec::new();
        if self.has(EXTENSIONS) {
            for _ in 0..self.count()? {
                extensions.push((self.text(checked)?, self.text(checked)?));
            }
        }
        let key_id = if self.has(KEY_ID) { self.number(size_of::<u32>())? as u32 } else { 0 };
        let (key_id, data) = if self.has(ERASED) { (Event::ERASED_KEY, &self.rest[..0]) } else { (key_id, self.rest) };
        let id = self.id;
        Ok(EncodedEvent {
            id,
            given_id,
            source,
            kind,
            stream,
            key,
            tags,
            descriptions,
            extensions,
            key_id,
            data_kind,
            data,
            erasable,
        })
    }

    #[inline(always)]
    fn names(mut self) -> Result<EventNames<'b>, Fault> {
        let (kind, stream) = (self.text("")?, self.optional(0, "")?);
        if !self.has(1) {
            return Ok((kind, stream, None));
        }
        for _ in 0..self.count()? {
            self.counted()?;
        }
        Ok((kind, stream, Some(self.text("")?)))
    }

    /// Returns as many of the next bytes as are plainly ASCII. Short texts are, together with their lengths, and one
    /// check of them all is faster than a check of each.
    #[inline]
    fn leading_texts(&self) -> &'b str {
        const WORDS_MAX: usize = 16;
        let words = self.rest.as_chunks::<8>().0.iter().take(WORDS_MAX);
        let ascii = words.take_while(|word| u64::from_le_bytes(**word) & 0x8080_8080_8080_8080 == 0).count();
        str::from_utf8(&self.rest[..8 * ascii]).unwrap_or_default()
    }

    #[inline]
    const fn has(&self, bit: u16) -> bool {
        self.flags >> bit & 1 == 1
    }

    #[inline(always)]
    fn optional(&mut self, bit: u16, checked: &'b str) -> Result<Option<&'b str>, Fault> {
        if self.has(bit) { self.text(checked).map(Some) } else { Ok(None) }
    }

    /// Reads a text, which needs no check if it is a part of `checked`.
    #[inline(always)]
    fn text(&mut self, checked: &'b str) -> Result<&'b str, Fault> {
        let bytes = self.counted()?;
        let start = bytes.as_ptr().addr().wrapping_sub(checked.as_ptr().addr());
        match checked.get(start..start.saturating_add(bytes.len())) {
            Some(text) => Ok(text),
            None => str::from_utf8(bytes).map_err(|_| Fault::Invalid("a text is not UTF-8")),
        }
    }

    /// Reads a length, and that many bytes.
    #[inline(always)]
    fn counted(&mut self) -> Result<&'b [u8], Fault> {
        let count = self.count()?;
        let (bytes, rest) = self.rest.split_at(count);
        self.rest = rest;
        Ok(bytes)
    }

    /// Reads a number of bytes or items, and checks it against the remaining bytes: an item has at least one.
    #[inline(always)]
    fn count(&mut self) -> Result<usize, Fault> {
        let count = usize::try_from(self.number(size_of::<u64>())?).unwrap_or(usize::MAX);
        if count <= self.rest.len() { Ok(count) } else { Err(Fault::Short(count - self.rest.len())) }
    }

    /// Reads a varint of bincode whose type has this many bytes, four or eight.
    #[inline(always)]
    fn number(&mut self, bytes: usize) -> Result<u64, Fault> {
        match self.array()? {
            [small @ 0..=250] => Ok(small.into()),
            [marker] => self.large_number(marker, bytes),
        }
    }

    #[cold]
    fn large_number(&mut self, marker: u8, bytes: usize) -> Result<u64, Fault> {
        match marker {
            251 => Ok(u16::from_le_bytes(self.array()?).into()),
            252 => Ok(u32::from_le_bytes(self.array()?).into()),
            253 if bytes == size_of::<u64>() => Ok(u64::from_le_bytes(self.array()?)),
            _ => Err(Fault::Invalid("a number is too large")),
        }
    }

    #[inline(always)]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(|| Fault::Short(N - self.rest.len()))?;
        self.rest = rest;
        Ok(*bytes)
    }
}

impl Fault {
    #[cold]
    fn in_event(self, bytes: &[u8]) -> DecodeError {
        let (what, have) = (WHAT, bytes.len());
        match self {
            Self::Short(missing) => DecodeError::Short { what, need: have.saturating_add(missing), have },
            Self::Flags(flags) => DecodeError::Newer { what, how: format!("its flags {flags:#06x} are") },
            Self::Invalid(cause) => DecodeError::Invalid { what, cause: cause.into() },
        }
    }
}

impl From<EncodedEvent<'_>> for Event {
    fn from(event: EncodedEvent<'_>) -> Self {
        event.to_event()
    }
}

impl EventContent for EncodedEvent<'_> {
    fn id(&self) -> Uuid {
        self.id
    }

    fn given_id(&self) -> Option<GivenId<'_>> {
        self.given_id
    }

    fn source(&self) -> &str {
        self.source
    }

    fn kind(&self) -> &str {
        self.kind
    }

    fn stream(&self) -> Option<&str> {
        self.stream
    }

    fn key(&self) -> Option<&str> {
        self.key
    }

    fn tags(&self) -> impl ExactSizeIterator<Item = &str> + Clone {
        self.tags.iter().copied()
    }

    fn descriptions(&self) -> [Option<&str>; 3] {
        self.descriptions
    }

    fn extensions(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.extensions.iter().copied()
    }

    fn key_id(&self) -> u32 {
        self.key_id
    }

    fn data(&self) -> (DataKind, &[u8]) {
        (self.data_kind, self.data)
    }
}
