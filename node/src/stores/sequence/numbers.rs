//! The positions and revisions of a sequence of two stores.

use evener_core::{
    common::{Position, Revision},
    events::append::{Appended, Expected},
};

use crate::api::Read;

/// Returns the position in the sequence of an event of the new store, which begins at `end`.
pub(super) const fn after(end: Position, position: Position) -> Position {
    Position(end.0.saturating_add(position.0))
}

/// Returns an answer of the new store with the positions of the sequence.
pub(super) const fn renumbered(end: Position, appended: Appended) -> Appended {
    let Appended { first, next, repeated } = appended;
    Appended { first: after(end, first), next: after(end, next), repeated }
}

/// Returns a read of the sequence as one of the new store.
pub(super) fn shifted(end: Position, read: Read) -> Read {
    let within = |position: Position| Position(position.0.saturating_sub(end.0));
    Read { from: within(read.from), to: read.to.map(within), ..read }
}

/// Returns the last revision of a stream that has events in both stores.
pub(super) fn joined(old: Option<Revision>, new: Option<Revision>) -> Option<Revision> {
    let events = |last: Option<Revision>| last.map_or(0, |last| last.0 + 1);
    (events(old) + events(new)).checked_sub(1).map(Revision)
}

/// Returns what an expectation means for the new store, if the stream ends at `old` in the old one; `None` if it can
/// never be met.
pub(super) fn expected_in_new(old: Option<Revision>, expected: Expected) -> Option<Expected> {
    match (old, expected) {
        (_, Expected::Any) | (None, _) => Some(expected),
        (Some(_), Expected::NoStream) => None,
        (Some(Revision(old)), Expected::At(Revision(at))) => match at.checked_sub(old)? {
            0 => Some(Expected::NoStream),
            later => Some(Expected::At(Revision(later - 1))),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expectation_means_the_same_for_the_new_store() {
        for old in [None, Some(Revision(0)), Some(Revision(3))] {
            for new in [None, Some(Revision(0)), Some(Revision(2))] {
                let all = (0..9).map(|at| Expected::At(Revision(at))).chain([Expected::Any, Expected::NoStream]);
                for expected in all {
                    let in_new = expected_in_new(old, expected).is_some_and(|expected| expected.admits(new));
                    assert_eq!(in_new, expected.admits(joined(old, new)), "{expected:?} of {old:?} and {new:?}");
                }
            }
        }
    }
}
