//! A reset request: what `POST /processors/NAME/reset` takes.

use evener_core::{
    command::Change,
    common::{Position, ProcessorId, Timestamp, rfc3339},
    processor::{replay::ResetTo, version::Role},
    state::State,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{codes, error::ApiError};

/// The request to reset a processor.
///
/// Every event that the processor had passed is a replay afterwards, even one that it skipped or that precedes its
/// start. Only events that were set aside are not. [`ResetOptions::as_new`] turns that off.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetRequest {
    /// The place to which the processor is reset.
    pub to: ResetAt,
    /// Any JSON: handlers of replayed events and the hooks of the replay receive it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<Value>,
}

/// The place to which a processor is reset.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ResetAt {
    /// The first event of the log.
    Beginning,
    /// The next event: everything that is not handled yet is skipped.
    Head,
    /// The end of the running replay: each segment continues where it was before the reset.
    ReplayEnd,
    /// This position.
    Position(u64),
    /// Only those tokens in programs' databases that are beyond the head because a backup was restored: they move to
    /// where the restored log ended. All others stay.
    TokensBeyondHead,
    /// The first event that was recorded at this time or later: RFC 3339.
    Time(#[schemars(extend("format" = "date-time"))] String),
}

/// The options of a reset, for `reset_with`.
///
/// ```
/// # async fn example(node: evener::Node) -> evener::Result {
/// use evener::{ResetAt, ResetOptions, ResetRequest};
///
/// let request = ResetRequest::to(ResetAt::Position(40));
/// node.processor("mail").reset_with(request, ResetOptions::default().as_new()).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResetOptions {
    pub(crate) as_new: bool,
    pub(crate) producer_time: bool,
    pub(crate) tables_cleared: bool,
}

impl ResetOptions {
    /// Delivers the events as new instead of as replays: `no_replay` handlers receive them, and emitted events are
    /// stored unless they were stored before. The hooks of a replay still run, and only they receive the context.
    #[must_use]
    pub const fn as_new(self) -> Self {
        Self { as_new: true, ..self }
    }

    /// Makes [`ResetAt::Time`] mean the first event whose `time`, which its producer gave it, is that one or later. All
    /// events after it in the log are handled, whatever their times.
    #[must_use]
    pub const fn producer_time(self) -> Self {
        Self { producer_time: true, ..self }
    }

    /// Confirms that the tables of an exact projection no longer have the rows of the events that are delivered again.
    /// Without a `before_replay` hook, its reset needs this.
    #[must_use]
    pub const fn tables_cleared(self) -> Self {
        Self { tables_cleared: true, ..self }
    }
}

/// Returns whether an exact projection needs a hook before a reset.
#[must_use]
pub fn reset_needs_hook(options: ResetOptions, state: &State, id: ProcessorId, to: ResetTo) -> bool {
    !options.tables_cleared && state.may_apply_again(id, to)
}

impl ResetRequest {
    /// Returns a reset without a context.
    #[must_use]
    pub const fn to(to: ResetAt) -> Self {
        Self { to, context: None }
    }

    /// Sets the context, which is any JSON.
    #[must_use]
    pub fn with_context(mut self, context: impl Into<Value>) -> Self {
        self.context = Some(context.into());
        self
    }
}

/// Returns the change of the processor with this name and role. `to` is the place that the request means.
///
/// # Errors
/// If it asks to deliver events as new, and none would be.
pub fn reset_change(
    request: ResetRequest,
    options: ResetOptions,
    name: String,
    role: Role,
    to: ResetTo,
) -> Result<Change, ApiError> {
    let context = request.context.map(|context| context.to_string());
    let (message, hint) = match to {
        _ if !options.as_new => return Ok(Change::Reset(name, to, context)),
        _ if role != Role::Present => (
            format!("{name} is not the current version, so it cannot handle events as new"),
            "promote it first, or reset the current version",
        ),
        ResetTo::Beginning | ResetTo::At(_) => return Ok(Change::ResetAsNew(name, to, context)),
        ResetTo::Head | ResetTo::ReplayEnd | ResetTo::TokensBeyondHead => (
            "this reset delivers no event again, so it cannot deliver any as new".to_owned(),
            "reset to the beginning, a position or a time",
        ),
    };
    Err(ApiError::new(&codes::INVALID_CHANGE, message).hint(hint))
}

impl ResetAt {
    /// Parses the value of `--to` on the command line.
    ///
    /// # Errors
    /// If it is neither a place, nor a position, nor a time.
    pub fn of_word(word: &str) -> Result<Self, ApiError> {
        match (word, word.parse()) {
            ("beginning", _) => Ok(Self::Beginning),
            ("head", _) => Ok(Self::Head),
            ("replay-end", _) => Ok(Self::ReplayEnd),
            (_, Ok(position)) => Ok(Self::Position(position)),
            _ if rfc3339::check(word).is_ok() => Ok(Self::Time(word.to_owned())),
            _ => {
                let words = ["beginning", "head", "replay-end"].map(str::to_owned).into_iter();
                let message = format!(
                    "--to is '{word}': it must be beginning, head, replay-end, a position, or a time such as \
                     2026-01-31T08:00:00Z"
                );
                let error = ApiError::new(&codes::USAGE, message);
                Err(match crate::settings::nearest(&word.to_ascii_lowercase(), words) {
                    Some(near) => error.hint(format!("did you mean --to {near}?")),
                    None => error,
                })
            }
        }
    }
}

