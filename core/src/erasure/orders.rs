//! What the log records about the bounds and the audit of erasures.

use serde::{Deserialize, Serialize};

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orders {}

/// A change of [`Orders`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrdersChange {}
