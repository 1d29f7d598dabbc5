//! The latest attempts at the first dead letter of a sequence: when and where each failed, and why.

use alloc::{string::String, vec::Vec};
use core::mem;

use serde::{Deserialize, Serialize};

use super::{Failure, SetAside, truncate};
use crate::common::{NodeId, Timestamp};

/// The most attempts that a sequence remembers, the latest ones.
pub const ATTEMPTS_KEPT: usize = 8;

/// The most bytes of the cause of an earlier attempt: each may have another one.
const EARLIER_CAUSE_BYTES: u32 = 128;

/// A failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Its number, from 1. After an operator's retry, numbers begin with 1 again.
    pub number: u32,
    /// When the log recorded its failure.
    pub recorded: Timestamp,
    /// The node that made it.
    pub node: NodeId,
    /// Its cause, if another one followed: most attempts fail for the same cause.
    cause: Option<String>,
}

impl Attempt {
    /// Makes an attempt whose cause is that of the next one, or of its sequence, unless one is given.
    #[must_use]
    pub const fn new(number: u32, recorded: Timestamp, node: NodeId, cause: Option<String>) -> Self {
        Self { number, recorded, node, cause }
    }
}

impl SetAside {
    /// Returns the latest attempts at the first dead letter with their causes, oldest first.
    #[must_use]
    pub fn attempts(&self) -> Vec<(&Attempt, &str)> {
        let mut cause = self.cause.as_str();
        let with_cause = self.attempts.iter().rev().map(|attempt| {
            cause = attempt.cause.as_deref().unwrap_or(cause);
            (attempt, cause)
        });
        let mut attempts: Vec<_> = with_cause.collect();
        attempts.reverse();
        attempts
    }

    /// Adds an attempt, with at most `cause_bytes_max` bytes of its cause.
    pub(crate) fn add_attempt(&mut self, node: NodeId, failure: &Failure, recorded: Timestamp, cause_bytes_max: u32) {
        self.set_cause(truncate(&failure.cause, cause_bytes_max));
        if self.attempts.len() == ATTEMPTS_KEPT {
            self.attempts.remove(0);
        }
        self.attempts.push(Attempt::new(failure.attempt, recorded, node, None));
    }

    /// Returns all causes that it stores.
    pub(crate) fn causes_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.attempts.iter_mut().filter_map(|attempt| attempt.cause.as_mut()).chain([&mut self.cause])
    }

    /// Sets the reason why the first dead letter waits.
    pub(crate) fn set_cause(&mut self, cause: String) {
        let before = mem::replace(&mut self.cause, cause);
        if let Some(last) = self.attempts.last_mut().filter(|last| last.cause.is_none() && before != self.cause) {
            last.cause = Some(truncate(&before, EARLIER_CAUSE_BYTES));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_attempts_keep_their_causes() {
        let mut aside = SetAside::new(Timestamp(0));
        let causes = ["full", "full", "closed", "full", "full", "late", "late", "late", "late", "full"];
        for (nth, cause) in (1..).zip(causes) {
            let failure = Failure { attempt: nth, cause: cause.into(), wait_ms: 0, random: 0, last: false };
            aside.add_attempt(NodeId(nth.into()), &failure, Timestamp(nth.into()), 1_024);
            // The reason for a wait is not the cause of an attempt.
            aside.set_cause("no handler".into());
        }
        let expected: Vec<_> = (1..).zip(causes).skip(causes.len() - ATTEMPTS_KEPT).collect();
        let found: Vec<_> = aside.attempts().into_iter().map(|(attempt, cause)| (attempt.number, cause)).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn repeated_causes_are_stored_once() {
        let mut aside = SetAside::new(Timestamp(0));
        let failure = Failure { attempt: 1, cause: "full".into(), wait_ms: 0, random: 0, last: false };
        (0..3).for_each(|_| aside.add_attempt(NodeId(1), &failure, Timestamp(0), 3));
        assert!(aside.attempts.iter().all(|attempt| attempt.cause.is_none()));
        assert!(aside.attempts().iter().all(|(_, cause)| *cause == "ful"));
    }
}
