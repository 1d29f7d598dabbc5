//! Where a new processor starts, and the request to create one.

use evener_core::{
    common::{Position, Timestamp},
    processor::{self, Definition},
};
use serde::{Deserialize, Serialize};

use super::reset;
use crate::{codes, error::ApiError};

/// Where a new processor starts. A first run is not a replay, wherever it starts.
///
/// ```
/// use evener::prelude::*;
///
/// async fn count(_: Raw) {}
///
/// let totals: Processor = Processor::new("totals").on_any(count).start(Start::Time("2026-01-31T08:00:00Z".into()));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Start {
    /// At the first event of the log.
    #[default]
    Beginning,
    /// At the first event after its creation.
    Head,
    /// At this position.
    Position(u64),
    /// At the first event that was recorded at this time or later: RFC 3339. The position is determined once, when the
    /// processor is created.
    Time(#[schemars(extend("format" = "date-time"))] String),
}

/// The request to create a processor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateRequest {
    /// The definition.
    pub definition: Definition,
    /// The time from which the start follows, in place of the definition's start.
    pub start_time: Option<Timestamp>,
    /// Whether it replaces the current version once it has caught up.
    pub promote: bool,
    /// Whether it gets the stubs of erased events.
    pub stubs: bool,
    /// Whether its segments are left to the cluster.
    pub is_automatic: bool,
}

impl From<Definition> for CreateRequest {
    fn from(definition: Definition) -> Self {
        Self { definition, start_time: None, promote: false, stubs: false, is_automatic: false }
    }
}

impl From<processor::Start> for Start {
    fn from(start: processor::Start) -> Self {
        match start {
            processor::Start::Beginning => Self::Beginning,
            processor::Start::Head => Self::Head,
            processor::Start::At(position) => Self::Position(position.0),
        }
    }
}

impl Start {
    /// Parses the value of `--start` on the command line.
    ///
    /// # Errors
    /// If it is neither a place, nor a position, nor a time.
    pub fn of_word(word: &str) -> Result<Self, ApiError> {
        match (word, word.parse()) {
            ("beginning", _) => Ok(Self::Beginning),
            ("head", _) => Ok(Self::Head),
            (_, Ok(position)) => Ok(Self::Position(position)),
            _ if reset::time(word).is_ok() => Ok(Self::Time(word.to_owned())),
            _ => {
                let words = ["beginning", "head"].map(str::to_owned).into_iter();
                let message = format!(
                    "--start is '{word}': it must be beginning, head, a position, or a time such as \
                     2026-01-31T08:00:00Z"
                );
                let error = ApiError::new(&codes::USAGE, message);
                Err(match crate::settings::nearest(&word.to_ascii_lowercase(), words) {
                    Some(near) => error.hint(format!("did you mean --start {near}?")),
                    None => error,
                })
            }
        }
    }

    /// Returns the request to create a processor that starts here.
    ///
    /// # Errors
    /// If the start time is malformed.
    pub(crate) fn create(self, definition: Definition) -> Result<CreateRequest, ApiError> {
        let (start, start_time) = match self {
            Self::Beginning => (processor::Start::Beginning, None),
            Self::Head => (processor::Start::Head, None),
            Self::Position(position) => (processor::Start::At(Position(position)), None),
            Self::Time(text) => (processor::Start::default(), Some(reset::time(&text)?)),
        };
        Ok(CreateRequest { start_time, ..Definition { start, ..definition }.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_start_is_not_taken_for_a_time() {
        let wrong = |word: &str| Start::of_word(word).expect_err("it is no start");
        assert_eq!(wrong("begining").hint.as_ref(), "did you mean --start beginning?");
        assert_eq!(wrong("Head").hint.as_ref(), "did you mean --start head?");
        assert!(wrong("2026-01-01").is(&codes::USAGE) && wrong("").message.contains("a position, or a time"));
        assert_eq!(Start::of_word("7").unwrap(), Start::Position(7));
        assert!(matches!(Start::of_word("2026-01-31T08:00:00Z"), Ok(Start::Time(_))));
    }
}
