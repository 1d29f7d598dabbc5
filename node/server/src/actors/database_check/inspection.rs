//! One check of a database, and its repair.

use std::{sync::Arc, time::Duration};

use evener_api::internal::{
    Blocker, Cause, ClaimRule, Found, Tables,
    checkpoint::{LogView, unusable},
};
use evener_core::{
    command::{Command, Outcome, WorkerChange},
    common::{Epoch, Position, ProcessorId},
    effects::checkpoint::{Changes, ClaimError, Doubt, Receipts, Repair, Row, Shortfall, compare, undecided},
    segment::Segment,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{NodeServices, deselected::first_deselected, expiry::first_expired};

/// The most repairs within this time. Workers with different databases would cause them without end.
const REPAIRS_MAX: (usize, Duration) = (3, Duration::from_secs(15));
/// How long the checks of an idle processor may fail before it shows as stalled.
const FAILING_MAX: Duration = Duration::from_secs(10);
/// How long the log may still have a worker that has left.
const ANNOUNCEMENT_WAIT: Duration = Duration::from_secs(2);

/// Why a part of the processor is stalled.
#[derive(Clone, PartialEq)]
pub(super) struct Problem {
    pub part: Segment,
    pub blocker: Blocker,
    pub reason: String,
}

type Inspected = (Found, Vec<Problem>);

/// What is kept from one check to the next.
pub(super) struct Inspection {
    services: Arc<NodeServices>,
    id: ProcessorId,
    repairs: Vec<Instant>,
    failing_since: Option<Instant>,
    /// The latest result with its fence, if the database needs an operator.
    stalled: Option<(Epoch, Inspected)>,
    /// Since when the log has workers although this node has none.
    elsewhere_since: Option<Instant>,
}

impl Inspection {
    pub(super) const fn new(services: Arc<NodeServices>, id: ProcessorId) -> Self {
        Self { services, id, repairs: Vec::new(), failing_since: None, stalled: None, elsewhere_since: None }
    }

    pub(super) async fn run(&mut self, all: &[Arc<dyn Tables>]) -> Inspected {
        let fence = self.services.look(|state, _| state.databases.get(&self.id).map(|expected| expected.fence));
        let mut inspected = (Found::pending(), Vec::new());
        for tables in all {
            inspected = match self.inspect(&**tables).await {
                Ok(inspected) => inspected,
                Err(cause) => return self.failed(cause),
            };
            if !matches!(inspected.0, Found::Matches(_)) {
                break;
            }
        }
        (self.failing_since, self.elsewhere_since) = (None, None);
        self.stalled = fence.zip(matches!(inspected.0, Found::Behind(..)).then(|| inspected.clone()));
        inspected
    }

    /// Returns the stall that the last check has found, until another node has a worker or an operator has decided.
    pub(super) fn without_worker(&mut self) -> Option<Inspected> {
        let (open, has_workers) = self.services.look(|state, _| {
            let expected = state.databases.get(&self.id).filter(|_| !state.resets.contains_key(&self.id));
            (expected.map(|expected| expected.fence), state.workers(self.id).next().is_some())
        });
        self.elsewhere_since = has_workers.then(|| self.elsewhere_since.unwrap_or_else(Instant::now));
        let is_checked_elsewhere = self.elsewhere_since.is_some_and(|since| since.elapsed() > ANNOUNCEMENT_WAIT);
        self.stalled.take_if(|(fence, _)| open != Some(*fence) || is_checked_elsewhere);
        self.stalled.clone().map(|(_, inspected)| inspected)
    }

    /// Returns the result of a check that has failed. A running handler may be the cause, and reports its own failure.
    pub(super) fn failed(&mut self, cause: Cause) -> Inspected {
        let reason = unusable(&self.address(), &*cause);
        let is_idle = self.services.look(|state, _| {
            state.processors.get(&self.id).is_some_and(|it| it.low() >= Some(state.readable_until(it)))
        });
        self.failing_since.take_if(|_| !is_idle);
        let lasts = self.failing_since.get_or_insert_with(Instant::now).elapsed() >= FAILING_MAX;
        let problem = lasts.then(|| Problem { part: Segment::ROOT, blocker: Blocker::Other, reason: reason.clone() });
        (Found::Unconfirmed(reason), problem.into_iter().collect())
    }

    fn address(&self) -> String {
        self.services.look(|state, _| state.processors.get(&self.id).map(|it| state.address(it)).unwrap_or_default())
    }

    async fn inspect(&mut self, tables: &dyn Tables) -> Result<Inspected, Cause> {
        let unsent = self.services.board.database(self.id).receipts.lock().clone();
        let view = self.services.look(|state, _| LogView::of(state, self.id, &unsent));
        let view = view.ok_or("the processor was deleted")?;
        let (processor, log, read) = (&view.processor, view.source_log(), Mutex::new((Vec::new(), Ok(None))));
        let expected = view.expected.clone().unwrap_or_default();
        let rule: ClaimRule<'_> = &|rows, records| {
            // With this row, a copy from before the first event differs from a database that has lost its rows.
            let (part, epoch) = (Segment::ROOT, processor.created_epoch.next());
            let first = Row { part, epoch, next: Position(0), cluster: log.cluster };
            let is_new = rows.is_empty() && !expected.has_progress();
            let inserted = Vec::from_iter(is_new.then_some(first));
            *read.lock() = ([rows, &inserted].concat(), compare(processor, log, part, rows, records));
            Ok(Changes { inserted, ..Changes::default() })
        };
        tables.claim(&processor.definition.name, Segment::ROOT, rule).await?;
        let (rows, compared) = read.into_inner();
        match compared {
            Err(_) => {
                // A reset must know that there are tables, even if no worker is connected by then.
                if view.expected.is_none() {
                    self.propose(WorkerChange::Receipts(self.id, Receipts::default())).await;
                }
                let name = self.address();
                let problem = |(part, error)| {
                    let blocker = if error == ClaimError::Deleted { Blocker::Other } else { Blocker::TokenBeyondHead };
                    Problem { part, blocker, reason: unusable(&name, &error) }
                };
                let problems = undecided(processor, log, &rows).into_iter().map(problem).collect();
                Ok((Found::Ahead, problems))
            }
            Ok(Some(shortfall)) if !view.is_resetting || shortfall.repair.forgets => {
                self.repair(tables, &view, shortfall).await
            }
            Ok(_) if view.is_resetting => Ok((Found::pending(), Vec::new())),
            // The acceptance must not apply to a later loss.
            Ok(_) if expected.is_accepted => {
                self.propose(WorkerChange::Repair(self.id, Repair { fence: expected.fence, ..Repair::default() }))
                    .await;
                Ok((Found::pending(), Vec::new()))
            }
            Ok(_) => {
                let receipts = Receipts::of_unknown(processor, log, &rows);
                if !receipts.is_empty() {
                    self.propose(WorkerChange::Receipts(self.id, receipts)).await;
                }
                Ok((Found::Matches(expected.fence), Vec::new()))
            }
        }
    }

    async fn repair(&mut self, tables: &dyn Tables, view: &LogView, shortfall: Shortfall) -> Result<Inspected, Cause> {
        let Shortfall { repair, mut doubt, .. } = shortfall;
        let (processor, from) = (self.address(), repair.first().unwrap_or_default());
        let stalled = |from, reason: String| {
            let problem = Problem { part: Segment::ROOT, blocker: Blocker::DatabaseBehind, reason: reason.clone() };
            Ok((Found::Behind(from, reason), vec![problem]))
        };
        if view.expected.as_ref().is_none_or(|expected| !expected.is_accepted) {
            if doubt.is_none() {
                doubt = first_expired(&self.services, view, &repair).await?.map(Doubt::Expired);
            }
            if doubt.is_none() {
                doubt = first_deselected(&self.services, view, &repair).await?.map(Doubt::Deselected);
            }
            if doubt.is_some() {
                let from = if let Some(Doubt::Reset(reset)) = doubt { reset.min(from) } else { from };
                return stalled(from, unusable(&processor, &ClaimError::Behind(doubt)));
            }
            self.repairs.retain(|at| at.elapsed() < REPAIRS_MAX.1);
            if self.repairs.len() >= REPAIRS_MAX.0 {
                let why = "the database keeps falling behind the log; check that all workers use the same one";
                return stalled(from, why.into());
            }
        }
        let rule: ClaimRule<'_> = &|rows, records| {
            if rows.iter().any(|row| row.cluster == view.source_log().cluster && row.epoch > view.next_epoch) {
                return Err("it has claims that this node does not know yet".into());
            }
            let now = compare(&view.processor, view.source_log(), Segment::ROOT, rows, records)?;
            let now = now.filter(|now| (&now.repair, now.doubt) == (&repair, doubt)).ok_or("it is being repaired")?;
            Ok(now.changes(&view.processor, view.source_log(), rows, view.next_epoch))
        };
        tables.claim(&view.processor.definition.name, Segment::ROOT, rule).await?;
        if self.propose(WorkerChange::Repair(self.id, repair.clone())).await && repair.first().is_some() {
            tracing::warn!(processor, %from, "the database is behind the log; delivering the missing events again");
            self.repairs.push(Instant::now());
        }
        Ok((Found::Repairing(from), Vec::new()))
    }

    /// Returns whether the log has made a change. If not, the next check decides again.
    async fn propose(&self, change: WorkerChange) -> bool {
        matches!(self.services.propose(Command::Workers(change)).await, Ok(Outcome::Done))
    }
}
