//! The latest attempts at the first dead letter of a sequence: when and where each failed, and why.

use alloc::{string::String, vec::Vec};
use core::mem;

use serde::{Deserialize, Serialize};

use super::{Excuse, Failure, Record, SetAside, truncate};
use crate::common::{NodeId, Timestamp};

/// The most attempts that a sequence remembers, the latest ones.
pub const ATTEMPTS_KEPT: usize = 8;

/// The most bytes of the cause of an earlier attempt: each may have another one.
const EARLIER_CAUSE_BYTES: u32 = 128;

/// A failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct Attempt {
    /// Its number, from 1. After an operator's retry, numbers begin with 1 again.
    pub number: u32,
    /// When the log recorded its failure.
    pub recorded: Timestamp,
    /// The node that made it.
    pub node: NodeId,
    /// Its cause, if another one followed: most attempts fail for the same cause.
    pub cause: Option<String>,
    /// Why it does not count, if it does not.
    pub excuse: Option<Excuse>,
    /// How many of the attempts up to this one do not count.
    pub excused: u32,
}

/// The encoding of an attempt.
#[derive(Serialize, Deserialize)]
struct Stored(u32, Timestamp, NodeId, Rest);

/// The first two variants are encoded like the optional cause of older states.
#[derive(Serialize, Deserialize)]
enum Rest {
    None,
    Cause(String),
    Excused(Option<String>, Option<Excuse>, u32),
}

impl From<Attempt> for Stored {
    fn from(Attempt { number, recorded, node, cause, excuse, excused }: Attempt) -> Self {
        let rest =
            if excused > 0 { Rest::Excused(cause, excuse, excused) } else { cause.map_or(Rest::None, Rest::Cause) };
        Self(number, recorded, node, rest)
    }
}

impl From<Stored> for Attempt {
    fn from(Stored(number, recorded, node, rest): Stored) -> Self {
        let (cause, excuse, excused) = match rest {
            Rest::None => (None, None, 0),
            Rest::Cause(cause) => (Some(cause), None, 0),
            Rest::Excused(cause, excuse, excused) => (cause, excuse, excused),
        };
        Self { number, recorded, node, cause, excuse, excused }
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

    /// Returns what is known of the attempts at the first dead letter. An operator's retry begins the count again.
    #[must_use]
    pub fn record(&self) -> Record {
        let count = self.dead_letters.first().map_or(0, |first| first.attempts);
        let present = || self.attempts.iter().rev().take(count as usize);
        Record {
            excused: present().next().map_or(0, |latest| latest.excused.min(count)),
            probes: present().filter(|attempt| attempt.excuse == Some(Excuse::Suspected)).count() as u32,
            previous: present().next().and_then(|latest| latest.excuse),
            was_lost: self.attempts.iter().any(|attempt| attempt.excuse == Some(Excuse::Lost)),
        }
    }

    /// Adds an attempt, with at most `cause_bytes_max` bytes of its cause.
    pub(crate) fn add_attempt(&mut self, node: NodeId, failure: &Failure, recorded: Timestamp, cause_bytes_max: u32) {
        let (number, excuse) = (failure.attempt, failure.weight.excuse());
        let earlier = self.attempts.last().map_or(0, |latest| latest.excused);
        let excused = earlier.min(number.saturating_sub(1)) + u32::from(excuse.is_some());
        self.set_cause(truncate(&failure.cause, cause_bytes_max));
        if self.attempts.len() == ATTEMPTS_KEPT {
            // An event that was lost stays a suspect.
            let is_lost = |attempt: &Attempt| attempt.excuse == Some(Excuse::Lost);
            let keeps_first = is_lost(&self.attempts[0]) && !self.attempts[1..].iter().any(is_lost);
            let removed = self.attempts.remove(usize::from(keeps_first));
            if keeps_first && self.attempts[0].cause.is_none() {
                self.attempts[0].cause = removed.cause;
            }
        }
        self.attempts.push(Attempt { number, recorded, node, cause: None, excuse, excused });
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
    use crate::processor::dead_letter::Weight;

    #[test]
    fn the_latest_attempts_keep_their_causes() {
        let mut aside = SetAside::new(Timestamp(0));
        let causes = ["full", "full", "closed", "full", "full", "late", "late", "late", "late", "full"];
        for (nth, cause) in (1..).zip(causes) {
            let failure = Failure { attempt: nth, cause: cause.into(), wait_ms: 0, random: 0, weight: Weight::Counts };
            aside.add_attempt(NodeId(nth.into()), &failure, Timestamp(nth.into()), 1_024);
            // The reason for a wait is not the cause of an attempt.
            aside.set_cause("no handler".into());
        }
        let expected: Vec<_> = (1..).zip(causes).skip(causes.len() - ATTEMPTS_KEPT).collect();
        let found: Vec<_> = aside.attempts().into_iter().map(|(attempt, cause)| (attempt.number, cause)).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn p6_a_lost_attempt_is_remembered_beyond_the_latest_ones() {
        let mut aside = SetAside::new(Timestamp(0));
        for attempt in 1..20 {
            let weight = if attempt < 3 { Weight::Excused(Excuse::Lost) } else { Weight::Counts };
            let failure = Failure { attempt, cause: alloc::format!("{}", attempt / 4), wait_ms: 0, random: 0, weight };
            aside.add_attempt(NodeId(1), &failure, Timestamp(0), 8);
        }
        let (oldest, cause) = aside.attempts()[0];
        assert_eq!(
            (aside.record().was_lost, oldest.number, cause, aside.attempts.len()),
            (true, 2, "0", ATTEMPTS_KEPT)
        );
    }

    #[test]
    fn repeated_causes_are_stored_once() {
        let mut aside = SetAside::new(Timestamp(0));
        let failure = Failure { attempt: 1, cause: "full".into(), wait_ms: 0, random: 0, weight: Weight::Counts };
        (0..3).for_each(|_| aside.add_attempt(NodeId(1), &failure, Timestamp(0), 3));
        assert!(aside.attempts.iter().all(|attempt| attempt.cause.is_none()));
        assert!(aside.attempts().iter().all(|(_, cause)| *cause == "ful"));
    }
}
