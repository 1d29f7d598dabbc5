//! What the log records about who may write to the archive, and what may be deleted there.

use serde::{Deserialize, Serialize};

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Custody {}

/// A change of [`Custody`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CustodyChange {}
