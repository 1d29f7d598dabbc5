//! The progress of a claimed segment in the database, and the transactions of its handlers.

use std::{
    fmt, io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_core::{
    common::{Epoch, Position, ProcessorId},
    effects::checkpoint::{
        CONFLICTS_TIME_MAX, Changes, Checkpoint, ClaimError, Doubt, Receipts, Save, compare, lacks_rows, survey,
    },
    processor::replay::Committed,
    segment::Segment,
    segment_worker::Report,
    state::State,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{
    Failure, LogView, OpenTransaction, Outage, Store,
    failure::{describe, is_conflict, unusable},
    store::{Cause, ClaimRule, CommitError, Tables},
};
use crate::{
    handler::{Delivery, Error, Result, Verdict, cause},
    status::{Found, SharedDatabase},
};

/// How long a handler waits for a database that does not answer, before another node is asked to handle the event. Most
/// databases restart or fail over faster than this.
const DATABASE_WAIT: Duration = Duration::from_secs(10);
/// The wait between two requests to such a database.
const DATABASE_RETRY: Duration = Duration::from_millis(250);
/// How long a handler waits for the repair of a database that is behind, which gives its segment a new claim.
const REPAIR_WAIT: Duration = Duration::from_secs(2);
/// A pause between two transactions in which the database may have failed over.
const PAUSE: Duration = Duration::from_millis(250);
pub(super) const NO_RECEIPT: &str = "the log has not stored what the database has committed under this claim";

/// Passes the log's state, as this node has applied it, and the number of the processor to a function.
pub(crate) type ProcessorState = Arc<dyn Fn(&mut dyn FnMut(&State, ProcessorId)) + Send + Sync>;

/// Proposes receipts, and returns whether the log has them.
type StoreReceipts = Box<dyn Fn(Receipts) -> BoxFuture<'static, bool> + Send + Sync>;

/// See the module.
pub struct SegmentCheckpoint {
    processor: Arc<str>,
    state: ProcessorState,
    known: Mutex<Known>,
    database: Arc<SharedDatabase>,
    /// None if the log takes no receipts.
    store_receipts: Option<StoreReceipts>,
    /// What a worker writes in the transaction. The node that owns the segment does all else.
    given: Option<Given>,
}

struct Given {
    save: Save,
    /// Whether the outcome of the transaction is unknown.
    is_unknown: AtomicBool,
}

struct Known {
    checkpoint: Checkpoint,
    /// The events of the latest transaction, unless it handles a dead letter.
    events: Vec<(u64, Position)>,
    /// Whether that is being committed. If it still is when the next one begins, its outcome is unknown.
    is_committing: bool,
    /// Why its outcome was unknown, until the database has told it.
    lost: Option<String>,
    /// Whether it is used for dead letters.
    has_dead_letters: bool,
    /// When the latest transaction or claim was committed.
    confirmed: Option<Instant>,
    /// The number of lock conflicts in a row, and when the first one occurred.
    conflicts: Option<(u32, Instant)>,
    has_new_conflict: bool,
    /// Whether the latest commit has taken longer than its handler, which could share a transaction.
    is_commit_bound: bool,
}

/// What a claim is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Handling events, which a database that is behind must not get.
    Events,
    /// A reset, after which the database is repaired.
    Reset,
}

impl SegmentCheckpoint {
    /// Creates the checkpoint of one claim.
    pub fn new(processor: Arc<str>, state: ProcessorState, segment: Segment, epoch: Epoch) -> Self {
        let checkpoint = Checkpoint::new(segment, epoch);
        let known = Known {
            checkpoint,
            events: Vec::new(),
            is_committing: false,
            lost: None,
            has_dead_letters: false,
            confirmed: None,
            conflicts: None,
            has_new_conflict: false,
            is_commit_bound: false,
        };
        Self { processor, state, known: Mutex::new(known), database: Arc::default(), store_receipts: None, given: None }
    }

    /// Shares its receipts and conflicts with the other segments of its processor on this node. `store_receipts`
    /// proposes those that cannot wait for the next progress.
    #[must_use]
    pub fn sharing(self, database: Arc<SharedDatabase>, store_receipts: StoreReceipts) -> Self {
        Self { database, store_receipts: Some(store_receipts), ..self }
    }

    /// Makes the checkpoint of a worker, which writes this with the event or the hook.
    pub(crate) fn given(processor: Arc<str>, save: Save) -> Self {
        let given = Given { save, is_unknown: AtomicBool::new(false) };
        Self { processor, given: Some(given), ..Self::default() }
    }

    /// Returns whether it is one of a worker.
    pub(crate) const fn is_given(&self) -> bool {
        self.given.is_some()
    }

    /// Returns whether a worker does not know if its transaction was committed.
    pub(crate) fn is_unknown(&self) -> bool {
        self.given.as_ref().is_some_and(|given| given.is_unknown.load(Relaxed))
    }

    /// Learns what the worker reports to the log, before it handles later events.
    pub fn report(&self, report: &Report) {
        if report.dead_letters.is_empty() {
            return;
        }
        let checkpoint = &mut self.known.lock().checkpoint;
        checkpoint.report(report);
        // Without a database there is no claim that does it.
        if checkpoint.is_crowded() && !checkpoint.is_claimed() {
            (self.state)(&mut |state, id| {
                state.processors.get(&id).into_iter().for_each(|it| checkpoint.forget_passed(it))
            });
        }
    }

    /// Handles events in one transaction, except those of which the database has the effects already. `could_share`
    /// if the program has neither asked for shared transactions nor ruled them out.
    pub(in super::super) async fn handle<'a>(
        &'a self,
        store: &'a dyn Store,
        deliveries: Vec<Delivery>,
        could_share: bool,
        call: impl FnOnce(Vec<Delivery>) -> BoxFuture<'static, Result> + Send + 'a,
    ) -> Verdict {
        let transact = |mut deliveries: Vec<Delivery>, save: Save| -> BoxFuture<'a, Result<(), Failure>> {
            Box::pin(async move {
                let call = |transaction: OpenTransaction| {
                    deliveries.iter_mut().for_each(|delivery| delivery.transaction = transaction.clone());
                    call(deliveries)
                };
                self.transact(store, &save, call).await.map(|it| self.set_commit_bound(it && could_share))
            })
        };
        match &self.given {
            Some(given) => {
                let result = transact(deliveries, given.save.clone()).await;
                self.end(&given.save, &result);
                given.verdict(result)
            }
            None => self.handle_by(store, deliveries, transact).await,
        }
    }

    /// Handles events, except those of which the database has the effects already, with a function that commits their
    /// effects together with the progress.
    pub async fn handle_by<'a>(
        &self,
        store: &dyn Tables,
        mut deliveries: Vec<Delivery>,
        transact: impl FnOnce(Vec<Delivery>, Save) -> BoxFuture<'a, Result<(), Failure>> + Send,
    ) -> Verdict {
        let mut events: Vec<_> = deliveries.iter().map(event_of).collect();
        if !self.store_retries(&events).await {
            return Verdict::Unable { cause: NO_RECEIPT.into(), after: Some(DATABASE_RETRY) };
        }
        if let Err(verdict) = self.retain_unhandled(store, &mut events).await {
            return verdict;
        }
        deliveries.retain(|delivery| !self.has_handled(event_of(delivery)));
        let Some(is_dead_letter) = deliveries.first().map(|delivery| delivery.is_set_aside) else {
            return Verdict::Handled;
        };
        let save = match events.as_slice() {
            [(hash, position)] if is_dead_letter => {
                self.begin(&[], |checkpoint| checkpoint.save_dead_letter(*hash, *position))
            }
            events => self.begin(events, |checkpoint| checkpoint.save(events)),
        };
        let (timing, begun) = (deliveries[0].timing.clone(), Instant::now());
        let result = transact(deliveries, save.clone()).await;
        self.end(&save, &result);
        match result {
            Ok(()) => {
                self.add_receipts(&events);
                let is_commit_bound = self.is_commit_bound();
                self.database.commit_bound.lock().add(is_commit_bound);
                *self.database.committed.lock() = Some(Instant::now());
                Verdict::Handled
            }
            Err(Failure::Conflict(why)) => {
                self.database.with_contention(|contention, now| contention.add(now, events.len(), begun.elapsed()));
                Verdict::Unable { cause: cause(describe("has a lock conflict", &*why)), after: Some(DATABASE_RETRY) }
            }
            Err(Failure::Handler(error)) => error.into(),
            Err(Failure::Unable(cause) | Failure::Fenced(cause)) => {
                Verdict::unable(describe("cannot be used", &*cause))
            }
            Err(Failure::Unknown(cause)) if Outage::has_failed_commit(&*cause) => {
                match self.retain_unhandled(store, &mut events).await {
                    Ok(()) if events.is_empty() => Verdict::Handled,
                    Ok(()) => Verdict::unable(describe("failed to commit", &*cause)),
                    Err(verdict) => verdict,
                }
            }
            Err(Failure::Unknown(cause)) => {
                // The worker may be at fault, and not the database.
                let cause = format!("the handler's transaction did not complete: {cause}");
                self.known.lock().lost = Some(cause.clone());
                match self.retain_unhandled(store, &mut events).await {
                    // The next claim does not know of this attempt, which may have ended the program.
                    Err(_) if timing.is_abandoned() => Verdict::retry(cause),
                    result => result.err().unwrap_or(Verdict::Handled),
                }
            }
            // If it commits after all, the next attempt finds that the event is handled.
            Err(Failure::Late(cause)) => Verdict::retry(cause.to_string()),
        }
    }

    /// Prepares a replay from `from` on, in one transaction with its hook. Its claim fences off all handlers that may
    /// still run.
    pub(in super::super) async fn prepare_replay<'a>(
        &'a self,
        store: &'a dyn Store,
        from: Position,
        hook: impl FnOnce(OpenTransaction) -> BoxFuture<'static, Result> + Send + 'a,
    ) -> Result {
        let transact = |save: Save| -> BoxFuture<'a, Result<(), Failure>> {
            Box::pin(async move { self.transact(store, &save, hook).await.map(drop) })
        };
        match &self.given {
            Some(given) => self.replay_result(transact(given.save.clone()).await),
            None => self.prepare_replay_by(store, from, transact).await,
        }
    }

    /// Prepares a replay with a function that commits the effects of its hook together with the progress.
    pub async fn prepare_replay_by<'a>(
        &self,
        store: &dyn Tables,
        from: Position,
        transact: impl FnOnce(Save) -> BoxFuture<'a, Result<(), Failure>> + Send,
    ) -> Result {
        self.claim(store, Purpose::Reset).await.map_err(|cause| Error::retry(self.unusable(&*cause)))?;
        let save = self.begin(&[], |checkpoint| checkpoint.save_replay(from));
        let result = transact(save.clone()).await;
        self.end(&save, &result);
        self.replay_result(result)
    }

    /// Fences all earlier handlers, and returns what the database has committed beyond the log. Its claim must be on
    /// all events of the processor.
    pub(crate) async fn survey(&self, store: &dyn Tables) -> Result<Committed> {
        let failed = |cause: Cause| Error::retry(self.unusable(&*cause));
        self.claim(store, Purpose::Reset).await.map_err(failed)?;
        let found = Mutex::new(Committed::default());
        let rule: ClaimRule<'_> = &|rows, records| {
            *found.lock() = survey(&self.log_view()?.processor, rows, records);
            Ok(Changes::default())
        };
        patiently(|| store.claim(&self.processor, Segment::ROOT, rule)).await.map_err(failed)?;
        Ok(found.into_inner())
    }

    /// Prepares a replay for a worker without a hook: only the progress in its database moves back.
    pub async fn rewind(&self, store: &dyn Tables, from: Position) -> Result {
        let failed = |cause: Cause| Error::retry(self.unusable(&*cause));
        self.claim(store, Purpose::Reset).await.map_err(failed)?;
        let rule: ClaimRule<'_> = &|rows, records| Ok(self.known.lock().checkpoint.rewind(from, rows, records)?);
        patiently(|| store.claim(&self.processor, Segment::ROOT, rule)).await.map_err(failed)
    }

    /// Returns how many events a transaction may have now.
    pub(in super::super) fn batch_events_max(&self) -> usize {
        self.database.with_contention(|contention, now| contention.batch_events_max(now))
    }

    /// Returns whether single events may share a transaction now.
    pub(in super::super) fn allows_sharing(&self) -> bool {
        self.database.with_contention(|contention, now| contention.allows_sharing(now))
    }

    /// Records that one of these events has failed. The next claim of the segment on this node knows that too.
    pub(in super::super) fn suspect<E>(&self, events: &[evener_core::segment_worker::Work<E>]) {
        let segment = self.known.lock().checkpoint.segment().name();
        self.database.suspects.lock().add(segment, events[0].position..=events[events.len() - 1].position);
    }

    pub(in super::super) fn is_suspect(&self, event: Position) -> bool {
        let segment = self.known.lock().checkpoint.segment().name();
        self.database.suspects.lock().contains(segment, event)
    }

    /// Returns the number of conflicts in a row, once, if the last transaction had one and is to be repeated soon.
    pub(crate) fn take_conflict(&self) -> Option<u32> {
        let mut known = self.known.lock();
        let (conflicts, since) = known.conflicts?;
        (std::mem::take(&mut known.has_new_conflict) && since.elapsed() < CONFLICTS_TIME_MAX).then_some(conflicts)
    }

    fn replay_result(&self, result: Result<(), Failure>) -> Result {
        result.map_err(|failure| failure.into_error(|cause| self.unusable(&*cause)))
    }

    fn unusable(&self, cause: &(dyn std::error::Error + Send + Sync + 'static)) -> String {
        let mut address = None;
        (self.state)(&mut |state, id| address = state.processors.get(&id).map(|it| state.address(it)));
        unusable(address.as_deref().unwrap_or(&self.processor), cause)
    }

    fn log_view(&self) -> Result<LogView, Cause> {
        // First, because receipts are removed here once the log has them.
        let (unsent, mut view) = (self.database.receipts.lock().clone(), None);
        (self.state)(&mut |state, id| view = LogView::of(state, id, &unsent));
        Ok(view.ok_or("the processor was deleted")?)
    }

    fn add_receipts(&self, events: &[(u64, Position)]) {
        self.known.lock().checkpoint.add_receipts(events, &mut self.database.receipts.lock());
    }

    /// Stores the receipts for the retried events of these sequences. Returns whether the log has all of them.
    async fn store_retries(&self, events: &[(u64, Position)]) -> bool {
        let unsent = self.database.receipts.lock().of_retries(events);
        if let Some((store, unsent)) = self.store_receipts.as_ref().zip(unsent) {
            if !store(unsent.clone()).await {
                return false;
            }
            self.database.receipts.lock().remove(&unsent);
        }
        // The log drops the receipts of a claim from before a repair.
        let mut fence = None;
        (self.state)(&mut |state, id| fence = state.databases.get(&id).map(|expected| expected.fence));
        fence < Some(self.known.lock().checkpoint.epoch())
    }

    fn has_handled(&self, (hash, position): (u64, Position)) -> bool {
        self.known.lock().checkpoint.has_handled(hash, position)
    }

    /// Removes the events of which the database has the effects.
    ///
    /// # Errors
    /// If the database cannot be asked, or does not have the effects of an earlier transaction with an unknown outcome.
    async fn retain_unhandled(&self, store: &dyn Tables, events: &mut Vec<(u64, Position)>) -> Result<(), Verdict> {
        if let Err(cause) = self.claim(store, Purpose::Events).await {
            let segment = self.known.lock().checkpoint.segment().name();
            let is_behind = matches!(cause.downcast_ref(), Some(ClaimError::Behind(_)));
            if is_behind && let Some(Found::Behind(_, why)) = self.database.check(Some(segment), REPAIR_WAIT).await {
                return Err(Verdict::unable(why));
            }
            return Err(Verdict::unable(self.unusable(&*cause)));
        }
        self.add_receipts(events);
        let mut known = self.known.lock();
        events.retain(|(hash, position)| !known.checkpoint.has_handled(*hash, *position));
        match known.lost.take() {
            Some(cause) if !events.is_empty() => Err(Verdict::retry(cause)),
            _ => Ok(()),
        }
    }

    /// Asks the database about the segment, unless the answer is known. Waits a while if there is none.
    async fn claim(&self, store: &dyn Tables, purpose: Purpose) -> Result<(), Cause> {
        let segment = {
            let mut known = self.known.lock();
            let Known { checkpoint, events, is_committing, confirmed, has_dead_letters, .. } = &mut *known;
            // A transaction notices only the loss of the last change of its row, and that of a dead letter not even
            // this.
            let has_paused = confirmed.is_none_or(|confirmed| confirmed.elapsed() > PAUSE);
            let mut may_miss_loss = has_paused && *has_dead_letters;
            if has_paused {
                (self.state)(&mut |state, id| {
                    may_miss_loss |=
                        state.databases.get(&id).is_some_and(|expected| checkpoint.follows_retry(expected));
                });
            }
            if *is_committing {
                checkpoint.forget(events);
            } else if checkpoint.is_crowded() || may_miss_loss {
                checkpoint.forget(&[]);
            }
            if checkpoint.is_claimed() {
                return Ok(());
            }
            checkpoint.segment()
        };
        let claimed = patiently(|| Box::pin(self.try_claim(store, segment, purpose))).await;
        let mut known = self.known.lock();
        let Known { checkpoint, events, is_committing, confirmed, .. } = &mut *known;
        match claimed {
            Ok(()) => (*is_committing, *confirmed) = (false, Some(Instant::now())),
            // The rule may have been applied, and its changes not.
            Err(_) => checkpoint.forget(if *is_committing { events } else { &[] }),
        }
        claimed
    }

    async fn try_claim(&self, store: &dyn Tables, segment: Segment, purpose: Purpose) -> Result<(), Cause> {
        let mut view = self.log_view()?;
        view.expected.take_if(|_| purpose == Purpose::Reset && view.is_rebuilding);
        let (processor, log, has_other_rows) = (&view.processor, view.source_log(), AtomicBool::new(false));
        let no_rows = ClaimError::Behind(Some(Doubt::NoRows));
        let rule: ClaimRule<'_> = &|rows, records| {
            if lacks_rows(processor, log, rows) && !has_other_rows.load(Relaxed) {
                return Err(no_rows.into());
            }
            // The new epoch of any claim would hide that a reset is missing.
            if let Some(shortfall) = compare(processor, log, segment, rows, records)?
                && (purpose == Purpose::Events || matches!(shortfall.doubt, Some(Doubt::Reset(_))))
            {
                return Err(ClaimError::Behind(shortfall.doubt).into());
            }
            Ok(self.known.lock().checkpoint.claim(processor, log, rows, records)?)
        };
        match store.claim(&self.processor, segment, rule).await {
            Err(cause) if cause.downcast_ref() == Some(&no_rows) => {}
            claimed => return claimed,
        }
        // The first row in a database without any would hide that.
        let any_rows: ClaimRule<'_> =
            &|rows, _| if lacks_rows(processor, log, rows) { Err(no_rows.into()) } else { Ok(Changes::default()) };
        store.claim(&self.processor, Segment::ROOT, any_rows).await?;
        has_other_rows.store(true, Relaxed);
        store.claim(&self.processor, segment, rule).await
    }

    /// Returns what the transaction of these events writes.
    fn begin(&self, events: &[(u64, Position)], save: impl FnOnce(&Checkpoint) -> Save) -> Save {
        let mut known = self.known.lock();
        (known.events, known.has_dead_letters) = (events.to_vec(), events.is_empty());
        save(&known.checkpoint)
    }

    /// Notes whether the commit has taken longer than its handler, which could share a transaction.
    pub fn set_commit_bound(&self, is_commit_bound: bool) {
        self.known.lock().is_commit_bound = is_commit_bound;
    }

    pub(crate) fn is_commit_bound(&self) -> bool {
        self.known.lock().is_commit_bound
    }

    /// Notes that the transaction is about to be committed, if it is not known when.
    pub fn commits(&self) {
        self.known.lock().is_committing = true;
    }

    fn end(&self, save: &Save, result: &Result<(), Failure>) {
        let mut known = self.known.lock();
        known.is_committing = matches!(result, Err(Failure::Fenced(_) | Failure::Unknown(_) | Failure::Late(_)));
        known.has_new_conflict = matches!(result, Err(Failure::Conflict(_)));
        let (conflicts, since) = known.conflicts.unwrap_or((0, Instant::now()));
        known.conflicts = known.has_new_conflict.then_some((conflicts + 1, since));
        if result.is_ok() {
            known.checkpoint.saved(save);
            known.confirmed = Some(Instant::now());
        }
    }

    /// Calls handlers in a transaction, and commits their effects together with the progress. Returns whether the
    /// commit has taken longer than the handlers.
    async fn transact(
        &self,
        store: &dyn Store,
        save: &Save,
        call: impl FnOnce(OpenTransaction) -> BoxFuture<'static, Result> + Send,
    ) -> Result<bool, Failure> {
        let place = OpenTransaction::new(patiently(|| store.begin()).await.map_err(Failure::Unable)?);
        let begun = Instant::now();
        let result = call(place.clone()).await;
        let (transaction, took) = (place.take(), begun.elapsed());
        if let Err(error) = result {
            if let Some(mut transaction) = transaction {
                error.outage().into_iter().for_each(|outage| store.note_outage(&mut transaction, outage));
                store.roll_back(transaction).await;
            }
            return Err(if error.is_conflict() {
                Failure::Conflict(error.into())
            } else {
                Failure::Handler(error).or_outage(took)
            });
        }
        let Some(transaction) = transaction else {
            let kept = "the handler has returned, but its `Checkpoint` is still in use: drop it before returning";
            return Err(Failure::Handler(Error::retry(kept)));
        };
        self.commits();
        let committed = store.commit(transaction, &self.processor, save).await;
        committed.map(|()| begun.elapsed() > 2 * took).map_err(|error| match error {
            CommitError::Fenced => {
                Failure::Fenced("the segment has a newer claim, or the database has lost commits".into())
            }
            CommitError::Denied(cause) => Failure::Fenced(cause),
            CommitError::Failed(cause) | CommitError::Unknown(cause) if is_conflict(&*cause) => {
                Failure::Conflict(cause)
            }
            // No handler is at fault. The next attempt claims again, and a claim does not queue for a lock for long.
            CommitError::Failed(cause) if is_timeout(&cause) => Failure::Fenced(cause),
            CommitError::Failed(cause) if Outage::of(&*cause).is_some() => {
                Failure::Handler(Error::retry(cause)).or_outage(took)
            }
            CommitError::Failed(cause) => Failure::Handler(Error::retry(describe("failed to save", &*cause))),
            CommitError::Unknown(cause) if Outage::of(&*cause).is_some() => {
                Failure::Unknown(Outage::describe(cause).into())
            }
            CommitError::Unknown(cause) => Failure::Unknown(cause),
        })
    }
}

