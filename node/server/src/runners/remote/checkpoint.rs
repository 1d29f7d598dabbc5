//! Events that take effect in the database of a connected worker exactly once. The node that owns the segment applies
//! the rules of [`evener_core::effects::checkpoint`], as it does for its own handlers. The worker reads and changes the
//! tables for it, and stores the progress that the node sends with each event.
//!
//! If the worker is lost before it answers, the outcome of its transaction is unknown. The next worker to connect is
//! asked for the tables; these say whether the event was handled, and a transaction that is still open cannot be
//! committed any more.

use std::sync::Arc;

use evener_api::internal::{Cause, ClaimRule, Failure, Tables, Timing};
use evener_core::{
    common::SegmentId,
    effects::checkpoint::{Changes, Save},
    segment::Segment,
};
use futures::future::BoxFuture;

use super::{Guard, Needed, NoAnswer, Remote, RemoteWorker, Reply, Task};
use crate::handler::{Delivery, Error, Verdict};

/// How often a claim is tried while others change the tables.
const CLAIM_TRIES: usize = 10;

impl Remote {
    pub(super) async fn run_with_checkpoint(
        &self,
        deliveries: Vec<Delivery>,
        component: Arc<str>,
        guard: Option<Guard>,
    ) -> Verdict {
        let (checkpoint, tables) = (deliveries[0].checkpoint.clone(), OfAttempt(self, deliveries[0].timing.clone()));
        let transact = |deliveries: Vec<Delivery>, save: Save| -> BoxFuture<'_, Result<(), Failure>> {
            let task = Task::handle(deliveries, component, Some(save));
            // If this is cancelled, the worker may still commit.
            checkpoint.commits();
            Box::pin(async { self.transact(task, guard).await.map(|it| checkpoint.set_commit_bound(it)) })
        };
        checkpoint.handle_by(&tables, deliveries, transact).await
    }

    /// Gives a worker a task with a transaction. Returns whether its commit has taken longer than its handler.
    pub(super) async fn transact(&self, task: Task, guard: Option<Guard>) -> Result<bool, Failure> {
        match self.ask(task, guard).await {
            Ok(Reply::CommitBound) => Ok(true),
            Ok(Reply::Conflict(cause)) => Err(Failure::Conflict(cause.into())),
            Ok(Reply::Verdict(verdict)) => failure_of(verdict).map_or(Ok(false), Err),
            Ok(Reply::Unknown(cause)) => Err(Failure::Unknown(cause.into())),
            Err(NoAnswer::Lost(cause)) => Err(Failure::Unknown(cause.into())),
            Ok(_) => Err(Failure::Unknown("the worker gave no verdict".into())),
            Err(NoAnswer::Late(cause)) => Err(Failure::Late(cause.into())),
            // A hung worker may have the task, so the tables are read again.
            Err(NoAnswer::Unable(cause) | NoAnswer::NoHandler(cause)) => Err(Failure::Fenced(cause.into())),
        }
    }

    /// Returns the tables of each worker for a check: first of the one that has a segment, and then of the newest.
    pub(super) fn tables(&self, segment: SegmentId) -> Vec<Arc<dyn Tables>> {
        let (own, mut all) = (self.pool.find(Needed::OfSegment(segment), &[], &*self.needed), self.pool.usable());
        all.retain(|worker| worker.abilities.checkpoint);
        all.sort_by_key(|worker| own.as_ref().is_some_and(|own| Arc::ptr_eq(own, worker)));
        all.into_iter().rev().map(|worker| Arc::new(WorkerTables(worker)) as Arc<dyn Tables>).collect()
    }

    /// Waits briefly until any worker is connected, and returns its tables if it has a database.
    pub(super) async fn present_tables(self: Arc<Self>) -> Result<Option<Arc<dyn Tables>>, Error> {
        let worker = self.connected(Needed::WithHooks(Segment::ROOT.name()), &[]).await;
        let worker = worker.map_err(|no_answer| Error::retry(no_answer.into_cause()))?;
        Ok(worker.abilities.checkpoint.then_some(self as Arc<dyn Tables>))
    }
}

/// Applies a rule to the tables of the worker that answers.
async fn claim<F: Future<Output = Result<Reply, NoAnswer>>>(
    ask: impl Fn(Task) -> F,
    segment: Segment,
    rule: ClaimRule<'_>,
) -> Result<(), Cause> {
    let mut changes = None;
    for _ in 0..CLAIM_TRIES {
        let tables = match ask(Task::Claim(segment, changes.take())).await {
            Ok(Reply::Tables(tables)) => tables,
            Ok(Reply::Changed) => return Ok(()),
            Ok(Reply::Unusable(cause)) => return Err(cause.into()),
            Err(no_answer) => return Err(no_answer.into_cause().into()),
            Ok(_) => return Err("the worker sent no tables".into()),
        };
        let wanted = rule(&tables.rows, &tables.records)?;
        if wanted == Changes::default() {
            return Ok(());
        }
        changes = Some((wanted, tables.digest));
    }
    Err("other claims keep changing the tables of checkpoints".into())
}

/// The tables of one worker. It has no deadline for them, because a long handler may keep it from answering.
struct WorkerTables(Arc<RemoteWorker>);

impl Tables for WorkerTables {
    fn claim<'a>(&'a self, _: &'a str, segment: Segment, rule: ClaimRule<'a>) -> BoxFuture<'a, Result<(), Cause>> {
        let ask = move |task| async move {
            let gone = || NoAnswer::Lost(format!("worker {} was disconnected", self.0.name));
            let waiting = self.0.clone().give(vec![task], (None, false), Vec::new(), None).map_err(|_| gone())?;
            waiting.answers.complete().await;
            waiting.answers.take(0).pop().ok_or_else(gone)
        };
        Box::pin(claim(ask, segment, rule))
    }
}

/// The tables of the worker that gets the events of an attempt.
struct OfAttempt<'r>(&'r Remote, Timing);

impl Tables for OfAttempt<'_> {
    fn claim<'a>(&'a self, _: &'a str, segment: Segment, rule: ClaimRule<'a>) -> BoxFuture<'a, Result<(), Cause>> {
        Box::pin(claim(|task| self.0.ask_for(Some(&self.1), task, None), segment, rule))
    }
}

impl Tables for Remote {
    fn claim<'a>(&'a self, _: &'a str, segment: Segment, rule: ClaimRule<'a>) -> BoxFuture<'a, Result<(), Cause>> {
        Box::pin(claim(|task| self.ask(task, None), segment, rule))
    }
}

/// Returns why nothing was committed, if this is the verdict.
fn failure_of(verdict: Verdict) -> Option<Failure> {
    let error = match verdict {
        Verdict::Handled => return None,
        Verdict::Unable { cause, after: Some(after) } => Error::unavailable(after, cause),
        Verdict::Unable { cause, after: None } => return Some(Failure::Fenced(cause.into())),
        Verdict::Emitted { .. } => {
            Error::set_aside("a worker that writes to a database by a checkpoint cannot emit events")
        }
        Verdict::Retry { cause, after: Some(after) } => Error::after(after, cause),
        Verdict::Retry { cause, after: None } | Verdict::NoHandler { cause } | Verdict::Left { cause } => {
            Error::retry(cause)
        }
        Verdict::SetAside { cause } => Error::set_aside(cause),
        Verdict::Skip { cause } => Error::skip(cause),
    };
    Some(Failure::Handler(error))
}
