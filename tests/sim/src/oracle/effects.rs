//! P4 and P5 for `Checkpoint`: a database has the effect of each event exactly once, in the order of its sequence, and
//! commits nothing under an epoch once a later one has claimed the event's segment.

use std::collections::BTreeMap;

use evener_core::{
    common::{Epoch, Position, hash},
    processor::Sequencing,
    segment::Segment,
};
use uuid::Uuid;

use super::{LogEvent, Violation};

/// What a database has committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commit {
    /// The events of a segment were claimed under an epoch.
    Claim(Segment, Epoch),
    /// The handler of the event with this position and id had its effect, under an epoch.
    Effect(Position, Uuid, Epoch),
    /// A handler that receives no replays had its effect for the event at this position.
    New(Position),
    /// A replay began: the effects from this position on were undone.
    Replay(Position),
}

/// Returns the violations in the commits of a database, given in order, whose processor has caught up with `log`.
#[must_use]
pub fn check(commits: &[Commit], log: &[LogEvent], sequencing: &Sequencing) -> Vec<Violation> {
    let (mut claims, mut effects, mut violations) = (BTreeMap::<Segment, Epoch>::new(), Vec::new(), Vec::new());
    let mut violated = |promise, what| violations.push(Violation { promise, what });
    for commit in commits {
        match *commit {
            Commit::Claim(segment, epoch) => {
                _ = claims.entry(segment).and_modify(|e| *e = epoch.max(*e)).or_insert(epoch)
            }
            Commit::New(_) => {}
            Commit::Replay(from) => effects.retain(|(position, _)| *position < from),
            Commit::Effect(position, id, epoch) => {
                let Some(logged) = log.get(position.0 as usize).filter(|logged| logged.event.id == id) else {
                    violated("P5", format!("the database has an effect of {id} at {position}, which the log has not"));
                    continue;
                };
                let sequence = sequencing.name(&logged.event);
                let hash = hash::sequence(sequence.as_bytes());
                let latest = claims.iter().filter(|(segment, _)| segment.holds(hash)).map(|(_, epoch)| *epoch).max();
                if latest != Some(epoch) {
                    violated("P4", format!("{position} took effect under epoch {epoch}, and the claim had {latest:?}"));
                }
                effects.push((position, sequence));
            }
        }
    }
    let (mut counts, mut reached) = (vec![0; log.len()], BTreeMap::new());
    for (position, sequence) in &effects {
        counts[position.0 as usize] += 1;
        if let Some(before) = reached.insert(sequence, position).filter(|before| *before > position) {
            violated("P5", format!("{position} took effect after {before}, both of sequence {sequence}"));
        }
    }
    for (position, count) in counts.into_iter().enumerate().filter(|(_, count)| *count != 1) {
        violated("P5", format!("{position} took effect {count} times"));
    }
    violations
}

/// Returns the events of `log` that did not take effect exactly once in a handler without replays.
#[must_use]
pub fn check_new(commits: &[Commit], log: &[LogEvent]) -> Vec<Violation> {
    let mut counts: BTreeMap<Position, u32> = log.iter().map(|logged| (logged.position, 0)).collect();
    for commit in commits {
        if let Commit::New(position) = commit {
            *counts.entry(*position).or_default() += 1;
        }
    }
    let wrong = counts.into_iter().filter(|(_, count)| *count != 1);
    wrong.map(|(at, count)| Violation { promise: "P5", what: format!("{at} was new {count} times") }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::samples::Sample;

    const CLAIM: Commit = Commit::Claim(Segment::ROOT, Epoch(1));

    fn effect(position: u64) -> Commit {
        Commit::Effect(Position(position), Uuid::from_u128(u128::from(position) + 1), Epoch(1))
    }

    fn found(commits: &[Commit]) -> Vec<String> {
        let violations = check(commits, &Sample::of_two_appends().log, &Sequencing::KeyElseStream);
        violations.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn effects_that_are_missing_repeated_out_of_order_or_of_no_event_are_found() {
        assert_eq!(found(&[CLAIM, effect(1), effect(0), effect(2)]), [""; 0]);
        assert_eq!(found(&[CLAIM, effect(0), effect(2)]), ["1 took effect 0 times"]);
        assert_eq!(found(&[CLAIM, effect(0), effect(1), effect(2), effect(1)]), ["1 took effect 2 times"]);
        assert_eq!(found(&[CLAIM, effect(2), effect(1), effect(0)]), ["0 took effect after 2, both of sequence s"]);
        assert!(found(&[CLAIM, effect(0), effect(1), effect(2), effect(3)])[0].contains("which the log has not"));
    }

    #[test]
    fn a_replay_must_handle_the_events_from_its_position_again() {
        let replayed = [CLAIM, effect(0), effect(1), effect(2), Commit::Replay(Position(2)), effect(2)];
        assert_eq!(found(&replayed), [""; 0]);
        assert_eq!(found(&replayed[..5]), ["2 took effect 0 times"]);
    }

    #[test]
    fn an_event_that_is_new_twice_or_never_is_found() {
        let found = check_new(&[0, 1, 0].map(|at| Commit::New(Position(at))), &Sample::of_two_appends().log);
        let found: Vec<_> = found.into_iter().map(|violation| violation.what).collect();
        assert_eq!(found, ["0 was new 2 times", "2 was new 0 times"]);
    }

    #[test]
    fn an_effect_after_a_later_claim_is_found() {
        let later = Commit::Claim(Segment::ROOT, Epoch(2));
        let found = found(&[CLAIM, effect(0), effect(1), later, CLAIM, effect(2)]);
        assert!(found.len() == 1 && found[0].starts_with("2 took effect under epoch 1"), "{found:?}");
    }
}
