//! The names by which events are found, and their keys in index files.

use std::cell::OnceCell;

use evener_core::events::conceal::hash_in;
use sha2::{Digest, Sha256};

/// An *alias* stands for a name of which only the key is known. It is this byte and the key, 7 bits in each byte.
/// Lookups find it only in files.
const ALIAS_MARK: u8 = 0x1a;
pub(crate) const ALIAS_BYTES: usize = 15;

/// What readers get for a type or a stream whose text is lost.
pub(crate) const UNKNOWN_NAME: &str = "?";

pub(crate) fn is_alias(text: impl AsRef<[u8]>) -> bool {
    NameKey::of_alias(text.as_ref()).is_some()
}

pub(crate) fn stream_alias(stream: &str) -> String {
    NameKey::of(NameKind::Stream, stream.as_bytes()).alias()
}

/// The kind of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameKind {
    /// A stream.
    Stream,
    /// A tag.
    Tag,
    /// An event type.
    Type,
    /// The [cause](evener_core::events::causation::key) of an event. The files of version 0.3.0 and earlier have none.
    Cause,
}

/// A name in index files: 96 bits of its SHA-256, so that nobody can choose two names with the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NameKey(pub u64, pub u32);

/// A name to look up. Its key is computed only if a file is searched.
#[derive(Debug)]
pub(super) struct Name<'n> {
    pub kind: NameKind,
    pub text: &'n str,
    key: OnceCell<NameKey>,
}

impl<'n> Name<'n> {
    pub(super) const fn new(kind: NameKind, text: &'n str) -> Self {
        Self { kind, text, key: OnceCell::new() }
    }

    pub(super) fn key(&self) -> NameKey {
        *self.key.get_or_init(|| NameKey::of(self.kind, self.text.as_bytes()))
    }
}

impl NameKey {
    pub(super) fn of(kind: NameKind, text: &[u8]) -> Self {
        if let Some(key) = Self::of_alias(text) {
            return key;
        }
        // The hash in a concealed tag is the key of that tag.
        match hash_in(text).filter(|_| kind == NameKind::Tag) {
            Some(hash) => Self::of_digest(&hash),
            None => Self::of_digest(&Sha256::new().chain_update([kind as u8]).chain_update(text).finalize()),
        }
    }

    fn of_digest(digest: &[u8]) -> Self {
        let (high, rest) = digest.split_at(8);
        Self(
            u64::from_le_bytes(high.try_into().expect("eight bytes")),
            u32::from_le_bytes(rest[..4].try_into().expect("four bytes")),
        )
    }

    fn of_alias(text: &[u8]) -> Option<Self> {
        let digits = text.strip_prefix(&[ALIAS_MARK]).filter(|_| text.len() == ALIAS_BYTES && text.is_ascii())?;
        let number = digits.iter().fold(0, |number, digit| number << 7 | u128::from(*digit));
        Some(Self((number >> u32::BITS).try_into().ok()?, number as u32))
    }

    pub(super) fn alias(self) -> String {
        let digits = (0..ALIAS_BYTES - 1).rev().map(|nth| (self.number() >> (7 * nth)) as u8 & 0x7f);
        [ALIAS_MARK].into_iter().chain(digits).map(char::from).collect()
    }

    /// Returns it as one number, in the same order.
    pub(super) const fn number(self) -> u128 {
        (self.0 as u128) << u32::BITS | self.1 as u128
    }
}
