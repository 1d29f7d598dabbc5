//! The request and the reply for whether a processor has caught up.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Processor, handling::optional_number};
use crate::{codes, error::ApiError};

/// The time between two looks at a processor's set-aside sequences, whose list may be long.
pub const RETRIES_POLL: Duration = Duration::from_millis(200);

/// A request to wait until a processor has handled or skipped every event before a position, retries included.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AwaitCaughtUp {
    /// The name of the processor.
    pub name: String,
    /// The position; by default the head of its context, as a majority confirms it.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "optional_number")]
    pub position: Option<u64>,
    /// How long the node waits: by default and at most 2,000. To wait longer, repeat the request with the position of
    /// its reply.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "optional_number")]
    pub wait_ms: Option<u64>,
}

/// How far a processor is from a position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CatchUp {
    /// It has handled or skipped all earlier events.
    CaughtUp,
    /// It needs more time.
    #[default]
    Behind,
    /// It stands still, and may need an operator.
    Blocked,
    /// An earlier event is in a dead sequence, so waiting is of no use.
    Dead,
}

/// Whether a processor has caught up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct CaughtUpState {
    /// The answer.
    pub state: CatchUp,
    /// The position that was waited for.
    pub position: u64,
    /// What is missing, unless it has caught up.
    pub waits_for: Option<String>,
    /// What a segment or a handler reports about that. Only callers that may read the processor's events get it.
    pub cause: Option<String>,
    /// What to do about it.
    pub hint: Option<String>,
    /// The processor at that moment.
    pub processor: Box<Processor>,
}

impl CaughtUpState {
    /// Returns what is missing, with its cause.
    #[must_use]
    pub fn why(&self) -> String {
        Vec::from_iter([&self.waits_for, &self.cause].into_iter().flatten().map(String::as_str)).join(": ")
    }

    /// Returns the state of a wait for which so many sequences are dead. The cause is that of the first one.
    #[doc(hidden)]
    #[must_use]
    pub fn dead(name: &str, count: usize, cause: &str) -> Self {
        Self {
            state: CatchUp::Dead,
            waits_for: Some(format!("{name} has {}", evener_core::common::plural::some(count as u64, "dead sequence"))),
            cause: cause.lines().next().map(str::to_owned),
            hint: Some(format!(
                "`evener dead-letter list {name}` shows what failed and why; retry or skip those events"
            )),
            ..Self::default()
        }
    }

    /// Returns whether the wait has succeeded.
    ///
    /// # Errors
    ///
    /// `EV0608` if a sequence is dead.
    pub fn is_done(&self) -> Result<bool, ApiError> {
        match self.state {
            CatchUp::Dead => {
                Err(ApiError::new(&codes::NOT_ALL_HANDLED, self.why()).hint(self.hint.clone().unwrap_or_default()))
            }
            state => Ok(state == CatchUp::CaughtUp),
        }
    }
}
