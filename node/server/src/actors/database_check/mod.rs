//! Compares a program's database with the log: when this node gets a claim, at intervals, and before the status says
//! that the processor has caught up. Handlers do so too, but there may be no event for long.
//!
//! A database that is behind is repaired. Any other result is only shown, since no other node could do better.

mod deselected;
mod expiry;
mod inspection;

use std::{collections::VecDeque, future::pending, sync::Arc, time::Duration};

use evener_api::internal::{Blocker, Checked, Found, SharedDatabase};
use evener_core::{
    common::{Epoch, ProcessorId, SegmentId},
    coordinator::{Input, ProcessorView},
    processor::Handler,
    segment::Segment,
};
use parking_lot::Mutex;
use ractor::ActorRef;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use self::inspection::{Inspection, Problem};
use super::support::{coordinator_message::CoordinatorMessage, task};
use crate::{delivery::NodeServices, handler::Runner};

/// The time between two checks that nobody has requested.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The time for a check, and how far it doubles. A frozen worker must not keep the others from being asked.
const CHECK_WAIT: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(64));
/// The most workers that one check asks. They should all have the same database.
const WORKERS_ASKED_MAX: usize = 2;
/// The least time after a check that has failed.
const FAILED_REST: Duration = Duration::from_millis(100);
/// The number of checks of which the fastest counts as their cost.
const COSTS_KEPT: usize = 3;

/// The checks of one processor on this node.
#[derive(Default)]
pub(super) struct DatabaseCheck {
    /// The task, with the runner that it asks.
    running: Option<(Arc<dyn Runner>, AbortOnDropHandle<()>)>,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
struct Shared {
    /// The claims of this node, in the order of their segments' numbers.
    claims: Vec<(Segment, Epoch)>,
    problems: Vec<Problem>,
    slowed_by: Option<Blocker>,
}

impl DatabaseCheck {
    /// Takes the claims of this node. The coordinator is woken whenever there is something else to show.
    pub(crate) fn update(
        &mut self,
        services: &Arc<NodeServices>,
        (id, view): (ProcessorId, &ProcessorView),
        runner: &Arc<dyn Runner>,
        coordinator: &ActorRef<CoordinatorMessage>,
    ) {
        if view.definition.handler != Handler::Remote && runner.store().is_none() {
            services.board.database(id).checked.send_replace(Checked::without_database(u64::MAX));
            return *self = Self::default();
        }
        let (database, claims) = (services.board.database(id), view.segments.values().map(|it| (it.segment, it.epoch)));
        let before = std::mem::replace(&mut self.shared.lock().claims, claims.clone().collect());
        if claims.map(|(_, epoch)| epoch).max() > before.iter().map(|(_, epoch)| *epoch).max() {
            database.requests.send_modify(|(requests, _)| *requests += 1);
        }
        if self.running.as_ref().is_none_or(|(known, _)| !Arc::ptr_eq(known, runner)) {
            let checks = Checks {
                inspection: Inspection::new(services.clone(), id),
                database,
                runner: runner.clone(),
                shared: self.shared.clone(),
                coordinator: coordinator.clone(),
            };
            self.running = Some((runner.clone(), task::spawn(coordinator.get_cell(), checks.run())));
        }
    }

    /// Returns why nothing can be handled in a segment, if its database is at fault.
    pub(super) fn problem(&self, segment: SegmentId) -> Option<(Blocker, String)> {
        let shared = self.shared.lock();
        let (segment, _) = shared.claims[shared.claims.binary_search_by_key(&segment, |(it, _)| it.name()).ok()?];
        shared.problems.iter().find(|it| it.part.overlaps(segment)).map(|it| (it.blocker, it.reason.clone()))
    }

    /// Returns what slows its transactions down.
    pub(super) fn slowed_by(&self) -> Option<Blocker> {
        self.shared.lock().slowed_by
    }
}

/// The task.
struct Checks {
    inspection: Inspection,
    database: Arc<SharedDatabase>,
    runner: Arc<dyn Runner>,
    shared: Arc<Mutex<Shared>>,
    coordinator: ActorRef<CoordinatorMessage>,
}

impl Checks {
    async fn run(mut self) {
        let (mut wanted, mut wait) = (self.database.requests.subscribe(), CHECK_WAIT.0);
        let mut costs = VecDeque::from([Duration::ZERO; COSTS_KEPT]);
        for turn in 0.. {
            let connects = self.runner.available().unwrap_or_else(|| Box::pin(pending()));
            let (requests, suspect) = *wanted.borrow_and_update();
            self.database.requests.send_if_modified(|(_, segment)| {
                *segment = None;
                false
            });
            let mut tables = self.runner.tables(suspect.unwrap_or_else(|| self.segment_in_turn(turn)));
            tables.truncate(WORKERS_ASKED_MAX);
            if !tables.is_empty() {
                let begun = Instant::now();
                let result = timeout(wait, self.inspection.run(&tables)).await;
                wait = (2 * begun.elapsed()).clamp(CHECK_WAIT.0, CHECK_WAIT.1);
                let (found, problems) = result.unwrap_or_else(|_| self.inspection.failed("it does not answer".into()));
                let has_failed = matches!(found, Found::Unconfirmed(_));
                // Earlier clients let a check queue behind their handlers, although the database works.
                let is_busy = has_failed && self.database.committed.lock().is_some_and(|at| at > begun);
                let found = if is_busy { Found::pending() } else { found };
                if !has_failed {
                    costs.pop_front();
                    costs.push_back(begun.elapsed());
                }
                let cost = costs.iter().min().copied().unwrap_or_default();
                let checked = Checked { requests, cost, found: Some(found) };
                let rest = if has_failed { FAILED_REST } else { checked.rest() };
                self.show(checked, problems);
                sleep(rest).await;
            } else {
                let (found, problems) = self.inspection.without_worker().unzip();
                self.show(Checked { found, ..Checked::without_database(requests) }, problems.unwrap_or_default());
            }
            let repeats = self.database.checked.borrow().found.is_some() && !self.shared.lock().claims.is_empty();
            tokio::select! {
                biased;
                _ = wanted.changed() => {}
                () = connects => {}
                () = sleep(CHECK_INTERVAL), if repeats => {}
            }
        }
    }

    /// Returns another segment each time, so that all workers are asked.
    fn segment_in_turn(&self, turn: usize) -> SegmentId {
        let claims = &self.shared.lock().claims;
        claims.get(turn % claims.len().max(1)).map_or(SegmentId(turn as u32), |(segment, _)| segment.name())
    }

    fn show(&self, checked: Checked, problems: Vec<Problem>) {
        self.database.checked.send_replace(checked);
        let has_contention = self.database.with_contention(|contention, now| contention.lasts(now));
        let commits = self.database.commit_bound.lock().holds().then_some(Blocker::Commits);
        let (slowed_by, mut shared) = (has_contention.then_some(Blocker::Locks).or(commits), self.shared.lock());
        if (&shared.problems, shared.slowed_by) != (&problems, slowed_by) {
            (shared.problems, shared.slowed_by) = (problems, slowed_by);
            let _ = self.coordinator.cast(CoordinatorMessage::Input(Input::Woken));
        }
    }
}
