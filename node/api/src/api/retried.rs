//! What the sequences that a processor has set aside mean for a client that waits until it has caught up.

use std::time::Duration;

use evener_core::common::Position;

use super::DeadLetter;
use crate::{codes, error::ApiError};

/// The time between two looks at the sequences, whose list may be long.
pub const RETRIES_POLL: Duration = Duration::from_millis(200);

/// Returns how many sequences have events before a position that are still being retried.
///
/// # Errors
///
/// `EV0608` if such a sequence is dead, or if its version is replaced and so retries nothing.
pub fn retried(name: &str, is_replaced: bool, all: &[DeadLetter], before: Position) -> Result<usize, ApiError> {
    let awaited = all.iter().filter(|it| it.letters.first().is_none_or(|first| first.position < before.0));
    let (dead, retried): (Vec<_>, Vec<_>) = awaited.partition(|it| is_replaced || it.state == "dead");
    let Some(first) = dead.first() else { return Ok(retried.len()) };
    let (plural, cause) = (if dead.len() == 1 { "" } else { "s" }, first.cause.lines().next().unwrap_or_default());
    let message = format!("{name} has {} dead sequence{plural}: {cause}", dead.len());
    Err(ApiError::new(&codes::NOT_ALL_HANDLED, message)
        .hint(format!("`evener dead-letter list {name}` shows what failed and why; retry or skip those events")))
}
