//! Logs changes in the cluster, each on one node only: an operator's change on the node that received the request, and
//! segments without an owner on the leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use evener_core::{command::Selection, common::Position, processor::dead_letter::SequenceKey, state::State};

use super::Done;
use crate::{
    api::{Change, OperationState, What},
    engine::{cluster::node_status::unowned, local::Engine},
};

/// How often the leader looks for segments without an owner. One without an owner for less than this time is only being
/// moved.
const LOOK: Duration = Duration::from_secs(2);

/// Logs a change that was made, with the operator's reason, unless it changed nothing. `position` is that of the
/// skipped event, if it skipped one.
pub(super) fn changed(change: &Change, done: &Done, position: Option<Position>) {
    if change.dry_run || done.changed == Some(0) {
        return;
    }
    let (verb, reason, changed) = (change.what.verb().entry().words, change.reason.as_deref(), done.changed);
    let arguments = change.what.arguments();
    let subject = arguments.iter().find_map(|argument| argument.name()).unwrap_or_default();
    let segment = arguments.iter().find_map(|argument| argument.segment()).map(|segment| segment.0);
    let waits_for = done.why.as_deref().filter(|_| done.state == OperationState::Waiting);
    let position = position.map(|position| position.0);
    tracing::info!(
        verb, subject, segment, position, changed, reason, waits_for, operation = %change.operation,
        "a change was made"
    );
}

/// Returns the position of the event that a change would skip; `None` if it skips none or several.
pub(in crate::engine) fn passes_over(state: &State, what: &What) -> Option<Position> {
    match what {
        What::SkipEvent(_, _, position) => Some(*position),
        What::Skip(name, Selection::Sequence(component, sequence)) => {
            let key = SequenceKey { component: *component, name: sequence.clone() };
            Some(state.processor(name)?.set_aside.get(&key)?.first().position)
        }
        _ => None,
    }
}

/// Segments without an owner, of one processor and for one reason.
type Group = (String, String);

/// Logs on the leader when segments lose their owner and when they have one again. Runs forever.
pub(crate) async fn watch_unowned(engine: Engine) {
    let mut known = Unowned::default();
    loop {
        tokio::time::sleep(LOOK).await;
        let now = if engine.cluster().leads() {
            let mut groups: BTreeMap<Group, Vec<u32>> = BTreeMap::new();
            for segment in unowned(&engine.cluster().state()) {
                groups.entry((segment.processor, segment.reason)).or_default().push(segment.segment);
            }
            Some(groups)
        } else {
            None
        };
        for line in known.look(now) {
            line.log();
        }
    }
}

/// The unowned segments that were seen and logged.
#[derive(Debug, Default)]
struct Unowned {
    /// The segments seen by the last check, and whether they were logged.
    known: BTreeMap<Group, (Vec<u32>, bool)>,
    /// Processors that were logged.
    reported: BTreeSet<String>,
}

/// One line of the log.
#[derive(Debug, PartialEq, Eq)]
enum Line {
    Without(Group, Vec<u32>),
    Owned(String),
}

impl Unowned {
    /// Compares the unowned segments with those of the last check and returns the lines to log. `None` if this node is
    /// not the leader: then it logs nothing.
    fn look(&mut self, now: Option<BTreeMap<Group, Vec<u32>>>) -> Vec<Line> {
        let Some(now) = now else {
            *self = Self::default();
            return Vec::new();
        };
        let mut lines = Vec::new();
        let mut known = BTreeMap::new();
        for (group, segments) in now {
            // Segments that are only being moved are not logged, so a group must be unchanged since the last check.
            let logged = match self.known.get(&group) {
                Some((before, logged)) if *before == segments => {
                    if !logged {
                        self.reported.insert(group.0.clone());
                        lines.push(Line::Without(group.clone(), segments.clone()));
                    }
                    true
                }
                _ => false,
            };
            known.insert(group, (segments, logged));
        }
        let reported = std::mem::take(&mut self.reported).into_iter();
        let (still, owned): (BTreeSet<String>, BTreeSet<String>) =
            reported.partition(|reported| known.keys().any(|(processor, _)| processor == reported));
        self.reported = still;
        lines.extend(owned.into_iter().map(Line::Owned));
        self.known = known;
        lines
    }
}

impl Line {
    fn log(self) {
        match self {
            Self::Without((processor, reason), segments) => {
                tracing::warn!(
                    %processor, ?segments, reason,
                    "segments have no owner; their events are not handled"
                );
            }
            Self::Owned(processor) => tracing::info!(%processor, "all segments have an owner again"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(segments: &[u32]) -> Option<BTreeMap<Group, Vec<u32>>> {
        let group = ("mail".to_owned(), "no active node".to_owned());
        Some(if segments.is_empty() { BTreeMap::new() } else { BTreeMap::from([(group, segments.to_vec())]) })
    }

    #[test]
    fn unowned_segments_are_logged_once_and_again_when_they_have_an_owner() {
        let mut unowned = Unowned::default();
        let group = ("mail".to_owned(), "no active node".to_owned());
        assert_eq!(unowned.look(seen(&[1, 2])), [], "it may be moving");
        assert_eq!(unowned.look(seen(&[1, 2])), [Line::Without(group.clone(), vec![1, 2])]);
        assert_eq!(unowned.look(seen(&[1, 2])), []);
        assert_eq!(unowned.look(seen(&[2])), [], "the group has changed");
        assert_eq!(unowned.look(seen(&[2])), [Line::Without(group, vec![2])]);
        assert_eq!(unowned.look(seen(&[])), [Line::Owned("mail".into())]);
        assert_eq!(unowned.look(seen(&[])), []);
        unowned.look(seen(&[1]));
        assert_eq!(unowned.look(None), [], "another node is the leader");
        assert_eq!(unowned.look(seen(&[1])), []);
    }
}
