//! The names by which events are found, and their keys in index files.

use std::cell::OnceCell;

use sha2::{Digest, Sha256};

/// The kind of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameKind {
    /// A stream.
    Stream,
    /// A tag.
    Tag,
    /// An event type.
    Type,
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
        let digest = Sha256::new().chain_update([kind as u8]).chain_update(text).finalize();
        let (high, rest) = digest.split_at(8);
        Self(
            u64::from_le_bytes(high.try_into().expect("eight bytes")),
            u32::from_le_bytes(rest[..4].try_into().expect("four bytes")),
        )
    }

    /// Returns it as one number, in the same order.
    pub(super) const fn number(self) -> u128 {
        (self.0 as u128) << u32::BITS | self.1 as u128
    }
}
