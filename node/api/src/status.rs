//! The status board: each actor of this node publishes a plain value, and the status endpoint reads it. Actors are
//! never queried, so a stuck actor still shows its last status.

pub(crate) mod blocker;
pub(crate) mod database;
pub(crate) mod handled;
pub(crate) mod suspicion;

use std::{collections::BTreeMap, sync::Arc};

use evener_core::common::{ProcessorId, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    blocker::Blocker,
    database::{Found, SharedDatabase},
    handled::LatelyHandled,
    suspicion::Suspicion,
};
use crate::event::LogEvent;

/// Replaces a cause that may quote an erased event.
const ERASED_CAUSE: &str = "an event has failed, and is erased";

/// The status of one actor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct ActorStatus {
    /// The name, unique on the node: `balances/3`.
    pub name: String,
    /// The kind: `coordinator`, `worker` (a segment worker), `balancer`, …
    pub kind: String,
    /// The phase of its state machine.
    pub phase: String,
    /// The name of its supervisor; `None` for the root.
    pub parent: Option<String>,
    /// The number of queued items.
    pub queue: u64,
    /// The number of restarts.
    pub restarts: u64,
    /// The last error.
    pub last_error: Option<String>,
    /// When it entered this phase, in milliseconds since the Unix epoch.
    #[schemars(with = "u64")]
    pub since: Timestamp,
}

/// A segment that is not progressing, for a reason that only its owner knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(rename = "Standstill")]
pub struct LocalStall {
    /// The processor.
    pub processor: String,
    /// The segment.
    pub segment: u32,
    /// The epoch of the claim.
    pub epoch: u64,
    /// `flooded`, `stalled` or `preparing`.
    #[schemars(with = "String")]
    pub state: evener_core::status::SegmentState,
    /// The reason.
    pub reason: String,
    /// When it is retried, in milliseconds since the Unix epoch.
    #[schemars(with = "Option<u64>")]
    pub retry_at: Option<Timestamp>,
}

/// A processor for which the program on this node requests a different number of segments than it was created with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct SegmentsWanted {
    /// The processor.
    pub processor: String,
    /// The number of segments that it was created with.
    pub stored: u32,
    /// The number that the program requests.
    pub wanted: u32,
}

impl SegmentsWanted {
    /// Describes the difference and what to do.
    #[must_use]
    pub fn text(&self) -> String {
        let Self { processor, stored, wanted } = self;
        format!(
            "processor {processor} was created with {stored} segments, but the program requests {wanted}: the \
             {stored} segments remain; change the program to `.segments({stored})`"
        )
    }
}

/// The board on which actors publish. Clones share it.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct StatusBoard(Arc<Board>);

#[derive(Debug, Default)]
struct Board {
    actors: Mutex<BTreeMap<String, ActorStatus>>,
    /// The number of restarts of all actors.
    restarts: Mutex<u64>,
    /// By the actor that reports them.
    stalls: Mutex<BTreeMap<String, Vec<LocalStall>>>,
    /// The same, each with the epoch of its claim.
    blockers: Mutex<BTreeMap<String, Vec<(u64, Blocker)>>>,
    /// The events that the error and the stalls of each actor may quote.
    quoted: Mutex<BTreeMap<String, Vec<LogEvent>>>,
    /// Each with the event that its detail may quote.
    suspicions: Mutex<Vec<(Suspicion, Option<LogEvent>)>>,
    /// By the processor for which this node's program has handlers.
    segments_wanted: Mutex<BTreeMap<String, u32>>,
    /// Whether each exact projection of this node's program has a hook before its replays.
    clears_tables: Mutex<BTreeMap<String, bool>>,
    databases: Mutex<BTreeMap<ProcessorId, Arc<SharedDatabase>>>,
    handled: LatelyHandled,
}

impl StatusBoard {
    /// Returns the events that this node has handled lately.
    #[must_use]
    pub fn handled(&self) -> &LatelyHandled {
        &self.0.handled
    }

    /// Returns what this node knows of the database of a processor.
    #[must_use]
    pub fn database(&self, processor: ProcessorId) -> Arc<SharedDatabase> {
        self.0.databases.lock().entry(processor).or_default().clone()
    }

    /// Records whether an exact projection of this node's program has a hook before its replays.
    pub fn set_clears_tables(&self, processor: &str, clears: bool) {
        self.0.clears_tables.lock().insert(processor.to_owned(), clears);
    }

    /// Returns what [`set_clears_tables`](Self::set_clears_tables) has recorded.
    #[must_use]
    pub fn clears_tables(&self, processor: &str) -> Option<bool> {
        self.0.clears_tables.lock().get(processor).copied()
    }

    /// Forgets the databases of processors that no longer exist.
    pub fn retain_databases(&self, exists: impl Fn(&ProcessorId) -> bool) {
        self.0.databases.lock().retain(|processor, _| exists(processor));
    }

    /// Replaces the status of an actor.
    pub fn publish(&self, status: ActorStatus) {
        self.0.actors.lock().insert(status.name.clone(), status);
    }

