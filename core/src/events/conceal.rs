//! The hashes that readers get for the tags and the key of an erased event.
//!
//! A *concealed* name is `evener.erased=` and, in hex, the first 12 bytes of the SHA-256 of the byte 1 and the name.
//! Criteria treat a tag and its concealed form as the same tag. Exports store these hashes, so they cannot change.
//!
//! The hash has no secret key. Another store could not evaluate conditions on an imported stub without that key, and
//! a reader can test a guess with a query anyway.

use alloc::{borrow::Cow, format};

use sha2::{Digest, Sha256};

const PREFIX: &str = "evener.erased=";

/// The bytes of a hash.
pub const HASH_BYTES: usize = 12;

/// The hex digits of the hashes in the tags of idempotency keys.
const OWN_HASH_DIGITS: usize = 32;

/// Returns the concealed form of a tag or a key. A name that is one of Evener's hashes already stays as it is.
#[must_use]
pub fn concealed(name: &str) -> Cow<'_, str> {
    let own = name.strip_prefix("evener.").and_then(|rest| rest.split_once('='));
    if is_concealed(name) || own.is_some_and(|(_, value)| is_hex(value.as_bytes(), OWN_HASH_DIGITS)) {
        return Cow::Borrowed(name);
    }
    let digest = Sha256::new().chain_update([1]).chain_update(name).finalize();
    let hash = digest[..HASH_BYTES].iter().fold(0, |hash, byte| hash << 8 | u128::from(*byte));
    Cow::Owned(format!("{PREFIX}{hash:024x}"))
}

/// Returns whether a name is a concealed one.
#[must_use]
#[inline]
pub fn is_concealed(name: impl AsRef<[u8]>) -> bool {
    name.as_ref().strip_prefix(PREFIX.as_bytes()).is_some_and(|digits| is_hex(digits, 2 * HASH_BYTES))
}

/// Returns the hash in a concealed name.
#[must_use]
pub fn hash_in(name: &[u8]) -> Option<[u8; HASH_BYTES]> {
    let digits = str::from_utf8(name.get(PREFIX.len()..).filter(|_| is_concealed(name))?).ok()?;
    u128::from_str_radix(digits, 16).ok()?.to_be_bytes().last_chunk().copied()
}

/// Returns whether two names are equal, or one is the concealed form of the other.
#[must_use]
#[inline]
pub fn is_same(one: &str, other: &str) -> bool {
    one == other || (is_concealed(one) != is_concealed(other) && concealed(one) == concealed(other))
}

fn is_hex(text: &[u8], digits: usize) -> bool {
    text.len() == digits && text.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = "evener.erased=9a78ad2c5ed6e60704198a3c";

    #[test]
    fn golden_hash_of_a_tag() {
        assert_eq!(concealed("name=ada"), GOLDEN);
        assert_eq!(hash_in(GOLDEN.as_bytes()).unwrap()[..], Sha256::digest(b"\x01name=ada")[..HASH_BYTES]);
        assert!(is_same("name=ada", GOLDEN) && is_same(GOLDEN, "name=ada") && !is_same("name=bob", GOLDEN));
    }

    #[test]
    fn only_hashes_stay_as_they_are() {
        for hash in [GOLDEN, "evener.key=0123456789abcdef0123456789abcdef"] {
            assert_eq!(concealed(hash), hash);
        }
        for name in ["", "evener.erased=ada", "evener.key=ada", "id=0123456789abcdef0123456789abcdef"] {
            assert!(!is_concealed(name) && is_concealed(&*concealed(name)), "{name}");
        }
    }
}
