//! What the log records about the entries that nodes need not keep.

use serde::{Deserialize, Serialize};

use crate::id::ContextId;

/// The context of an entry that ends its chunk. No name has this number.
pub const SEALING: ContextId = ContextId(0x7fff_ffff);

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {}

/// A change of [`Compaction`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompactionChange {
    /// Nothing changes. It is the command of an entry that only ends its chunk.
    Seal,
}
