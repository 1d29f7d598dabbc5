//! The health of a node: whether it can answer, and what operators should look at.

use evener_core::{common::SegmentId, coordinator::STALLED, state::State};

use super::{node_status::unowned, votes};
use crate::{
    api::Unowned,
    engine::local::{Engine, leader, quotes},
    process::{health::Check, log_writer},
    status::LocalStall,
};

/// The check of processors.
const PROCESSORS: &str = "processors";
/// The check of the free space.
const DISK: &str = "disk";

/// Returns why a node that has started is not ready yet, if it lacks this many entries of the log.
fn behind(entries: u64) -> Option<String> {
    (entries > 0).then(|| format!("this node has started, and has {entries} log entries left to apply"))
}

/// Returns why a node whose log is damaged is not ready.
fn damage(chunks: usize) -> Option<String> {
    let why = "reads of their events fail until another node has sent an intact copy: see the log of this node";
    (chunks > 0).then(|| format!("{chunks} chunks of the log are damaged: {why}"))
}

/// Returns why segments of processors make no progress, if any: the first one, and how many there are. `own` are the
/// reports of this node on its segments.
fn stall_note(state: &State, own: &[LocalStall]) -> Option<String> {
    let stalled = state.processors.values().flat_map(|processor| {
        let records = processor.segments.iter().filter(|_| !processor.role.is_released());
        let stalled = records.filter_map(|(segment, record)| Some((segment, record.incident()?)));
        stalled.map(|(segment, stall)| {
            let cause = stall.failure.cause.lines().next().unwrap_or_default();
            format!("{}/{segment} is stalled: {cause}", state.address(processor))
        })
    });
    let unowned = unowned(state).into_iter();
    let unowned =
        unowned.map(|Unowned { processor, segment, reason }| format!("{processor}/{segment} has no owner: {reason}"));
    let is_in_log = |stall: &LocalStall| {
        let record = state.processor(&stall.processor).and_then(|known| known.segments.get(&SegmentId(stall.segment)));
        record.is_some_and(|record| record.stalled.is_some())
    };
    let own = own.iter().filter(|stall| stall.state == STALLED && !is_in_log(stall));
    let own = own.map(|LocalStall { processor, segment, reason, .. }| {
        format!("{processor}/{segment} is stalled: {}", reason.lines().next().unwrap_or_default())
    });
    let mut all = stalled.chain(own).chain(unowned);
    let first = all.next()?;
    match all.count() {
        0 => Some(first),
        others => Some(format!("{first}; and {others} more: see `evener processor list`")),
    }
}

impl Engine {
    /// Returns the health checks of this node.
    #[must_use]
    pub fn health(&self) -> Vec<Check> {
        let cluster = self.cluster();
        let stopped = cluster.stopped().borrow().clone();
        let session = *cluster.session().borrow();
        let refusal = cluster.status().append_refusal.map(|why| format!("appends are refused: {why}"));
        // A load balancer should prefer the nodes that accept appends. If none does, all stay ready for reads.
        let trouble = refusal.clone().filter(|_| cluster.is_full_alone());
        let disk = Check { name: DISK, vital: false, trouble, note: refusal };
        // Dropped log lines do not make it refuse requests.
        let log = Check { name: "log", vital: false, trouble: None, note: log_writer::trouble() };
        // Other processors continue, and this node can answer.
        let own = self.board().stalls();
        let note = stall_note(&cluster.state(), &own);
        let note =
            note.map(|note| if self.is_cut_off() { format!("a segment waits; {}", quotes::HIDDEN) } else { note });
        let processors = Check { name: PROCESSORS, vital: false, trouble: None, note };
        let check = |name, vital, trouble| Check { name, vital, trouble, note: None };
        vec![
            check("node", true, stopped.map(|why| format!("it has stopped: {why}"))),
            check("leader", false, leader::trouble(cluster)),
            check("progress", false, behind(cluster.entries_behind())),
            check("session", false, session.is_none().then(|| "this node has no session with the leader".to_owned())),
            votes::check(cluster),
            leader::clock_check(cluster),
            check("data", false, cluster.unrepaired_damage().or_else(|| damage(cluster.status().damaged_chunks))),
            disk,
            processors,
            log,
        ]
    }

    /// Returns why this node is not ready, in one line; `None` if it is.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        // A node with a full disk still finishes starting.
        let mut checks = self.health().into_iter().filter(|check| check.name != DISK);
        checks.find_map(|check| Some(format!("{}: {}", check.name, check.trouble?)))
    }

    /// Returns the notes of all checks.
    #[must_use]
    pub fn note(&self) -> Option<String> {
        // Segments wait for a moment whenever a node starts.
        self.health().into_iter().filter(|check| check.name != PROCESSORS).find_map(|check| check.note)
    }
}
