//! Encoding of values. The only module that uses bincode, and always with a limit: without one, eleven hostile bytes
//! make it allocate 790 GB.
//!
//! Data that must stay readable forever (entries of the log, and the events in them) has a layout of its own in
//! [`payload`](crate::encoding::payload). This module encodes the values inside that layout, the images of checkpoints,
//! and the messages between peers, with bincode's standard configuration: little-endian, lengths and numbers as
//! varints. The golden bytes in the tests pin it.
//!
//! An event is written as these values, one after the other; those that searches need come first:
//!
//! ```text
//! id [u8; 16] | flags u16 | type text | stream text? | tags [text] | key text? | source text | given_id text?
//! | given_uuid [u8; 16]? | time text? | content_type text? | schema text? | extensions [(text, text)]? | key_id u32?
//! | data: the rest
//! ```
//!
//! A `text` is its length and its UTF-8 bytes, `[…]` is a count and the values. A value with a `?` is present if its
//! bit of the flags is set: 0 stream, 1 key, 2 given_id, 3 time, 4 content_type, 5 schema, 6 extensions, 7 key_id.
//! Bits 8 and 9 are the kind of data: 0 none, 1 JSON, 2 bytes. Bit 10 is given_uuid: a given_id that is a UUID in its
//! canonical form, lower case with hyphens, stored in 16 bytes. Bit 11 marks an erased event, which has only zeros
//! after its schema. The other bits are 0.

use bincode::{
    config::{Configuration, Limit, LittleEndian, Varint},
    enc::write::Writer,
    error::{DecodeError as BincodeError, EncodeError},
};
use bytes::Bytes;
use evener_core::events::{DataKind, Event, EventContent, GivenId};
use serde::{Serialize, de::DeserializeOwned};

mod encoded_event;

pub use encoded_event::{EncodedEvent, EventNames, EventParts};
pub(crate) use encoded_event::{blank_event, borrow_event, event_names, event_parts, is_stub, stream_of, tags_of};

/// Bytes of an encoded entry of the log, checked before an entry is proposed.
pub const ENTRY_BYTES_MAX: usize = 5 << 20;
/// The same below [`LARGE_APPENDS`](evener_core::common::FeatureLevel::LARGE_APPENDS), and at any level the bytes
/// of a command's body, which does not have its events.
pub const SMALL_ENTRY_BYTES_MAX: usize = 1 << 20;
/// Bytes of a message between peers. This is also the limit of decoders of entries, so that every build reads entries
/// of builds with another `ENTRY_BYTES_MAX`.
pub const MESSAGE_BYTES_MAX: usize = 7 << 20;
/// Bytes that the decoded values of a command's body may have: a number of one byte decodes to eight, so every body
/// can be read.
const BODY_BYTES_MAX: usize = 8 * SMALL_ENTRY_BYTES_MAX;
/// Bytes that the decoded preconditions of an append may have. This never changes: logs have appends beyond it, which
/// were skipped, and must be skipped again.
const PRECONDITIONS_BYTES_MAX: usize = 4 << 20;
/// Bytes of the image of a replicated state, far above what the limits of the state allow.
pub const IMAGE_BYTES_MAX: usize = 1 << 30;

/// Why bytes could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are shorter than the lengths in them.
    #[error("failed to decode {what}: it ends after {have} of {need} bytes")]
    Short {
        /// The value that was decoded.
        what: &'static str,
        /// The bytes needed according to the lengths.
        need: usize,
        /// The bytes given.
        have: usize,
    },
    /// The bytes are longer than the lengths in them.
    #[error("failed to decode {what}: it has {extra} trailing bytes")]
    Trailing {
        /// The value that was decoded.
        what: &'static str,
        /// The number of trailing bytes.
        extra: usize,
    },
    /// Longer than allowed.
    #[error("failed to decode {what}: it has {got} bytes and the limit {limit} allows {max}")]
    Limit {
        /// The value that was decoded.
        what: &'static str,
        /// The limit's name.
        limit: &'static str,
        /// Its value.
        max: usize,
        /// The bytes given.
        got: usize,
    },
    /// A command of an unknown kind.
    #[error(
        "failed to decode command {number} of an entry: its kind {kind} is unknown to this build; \
         this node is older than the feature level of the log: start a newer build of evener on it"
    )]
    UnknownKind {
        /// The number of the command in the entry.
        number: usize,
        /// The kind.
        kind: u16,
    },
    /// The value was written by a newer build.
    #[error("failed to decode {what}: {how} unknown to this build; start a newer build of evener")]
    Newer {
        /// The value that was decoded.
        what: &'static str,
        /// The unknown part with its verb: `its flags 0x0400 are`.
        how: String,
    },
    /// A table of ends is not ascending or exceeds the bytes.
    #[error("failed to decode {what}: part {number} is out of bounds")]
    Misplaced {
        /// The value that was decoded.
        what: &'static str,
        /// The number of the part.
        number: usize,
    },
    /// The part does not exist.
    #[error("failed to read {what} {number}: there are only {count}")]
    Missing {
        /// The kind of part.
        what: &'static str,
        /// Its number.
        number: usize,
        /// The number of such parts.
        count: usize,
    },
    /// The values are invalid.
    #[error("failed to decode {what}: {cause}")]
    Invalid {
        /// The value that was decoded.
        what: &'static str,
        /// The cause, as bincode states it.
        cause: String,
    },
}