    /// Counts the restart of an actor that has failed.
    pub fn count_restart(&self) {
        *self.0.restarts.lock() += 1;
    }

    /// Returns the number of restarts of all actors.
    #[must_use]
    pub fn restarts(&self) -> u64 {
        *self.0.restarts.lock()
    }

    /// Replaces the stalls that an actor reports.
    pub fn set_stalls(&self, actor: &str, stalls: Vec<LocalStall>) {
        let mut board = self.0.stalls.lock();
        if stalls.is_empty() {
            board.remove(actor);
        } else {
            board.insert(actor.to_owned(), stalls);
        }
    }

    /// Replaces the blockers that an actor reports.
    pub fn set_blockers(&self, actor: &str, blockers: Vec<(u64, Blocker)>) {
        self.0.blockers.lock().insert(actor.to_owned(), blockers);
    }

    /// Returns all blockers on this node, each with the epoch of its claim.
    #[must_use]
    pub fn blockers(&self) -> Vec<(u64, Blocker)> {
        self.0.blockers.lock().values().flatten().copied().collect()
    }

    /// Replaces what this node suspects, each with the event that its detail may quote.
    pub fn set_suspicions(&self, suspicions: Vec<(Suspicion, Option<LogEvent>)>) {
        *self.0.suspicions.lock() = suspicions;
    }

    /// Returns what this node suspects about the failures of its processors.
    #[must_use]
    pub fn suspicions(&self) -> Vec<Suspicion> {
        let shown = |(suspicion, quoted): &(Suspicion, Option<LogEvent>)| {
            let is_erased = quoted.as_ref().is_some_and(|event| event.stub().is_some());
            Suspicion { detail: suspicion.detail.clone().filter(|_| !is_erased), ..suspicion.clone() }
        };
        self.0.suspicions.lock().iter().map(shown).collect()
    }

    /// Sets the number of segments that the program of this node requests.
    pub fn set_segments_wanted(&self, processor: &str, wanted: u32) {
        self.0.segments_wanted.lock().insert(processor.to_owned(), wanted);
    }

    /// Removes the status and stalls of a stopped actor.
    pub fn remove(&self, name: &str) {
        self.0.actors.lock().remove(name);
        self.0.stalls.lock().remove(name);
        self.0.blockers.lock().remove(name);
        self.0.quoted.lock().remove(name);
    }

    /// Sets the events that an actor's texts may quote. They are hidden from the moment when one of them is erased.
    pub fn set_quoted(&self, actor: &str, events: Vec<LogEvent>) {
        self.0.quoted.lock().insert(actor.to_owned(), events);
    }

    fn quotes_erased(&self, actor: &str) -> bool {
        self.0.quoted.lock().get(actor).into_iter().flatten().any(|event| event.stub().is_some())
    }

    /// Returns the status of all actors, by name.
    #[must_use]
    pub fn list(&self) -> Vec<ActorStatus> {
        let mut all: Vec<_> = self.0.actors.lock().values().cloned().collect();
        for status in all.iter_mut().filter(|status| self.quotes_erased(&status.name)) {
            status.last_error = Some(ERASED_CAUSE.into());
        }
        all
    }

    /// Returns the number of segments that the program of this node requests, by processor.
    #[must_use]
    pub fn segments_wanted(&self) -> BTreeMap<String, u32> {
        self.0.segments_wanted.lock().clone()
    }

    /// Returns all stalls on this node.
    #[must_use]
    pub fn stalls(&self) -> Vec<LocalStall> {
        let mut all = self.0.stalls.lock().clone();
        for (_, stalls) in all.iter_mut().filter(|(actor, _)| self.quotes_erased(actor)) {
            stalls.iter_mut().for_each(|stall| stall.reason = ERASED_CAUSE.into());
        }
        all.into_values().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mismatch_of_segments_is_described_with_both_numbers_and_a_hint() {
        let text = SegmentsWanted { processor: "balances".into(), stored: 8, wanted: 16 }.text();
        assert!(text.contains("with 8 segments") && text.contains("requests 16"), "{text}");
        assert!(text.contains("`.segments(8)`"), "{text}");
    }

    #[test]
    fn the_board_has_the_latest_status_of_each_actor() {
        let board = StatusBoard::default();
        let worker = ActorStatus { name: "balances/3".into(), phase: "idle".into(), ..ActorStatus::default() };
        board.publish(worker.clone());
        board.clone().publish(ActorStatus { phase: "handling".into(), ..worker.clone() });
        board.publish(ActorStatus { name: "balances".into(), ..worker });
        let listed: Vec<_> = board.list().into_iter().map(|status| (status.name, status.phase)).collect();
        assert_eq!(listed, [("balances".into(), "idle".into()), ("balances/3".to_string(), "handling".to_string())]);
        board.set_stalls("balances/3", vec![LocalStall::default()]);
        assert_eq!(board.stalls().len(), 1);
        board.remove("balances/3");
        assert_eq!((board.list().len(), board.stalls().len()), (1, 0));
    }
}
