//! What the log records about when events may expire.

use serde::{Deserialize, Serialize};

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {}

/// A change of [`Retention`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionChange {}
