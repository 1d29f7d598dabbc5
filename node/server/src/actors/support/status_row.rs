//! An actor's row on the status board: published when it changes, removed when the actor stops.

use evener_api::internal::Blocker;
use evener_core::common::Timestamp;

use crate::status::{ActorStatus, LocalStall, StatusBoard};

/// An actor's row.
#[derive(Debug)]
pub(in crate::actors) struct StatusRow {
    board: StatusBoard,
    shown: ActorStatus,
    stalls: Vec<LocalStall>,
    blockers: Vec<(u64, Blocker)>,
}

impl StatusRow {
    /// Publishes a row for a starting actor.
    pub(crate) fn new(board: &StatusBoard, name: &str, kind: &str, parent: Option<&str>, now: Timestamp) -> Self {
        let shown = ActorStatus {
            name: name.into(),
            kind: kind.into(),
            phase: "starting".into(),
            parent: parent.map(Into::into),
            since: now,
            ..ActorStatus::default()
        };
        board.publish(shown.clone());
        Self { board: board.clone(), shown, stalls: Vec::new(), blockers: Vec::new() }
    }

    /// Publishes the actor's phase, queue length and last error.
    pub(in crate::actors) fn set_phase(&mut self, now: Timestamp, phase: &str, queue: u64, last_error: Option<String>) {
        let error = last_error.or_else(|| self.shown.last_error.clone());
        if self.shown.phase == phase && self.shown.queue == queue && self.shown.last_error == error {
            return;
        }
        if self.shown.phase != phase {
            self.shown.since = now;
            self.shown.phase = phase.into();
        }
        (self.shown.queue, self.shown.last_error) = (queue, error);
        self.board.publish(self.shown.clone());
    }

    /// Publishes the segments that are not progressing.
    pub(in crate::actors) fn set_stalls(&mut self, stalls: Vec<LocalStall>) {
        if self.stalls != stalls {
            self.board.set_stalls(&self.shown.name, stalls.clone());
            self.stalls = stalls;
        }
    }

    /// Publishes what blocks the claims with these epochs.
    pub(in crate::actors) fn set_blockers(&mut self, blockers: Vec<(u64, Blocker)>) {
        if self.blockers != blockers {
            self.board.set_blockers(&self.shown.name, blockers.clone());
            self.blockers = blockers;
        }
    }

    /// Publishes the number of restarts, and the cause of the last one.
    pub(in crate::actors) fn restarted(&mut self, restarts: u64, cause: Option<String>) {
        self.shown.restarts = restarts;
        if cause.is_some() {
            self.shown.last_error = cause;
        }
        self.board.publish(self.shown.clone());
    }
}

impl Drop for StatusRow {
    fn drop(&mut self) {
        self.board.remove(&self.shown.name);
    }
}