impl Given {
    /// Returns the verdict of a worker.
    fn verdict(&self, result: Result<(), Failure>) -> Verdict {
        match result {
            Ok(()) => Verdict::Handled,
            Err(Failure::Handler(error)) => error.into(),
            Err(Failure::Conflict(cause)) => Verdict::retry(cause.to_string()),
            Err(Failure::Unable(cause) | Failure::Fenced(cause)) => Verdict::unable(cause.to_string()),
            Err(Failure::Unknown(cause) | Failure::Late(cause)) => {
                self.is_unknown.store(true, Relaxed);
                Verdict::unable(cause.to_string())
            }
        }
    }
}

/// Returns the hash of an event's sequence, and its position.
fn event_of(delivery: &Delivery) -> (u64, Position) {
    (delivery.guard.sequence(), delivery.stored.position)
}

fn is_timeout(cause: &Cause) -> bool {
    cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::TimedOut)
}

/// Repeats a request to the database that fails, for a while.
async fn patiently<'a, T>(request: impl Fn() -> BoxFuture<'a, Result<T, Cause>>) -> Result<T, Cause> {
    let begun = Instant::now();
    loop {
        match request().await {
            Err(cause) if !cause.is::<ClaimError>() && begun.elapsed() < DATABASE_WAIT => {
                sleep(DATABASE_RETRY).await;
            }
            result => return result,
        }
    }
}

impl fmt::Debug for SegmentCheckpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SegmentCheckpoint").field("processor", &self.processor).finish_non_exhaustive()
    }
}

impl Default for SegmentCheckpoint {
    /// Makes the checkpoint of a delivery whose processor has no database.
    fn default() -> Self {
        Self::new("".into(), Arc::new(|_| {}), Segment::ROOT, Epoch(0))
    }
}