impl DecodeError {
    /// Returns whether the bytes are valid but written by a newer build, which is needed to read them.
    #[must_use]
    pub const fn is_from_a_newer_build(&self) -> bool {
        matches!(self, Self::UnknownKind { .. } | Self::Newer { .. })
    }
}

/// Encodes a value as the image of a checkpoint.
#[must_use]
pub fn encode_image<T: Serialize>(value: &T) -> Bytes {
    let mut out = Vec::new();
    put(&mut out, value);
    out.into()
}

/// Decodes the value of an image.
pub fn decode_image<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    const WHAT: &str = "a checkpoint image";
    check_limit(WHAT, "image_bytes_max", IMAGE_BYTES_MAX, bytes)?;
    // A length in hostile bytes allocates memory up to the limit, so the limit follows the size of the image. The
    // decoded value is at most eight times as large: a number of one byte counts as eight.
    let decoded = if bytes.len() <= SMALL_IMAGE_BYTES {
        bincode::serde::decode_from_slice(bytes, limited::<{ 8 * SMALL_IMAGE_BYTES }>())
    } else if bytes.len() <= LARGE_IMAGE_BYTES {
        bincode::serde::decode_from_slice(bytes, limited::<{ 8 * LARGE_IMAGE_BYTES }>())
    } else {
        bincode::serde::decode_from_slice(bytes, limited::<{ 8 * IMAGE_BYTES_MAX }>())
    };
    check_whole(WHAT, bytes, decoded)
}

const SMALL_IMAGE_BYTES: usize = 64 << 10;
const LARGE_IMAGE_BYTES: usize = 8 << 20;

/// Encodes a message to a peer.
///
/// # Errors
///
/// The message exceeds [`MESSAGE_BYTES_MAX`].
pub fn encode_message<T: Serialize>(value: &T) -> Result<Bytes, DecodeError> {
    let mut out = Vec::new();
    put(&mut out, value);
    check_limit("a peer message", "message_bytes_max", MESSAGE_BYTES_MAX, &out)?;
    Ok(out.into())
}

/// Encodes the payload of an event.
///
/// # Errors
///
/// Its type cannot be written without names, for example because it has a map of unknown length.
pub fn encode_payload<T: Serialize>(value: &T) -> Result<Vec<u8>, bincode::error::EncodeError> {
    bincode::serde::encode_to_vec(value, limited::<MESSAGE_BYTES_MAX>())
}

/// Decodes the payload of an event.
///
/// # Errors
///
/// The bytes are not such a value, or more than one.
pub fn decode_payload<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    take("a payload", bytes)
}

/// Decodes a message from a peer.
pub fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    take("a peer message", bytes)
}

/// Appends an encoded value to `out`.
pub(crate) fn put<T: Serialize>(out: &mut Vec<u8>, value: &T) {
    bincode::serde::encode_into_writer(value, VecWriter(out), limited::<MESSAGE_BYTES_MAX>())
        .expect("our types know how many items they have, and a vector takes all bytes");
}

/// Reads a value that fills `bytes`.
pub(crate) fn take<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, DecodeError> {
    check_limit(what, "message_bytes_max", MESSAGE_BYTES_MAX, bytes)?;
    check_whole(what, bytes, bincode::serde::decode_from_slice(bytes, limited::<MESSAGE_BYTES_MAX>()))
}

/// Reads the conditions and expectations of an append.
pub(crate) fn take_preconditions<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, DecodeError> {
    check_whole(what, bytes, bincode::serde::decode_from_slice(bytes, limited::<PRECONDITIONS_BYTES_MAX>()))
}

/// Reads the value that is the body of a command.
pub(crate) fn take_body<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, DecodeError> {
    check_limit(what, "body_bytes_max", SMALL_ENTRY_BYTES_MAX, bytes)?;
    check_whole(what, bytes, bincode::serde::decode_from_slice(bytes, limited::<BODY_BYTES_MAX>()))
}

