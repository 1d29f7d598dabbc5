//! An event: an immutable fact, with the attributes of CloudEvents 1.0 and what Evener adds to them.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::events::conceal::concealed;

mod content;

pub use content::{EventContent, GivenId};

/// Bytes of a UUID as text with hyphens.
const HYPHENATED: usize = 36;

/// A fact as reported by its producer. Position, revision and `recorded` are not part of it: they follow from its place
/// in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Unique within a context, for all time (P3).
    pub id: Uuid,
    /// The id as its producer gave it; `id` is then the UUIDv5 of the source and this. `None` means that `id` itself is
    /// the id, whatever the source.
    pub given_id: Option<String>,
    /// The producer (CloudEvents `source`).
    pub source: String,
    /// What happened (CloudEvents `type`).
    pub kind: String,
    /// The aggregate it happened to (CloudEvents `subject`).
    pub stream: Option<String>,
    /// The key that orders it, if not its stream.
    pub key: Option<String>,
    /// Labels, `key=value` by convention.
    pub tags: Vec<String>,
    /// The producer's time, as the producer wrote it (RFC 3339).
    pub time: Option<String>,
    /// The content type of `data`; `None` means JSON.
    pub content_type: Option<String>,
    /// CloudEvents `dataschema`.
    pub schema: Option<String>,
    /// Further CloudEvents extension attributes, as JSON values.
    pub extensions: Vec<(String, String)>,
    /// The key its data is encrypted with; 0 means no key.
    pub key_id: u32,
    /// How `data` was given: it is returned in the same way.
    pub data_kind: DataKind,
    /// The payload: the JSON text, or the bytes.
    pub data: Vec<u8>,
}

/// How a payload is carried in JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataKind {
    /// No payload at all.
    #[default]
    None,
    /// `data`: JSON text.
    Json,
    /// `data_base64`: bytes.
    Binary,
}

impl Event {
    /// The namespace of the ids that are derived from a source and a given id.
    #[doc(hidden)]
    pub const NAMESPACE: Uuid = Uuid::from_u128(0xafce_d9ca_758d_5c41_945d_96fe_aeba_9312);

    /// The [`key_id`](Self::key_id) of a stub.
    pub const ERASED_KEY: u32 = u32::MAX;

    /// The [digest](EventContent::digest) of a stub.
    pub const ERASED_DIGEST: u64 = 0;

    /// Returns whether it is the stub of an erased event.
    #[must_use]
    pub fn is_erased(&self) -> bool {
        EventContent::is_erased(self)
    }

    /// Returns what remains if it is erased: all but its payload and its extensions.
    #[must_use]
    pub fn into_stub(self) -> Self {
        Self { extensions: Vec::new(), key_id: Self::ERASED_KEY, data_kind: DataKind::None, data: Vec::new(), ..self }
    }

    /// Returns it with the hashes of its tags and its key in their place, as readers get the stub after an erasure.
    #[must_use]
    pub fn into_concealed(self) -> Self {
        let conceal = |name: &String| concealed(name).into_owned();
        Self { key: self.key.as_ref().map(conceal), tags: self.tags.iter().map(conceal).collect(), ..self }
    }

    /// Returns whether an id may be derived from a source and a given id: whether it is a UUIDv5.
    #[must_use]
    pub fn may_be_derived(id: Uuid) -> bool {
        id.get_version_num() == 5
    }

    /// Returns the bytes of its attributes and payload together.
    #[must_use]
    pub fn size(&self) -> usize {
        EventContent::size(self)
    }
}
