//! What the log records about the entries that nodes need not keep.

use serde::{Deserialize, Serialize};

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {}

/// A change of [`Compaction`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompactionChange {}