/// Appends an encoded event to `out`.
pub(crate) fn put_event(out: &mut Vec<u8>, event: &impl EventContent) {
    let given = match event.given_id() {
        Some(GivenId::Text(text)) => Some(GivenId::of(text)),
        given => given,
    };
    let given_text = if let Some(GivenId::Text(text)) = given { Some(text) } else { None };
    let ([time, content_type, schema], (data_kind, data)) = (event.descriptions(), event.data());
    let (extensions, key_id) = (event.extensions(), event.key_id());
    let optional = [event.stream(), event.key(), given_text, time, content_type, schema];
    let mut flags = (0..).zip(optional).fold(0, |flags, (bit, text)| flags | u16::from(text.is_some()) << bit);
    flags |= u16::from(matches!(given, Some(GivenId::Uuid(_)))) << GIVEN_UUID;
    flags |= u16::from(extensions.len() > 0) << EXTENSIONS;
    flags |= u16::from(key_id != 0) << KEY_ID;
    flags |= u16::from(number_of(data_kind)) << DATA_KIND;
    out.extend_from_slice(event.id().as_bytes());
    out.extend_from_slice(&flags.to_le_bytes());
    put_texts(out, [Some(event.kind()), event.stream()]);
    put_number(out, event.tags().len() as u64);
    event.tags().for_each(|tag| put_texts(out, [Some(tag)]));
    put_texts(out, [event.key(), Some(event.source()), given_text]);
    if let Some(GivenId::Uuid(given)) = given {
        out.extend_from_slice(given.as_bytes());
    }
    put_texts(out, [time, content_type, schema]);
    if extensions.len() > 0 {
        put_number(out, extensions.len() as u64);
        extensions.for_each(|(name, value)| put_texts(out, [Some(name), Some(value)]));
    }
    if key_id != 0 {
        put_number(out, key_id.into());
    }
    out.extend_from_slice(data);
}

/// Appends those texts that exist.
#[inline]
fn put_texts<const N: usize>(out: &mut Vec<u8>, texts: [Option<&str>; N]) {
    for text in texts.iter().flatten() {
        put_number(out, text.len() as u64);
        out.extend_from_slice(text.as_bytes());
    }
}

/// Appends a varint of bincode.
#[inline]
fn put_number(out: &mut Vec<u8>, number: u64) {
    if number <= 250 { out.push(number as u8) } else { put(out, &number) }
}

/// Decodes the event in `bytes`.
pub(crate) fn take_event(bytes: &[u8]) -> Result<Event, DecodeError> {
    borrow_event(bytes).map(Event::from)
}

/// Checks that [`take_event`] can read `bytes`.
pub(crate) fn check_event(bytes: &[u8]) -> Result<(), DecodeError> {
    borrow_event(bytes).map(drop)
}

const EXTENSIONS: u16 = 6;
const KEY_ID: u16 = 7;
const DATA_KIND: u16 = 8;
const GIVEN_UUID: u16 = 10;
const ERASED: u16 = 11;

const fn number_of(kind: DataKind) -> u8 {
    match kind {
        DataKind::None => 0,
        DataKind::Json => 1,
        DataKind::Binary => 2,
    }
}

const fn data_kind_of(flags: u16) -> Option<DataKind> {
    match (flags & !(1 << GIVEN_UUID | 1 << ERASED)) >> DATA_KIND {
        0 => Some(DataKind::None),
        1 => Some(DataKind::Json),
        2 => Some(DataKind::Binary),
        _ => None,
    }
}

const fn limited<const MAX: usize>() -> Configuration<LittleEndian, Varint, Limit<MAX>> {
    bincode::config::standard().with_limit::<MAX>()
}

fn check_limit(what: &'static str, limit: &'static str, max: usize, bytes: &[u8]) -> Result<(), DecodeError> {
    let got = bytes.len();
    if got <= max { Ok(()) } else { Err(DecodeError::Limit { what, limit, max, got }) }
}

fn check_whole<T>(
    what: &'static str,
    bytes: &[u8],
    decoded: Result<(T, usize), BincodeError>,
) -> Result<T, DecodeError> {
    match decoded {
        Ok((value, used)) if used == bytes.len() => Ok(value),
        Ok((_, used)) => Err(DecodeError::Trailing { what, extra: bytes.len() - used }),
        Err(error) => Err(decode_error(what, bytes, error)),
    }
}

fn decode_error(what: &'static str, bytes: &[u8], error: BincodeError) -> DecodeError {
    match error {
        BincodeError::UnexpectedEnd { additional } => {
            DecodeError::Short { what, need: bytes.len().saturating_add(additional), have: bytes.len() }
        }
        BincodeError::OtherString(cause) => DecodeError::Invalid { what, cause },
        error => DecodeError::Invalid { what, cause: error.to_string() },
    }
}

/// Appends to a vector.
struct VecWriter<'v>(&'v mut Vec<u8>);

impl Writer for VecWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}
