//! Findings that say who is at fault for the failures of a processor: see [`blame`](crate::processor::blame).

use alloc::{format, string::String};
use core::time::Duration;

use super::{Code, Finding, quoted, some, span};
use crate::processor::blame::{FAILURES_MIN, TRIAL_WAIT_MAX};

/// What the nodes have concluded about a processor.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Conclusion {
    /// Several sequences fail, and nothing succeeds.
    Outage,
    /// Every call fails on this node, or in this worker, which may be on trial.
    Place {
        /// `node NAME` or `worker NAME`.
        place: String,
        /// Whether it has its segments back for a trial.
        is_on_trial: bool,
    },
    /// A call has not returned.
    Hung {
        /// The node that runs it.
        node: String,
        /// The segment of its event.
        segment: u32,
        /// The position of its event, or of the first one of a batch.
        position: u64,
        /// Whether it has several events.
        is_batch: bool,
        /// For how long it has run.
        time: Duration,
    },
    /// An event ends the process of its handler.
    Crashes {
        /// The segment that it blocks, unless it is set aside.
        segment: Option<u32>,
        /// Its position.
        position: u64,
        /// How often it has ended a process.
        count: u64,
    },
}

impl Conclusion {
    /// Returns the finding about a processor. `detail` may quote an event.
    pub(super) fn finding(&self, processor: &str, detail: Option<&String>) -> Finding {
        let (subject, name) = (format!("processor/{processor}"), quoted(processor));
        let finding = |code, message: String, remedy| Finding {
            detail: detail.cloned(),
            ..Finding::new(code, &subject, message, remedy)
        };
        let skip =
            |segment, position| format!("evener processor skip-event {name} --segment {segment} --position {position}");
        match self {
            Self::Outage => {
                let message = format!(
                    "At least {FAILURES_MIN} sequences have failed, and hardly any have succeeded since, so the cause \
                     is probably something that all of them need. Fix it. Retries back off, and use no attempts until \
                     other sequences succeed."
                );
                finding(Code::Outage, message, format!("evener processor show {name}"))
            }
            Self::Place { place, is_on_trial } => {
                let state = match is_on_trial {
                    true => "It has its segments back for a trial, and keeps them if a call succeeds.".into(),
                    false => {
                        format!(
                            "Its segments have moved. It returns with a trial within {}, or at once if you restart it.",
                            span(TRIAL_WAIT_MAX)
                        )
                    }
                };
                let message = format!("Every call fails on {place}, but not elsewhere. Fix the cause there. {state}");
                finding(Code::PlaceFailing, message, format!("evener actors {name}"))
            }
            Self::Hung { node, segment, position, is_batch, time } => {
                let what = if *is_batch { "the batch that begins" } else { "the event" };
                let skips = if *is_batch { "" } else { " Only if the event itself is at fault, skip it for good." };
                let message = format!(
                    "The handler on node {node} has not returned for {} from {what} at position {position} (segment \
                     {segment}). Release the segment to cancel the call and repeat it. To end such calls \
                     automatically, use `evener processor edit {name} --deadline 30s`.{skips}",
                    span(*time)
                );
                let remedy = format!("evener processor release {name} --segment {segment}");
                let last_resort = (!is_batch).then(|| skip(segment, position));
                Finding { last_resort, ..finding(Code::HandlerHung, message, remedy) }
            }
            Self::Crashes { segment, position, count } => {
                let what = format!(
                    "A node's process has ended at least {} while it handled the event at position {position}, so no \
                     handler gets that event.",
                    some(*count, "time")
                );
                let Some(segment) = segment else {
                    let message = format!(
                        "{what} Fix the handler before you retry its sequence, or nodes will end again. To give the \
                         event up, use `evener dead-letter skip {name} --sequence KEY`."
                    );
                    return finding(Code::EventCrashes, message, format!("evener dead-letter list {name}"));
                };
                let message = format!(
                    "{what} Fix the handler, then try it again with `evener processor release {name} --segment \
                     {segment}`. Only if the event itself is at fault, skip it for good."
                );
                finding(Code::EventCrashes, message, format!("evener processor show {name}"))
                    .or_else(skip(segment, position))
            }
        }
    }

    /// Returns whether it explains why a segment waits, or why its sequences are set aside.
    pub(super) fn concerns(&self, id: u32, has_set_aside: bool) -> bool {
        match self {
            Self::Outage => has_set_aside,
            Self::Hung { segment, .. } => *segment == id,
            Self::Place { .. } | Self::Crashes { .. } => false,
        }
    }
}
