//! The requester of an operation. Only requests with an access token have one.

use alloc::string::String;

use serde::{Deserialize, Serialize};

/// The name of the requester, which is the name of its access token. Bounded like every name
/// (`name_bytes_max`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Principal(pub String);
