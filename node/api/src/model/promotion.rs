//! The request to promote a version of a processor: what `POST /processors/NAME/promote` takes.

use evener_core::{
    processor::version::{Promote, full_name, split},
    state::State,
};
use serde::{Deserialize, Serialize};

use crate::{codes, error::ApiError};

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

/// Returns the number of the version that a promotion means for this name.
#[must_use]
pub fn promoted_version(promotion: Promotion, state: &State, name: &str) -> Option<u32> {
    let (base, number) = split(name);
    let latest = || state.all_versions(base).map(|it| split(&it.definition.name).1).max();
    promotion.version.or((base != name).then_some(number)).or_else(latest)
}

/// Checks that the version has no dead [regression](State::regressions). The log waits for those that are retried.
///
/// # Errors
/// If it has one.
pub fn check_promotion(promotion: Promotion, state: &State, name: &str) -> Result<(), ApiError> {
    let meant =
        promoted_version(promotion, state, name).and_then(|version| state.defined(&full_name(split(name).0, version)));
    let Some(version) = meant else { return Ok(()) };
    let dead = state.regressions(version.id).filter(|aside| aside.due().is_none()).count();
    if dead == 0 {
        return Ok(());
    }
    let (name, plural) = (state.address(version), if dead == 1 { "" } else { "s" });
    let message = format!("{name} has {dead} dead sequence{plural} with events that the current version has handled");
    Err(ApiError::new(&codes::REGRESSION, message).hint(format!(
        "see `evener dead-letter list {name}`; fix its handler and run `evener dead-letter retry {name} --all`, or \
         skip those events"
    )))
}

impl From<Promotion> for Promote {
    fn from(Promotion { version, force, leave_letters }: Promotion) -> Self {
        Self { version, force, leave_letters }
    }
}
