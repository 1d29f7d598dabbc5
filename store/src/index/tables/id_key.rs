//! The keys by which the ids of events are found.

use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use super::filter::Probe;

/// The bits of a key. Among 2^31 events, the most in a file, one absent id in 512 has the key of another one.
const KEY_BITS: u32 = 40;

/// Returns the key of an id. Who finds it compares the event's whole id.
#[inline]
pub(in crate::index) fn key_of(id: Uuid) -> u64 {
    xxh3_64(id.as_bytes()) >> (u64::BITS - KEY_BITS)
}

/// Returns a key as a filter needs it, with all bits. The order of keys is kept, so that a filter is filled from its
/// first block to its last one.
#[inline]
pub(in crate::index) const fn filtered(key: u64) -> u64 {
    key << (u64::BITS - KEY_BITS) | key.wrapping_mul(0xc2b2_ae3d_27d4_eb4f) >> KEY_BITS
}

/// An id that is searched for in all parts.
#[derive(Clone, Copy, Debug)]
pub(in crate::index) struct WantedId {
    pub key: u64,
    pub probe: Probe,
}

impl WantedId {
    pub(in crate::index) fn new(id: Uuid) -> Self {
        let key = key_of(id);
        Self { key, probe: Probe::new(filtered(key)) }
    }
}