/// Returns the target, or the time from which it follows.
///
/// # Errors
///
/// If the time is malformed or missing.
pub fn reset_target(to: &ResetAt, options: ResetOptions) -> Result<ResetTarget, ApiError> {
    Ok(match to {
        ResetAt::Time(text) if options.producer_time => ResetTarget::ProducedAt(text.clone()),
        _ if options.producer_time => {
            return Err(ApiError::new(&codes::BAD_BODY, "`producer_time` needs a time in `to`"));
        }
        ResetAt::Beginning => ResetTarget::Known(ResetTo::Beginning),
        ResetAt::Head => ResetTarget::Known(ResetTo::Head),
        ResetAt::ReplayEnd => ResetTarget::Known(ResetTo::ReplayEnd),
        ResetAt::TokensBeyondHead => ResetTarget::Known(ResetTo::TokensBeyondHead),
        ResetAt::Position(position) => ResetTarget::Known(ResetTo::At(Position(*position))),
        ResetAt::Time(text) => ResetTarget::At(time(text)?),
    })
}

/// Returns the refusal of a reset that no hook is known to clear the tables for, with the reason.
#[must_use]
pub fn not_cleared(name: &str, why: &str) -> ApiError {
    let message = format!("the reset would apply events twice to the tables of {name}: {why}");
    ApiError::new(&codes::TABLES_NOT_CLEARED, message).hint(
        "pause the processor, delete the rows of those events (all rows for a reset to the beginning), reset it with \
         --tables-cleared (`tables_cleared` in code), and resume it; or run only workers with a hook before the replay",
    )
}

/// The target of a reset, or the time from which it follows.
pub enum ResetTarget {
    /// A target that needs no search.
    Known(ResetTo),
    /// A time by the clock of the log.
    At(Timestamp),
    /// A time by the clocks of the producers.
    ProducedAt(String),
}

/// Parses a time in the format of RFC 3339.
///
/// # Errors
///
/// The text is not such a time.
pub fn time(text: &str) -> Result<Timestamp, ApiError> {
    let wrong = |why: String| ApiError::new(&codes::INVALID_CHANGE, format!("the time '{text}' {why}"));
    rfc3339::check(text).map_err(|error| wrong(error.to_string()))?;
    let time: jiff::Timestamp = text.parse().map_err(|error| wrong(format!("cannot be read: {error}")))?;
    Ok(Timestamp(u64::try_from(time.as_millisecond()).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_place_is_not_taken_for_a_time() {
        let wrong = |word: &str| ResetAt::of_word(word).expect_err("it is no place");
        assert_eq!(wrong("Begining").hint.as_ref(), "did you mean --to beginning?");
        assert_eq!(wrong("replay_end").hint.as_ref(), "did you mean --to replay-end?");
        assert!(wrong("10k").is(&codes::USAGE) && wrong("").message.contains("a position, or a time"));
        assert_eq!(ResetAt::of_word("7").unwrap(), ResetAt::Position(7));
        assert!(matches!(ResetAt::of_word("2026-01-31T08:00:00Z"), Ok(ResetAt::Time(_))));
    }

    #[test]
    fn a_reset_as_new_keeps_its_context_and_is_refused_if_nothing_would_be_new() {
        let (plain, to) = (|| ResetRequest::to(ResetAt::Beginning), ResetTo::Beginning);
        let change =
            reset_change(plain().with_context(1), ResetOptions::default().as_new(), "p".into(), Role::Present, to);
        assert_eq!(change.unwrap(), Change::ResetAsNew("p".into(), to, Some("1".into())));
        for (role, to) in [(Role::Next, to), (Role::Previous, to), (Role::Present, ResetTo::Head)] {
            let refused = reset_change(plain(), ResetOptions::default().as_new(), "p".into(), role, to);
            assert!(refused.unwrap_err().is(&codes::INVALID_CHANGE));
        }
    }

    #[test]
    fn a_time_is_read_as_milliseconds() {
        assert_eq!(time("1970-01-01T00:00:01.5Z").unwrap(), Timestamp(1_500));
        assert_eq!(time("1969-01-01T00:00:00Z").unwrap(), Timestamp(0), "before every event");
        let error = time("yesterday").unwrap_err();
        assert!(error.is(&codes::INVALID_CHANGE) && error.message.contains("'yesterday' does not have the form"));
    }
}
