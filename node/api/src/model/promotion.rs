//! The request to promote a version of a processor: what `POST /processors/NAME/promote` takes.

use evener_core::version::Promote;
use serde::{Deserialize, Serialize};

/// The request to promote a version of a processor; by default the latest one, once it has caught up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Promotion {
    /// The version; `None` for the latest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// Whether it replaces the current version at once, without waiting for events that either still handles. Some may
    /// then be handled by both.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Whether the current version may keep events that it has set aside. Otherwise the promotion is refused if there
    /// are any.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leave_letters: bool,
}

impl Promotion {
    /// Returns the promotion of this version.
    #[must_use]
    pub const fn of(version: u32) -> Self {
        Self { version: Some(version), force: false, leave_letters: false }
    }
}

impl From<Promotion> for Promote {
    fn from(Promotion { version, force, leave_letters }: Promotion) -> Self {
        Self { version, force, leave_letters }
    }
}
