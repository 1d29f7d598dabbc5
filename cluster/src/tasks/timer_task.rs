//! The leader fires the timers that are due.
//!
//! Two loops share them. The quick one takes each timer whose record is on this node's disk, and whose conditions are
//! checked at once. It leaves the others to the slow one, together with any later timer that is due before them. So a
//! bucket that is down, or a long search, delays no other timer.

use std::{collections::BTreeMap, time::Duration};

use evener_core::{
    common::{ContextId, LogIndex, Timestamp},
    events::{
        Event,
        append::{Append, Checked, Refusal, Request},
        timer::{Effect, FiringRank, dropped::Dropped, renames::Renames},
    },
};
use evener_store::{
    EventReader,
    encoding::codec::DecodeError,
    events::{ReadError, timer::from_record},
};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::{
    cluster::{
        Cluster,
        timers::{
            records::{self, BATCH_TIMERS_MAX, Keyed},
            recurrence,
        },
    },
    error::{Error, ErrorReason},
    queues::searches::SearchPhase,
};

/// The longest wait while there are timers: the clocks or the leader may change.
const TICK: Duration = Duration::from_millis(250);
/// The wait after a failure.
const RETRY_WAIT: Duration = Duration::from_millis(100);
/// The wait before the slow loop tries the same timers again.
const SWEEP_WAIT: Duration = Duration::from_secs(1);
/// The contexts whose timers are fired at the same time.
const CONTEXTS_MAX: usize = 16;
/// The timers that the slow loop takes at a time.
const SLOW_TIMERS_MAX: usize = 64;

struct Firing {
    node: Cluster,
    /// For each context, the rank up to which its timers belong to the slow loop.
    left: Mutex<BTreeMap<ContextId, FiringRank>>,
    has_left: Notify,
}

/// A timer that is due.
struct Step<A> {
    /// Its append, or why it makes none.
    append: Result<A, Dropped>,
    /// When it is due again.
    next: Option<Timestamp>,
}

/// Runs until the node stops.
pub(crate) async fn run(node: Cluster) {
    let firing = Firing { node, left: Mutex::default(), has_left: Notify::new() };
    tokio::join!(firing.run_quick(), firing.run_slow());
}

impl Firing {
    /// Returns the time up to which this node may fire timers.
    fn now(&self) -> Option<Timestamp> {
        let may_fire = self.node.leads_storage() && !self.node.state().timers.is_paused;
        self.node.time_for_firing().filter(|_| may_fire && self.node.check_disk().is_ok())
    }

    async fn run_quick(&self) {
        let changed = &self.node.applied_state.timers_changed;
        loop {
            if self.node.state().timers.count() == 0 {
                changed.notified().await;
                continue;
            }
            if self.node.leads_storage()
                && let Err(error) = self.node.trust_time(false).await
            {
                tracing::debug!(%error, "failed to record the time of timers");
            }
            let Some(now) = self.now() else {
                sleep(TICK).await;
                continue;
            };
            let (next, due) = self.due_contexts(now);
            if due.is_empty() {
                let wait = next.map_or(TICK, |next| next.since(now).min(TICK));
                tokio::select! {
                    biased;
                    () = changed.notified() => {}
                    () = sleep(wait) => {}
                }
                continue;
            }
            let results = stream::iter(due).map(|context| self.fire_quickly(context, now));
            let results: Vec<_> = results.buffered(CONTEXTS_MAX).collect().await;
            if let Some(error) = results.into_iter().find_map(Result::err) {
                tracing::debug!(%error, "failed to fire timers; trying again");
                sleep(RETRY_WAIT).await;
            }
        }
    }

    /// Returns the next due time of the quick loop, and the contexts in which it has timers to fire.
    fn due_contexts(&self, now: Timestamp) -> (Option<Timestamp>, Vec<ContextId>) {
        let (state, left) = (self.node.state(), self.left.lock());
        let contexts = state.timers.contexts.iter();
        let first = contexts.filter_map(|(id, it)| Some((*id, it.by_rank(left.get(id)).next()?.1.due)));
        let first: Vec<_> = first.collect();
        let due = first.iter().filter(|(_, due)| *due <= now).map(|(context, _)| *context);
        (first.iter().map(|(_, due)| *due).min(), due.collect())
    }

    /// Returns up to `max` timers after a rank and up to another, and the entry as of which they are pending.
    async fn take(
        &self,
        context: ContextId,
        after: Option<FiringRank>,
        to: FiringRank,
        max: usize,
    ) -> (Vec<Keyed>, LogIndex) {
        let (timers, as_of) = self.node.with_state(|state, last| {
            let all = state.timers.contexts.get(&context).into_iter().flat_map(|it| it.by_rank(after.as_ref()));
            let due = all.take_while(|(_, timer)| timer.rank() <= to).take(max);
            (due.map(|(key, timer)| (key.clone(), timer)).collect(), last)
        });
        // The index follows the state.
        self.node.applied_state.view.wait_applied(as_of).await;
        (timers, as_of)
    }

    async fn fire_quickly(&self, context: ContextId, now: Timestamp) -> Result<(), Error> {
        let after = self.left.lock().get(&context).copied();
        let (timers, as_of) = self.take(context, after, last_rank(now), BATCH_TIMERS_MAX).await;
        let node = self.node.clone();
        let prepare = move |events: &EventReader| {
            let (local, mut slow): (Vec<_>, Vec<_>) =
                timers.into_iter().partition(|(_, timer)| !node.journal.is_archived(timer.entry));
            let (limits, mut appends) = (node.state().limits, Vec::new());
            let checked = |Step { append, next }| {
                let append = match append {
                    Ok(request) => firing(node.check_briefly(&request, &limits)?, request).ok()?,
                    Err(dropped) => Err(dropped),
                };
                Some(Step { append, next })
            };
            for (timer, step) in local.iter().zip(requests(events, (context, &node.renames(context)), &local, now)) {
                match step.ok().and_then(checked) {
                    Some(append) => appends.push((timer.clone(), append)),
                    None => slow.push(timer.clone()),
                }
            }
            (appends, slow.iter().map(|(_, timer)| timer.rank()).max())
        };
        let (appends, slow) = self.node.short_search(SearchPhase::Continue, prepare).await?;
        let fired = self.propose(context, appends, as_of).await;
        if let Some(rank) = slow.filter(|_| fired.is_ok()) {
            self.left.lock().insert(context, rank);
            self.has_left.notify_one();
        }
        fired
    }

    async fn run_slow(&self) {
        let mut reported = None;
        loop {
            if self.left.lock().is_empty() {
                self.has_left.notified().await;
            }
            let (mut failure, left) = (None, self.left.lock().clone());
            for (context, rank) in left {
                failure = self.sweep(context, rank).await.or(failure);
                let is_done = self.take(context, None, rank, 1).await.0.is_empty();
                let mut left = self.left.lock();
                if (is_done || !self.node.leads()) && left.get(&context) == Some(&rank) {
                    left.remove(&context);
                    // The quick loop may have passed over a timer that was set meanwhile.
                    self.node.applied_state.timers_changed.notify_one();
                }
            }
            if let Some(error) = failure.as_ref().filter(|_| reported.is_none()) {
                tracing::warn!(%error, "a timer cannot fire; trying again");
            }
            reported = failure;
            sleep(if reported.is_some() { SWEEP_WAIT } else { RETRY_WAIT }).await;
        }
    }

    /// Tries each timer up to a rank once, and returns the last failure.
    async fn sweep(&self, context: ContextId, to: FiringRank) -> Option<Error> {
        let (mut after, mut failure) = (None, None);
        loop {
            let Some(now) = self.now() else { return failure };
            let (timers, as_of) = self.take(context, after, to.min(last_rank(now)), SLOW_TIMERS_MAX).await;
            let (wanted, renames) = (timers.clone(), self.node.renames(context));
            let read = self
                .node
                .search(SearchPhase::Continue, move |events| requests(events, (context, &renames), &wanted, now));
            let mut appends = Vec::new();
            let read = read.await.unwrap_or_default();
            if read.is_empty() {
                return failure;
            }
            for (timer, request) in timers.into_iter().zip(read) {
                after = Some(timer.1.rank());
                match self.check_slowly(request).await {
                    Ok(append) => appends.push((timer, append)),
                    Err(error) => failure = Some(Error { message: format!("timer {:?}: {error}", timer.0), ..error }),
                }
            }
            failure = self.propose(context, appends, as_of).await.err().or(failure);
        }
    }

    async fn check_slowly(&self, step: Result<Step<Request>, ReadError>) -> Result<Step<Append>, Error> {
        let (Step { append, next }, deadline) = (step?, Instant::now() + self.node.config.proposer.deadline);
        let append = match append {
            Ok(request) => match self.node.check(&request, deadline).await {
                // An event with its id was stored and erased.
                Err(error) if error.reason == Some(ErrorReason::OnlyStubs) => Err(Dropped::id_exists()),
                checked => firing(checked?, request)?,
            },
            Err(dropped) => Err(dropped),
        };
        Ok(Step { append, next })
    }

    async fn propose(
        &self,
        context: ContextId,
        steps: Vec<(Keyed, Step<Append>)>,
        as_of: LogIndex,
    ) -> Result<(), Error> {
        // The checks may have seen other revisions and markers than the appends were made for.
        if self.node.state().safeguards.compaction.dropped_at > as_of {
            return Ok(());
        }
        let (mut fired, mut dropped) = (Vec::new(), Vec::new());
        for (timer, Step { append, next }) in steps {
            // An occurrence has another id than its record, so reading that has not applied the erasures by id.
            let read = if next.is_some() { timer.1.entry } else { as_of };
            let is_erased =
                |it: &Append| it.events.iter().any(|event| self.node.is_erased(context, event, &timer.1, read));
            let seen = records::seen(&timer, as_of);
            let timers = Some(Box::new(match next {
                Some(next) => Effect::Recur(seen, timer.1.due, next),
                None => Effect::Fire(seen),
            }));
            let append = append.and_then(|append| unreached(&append, &fired).map_or(Ok(append), Err));
            match append.and_then(|append| if is_erased(&append) { Err(Dropped::erased()) } else { Ok(append) }) {
                Ok(append) => fired.push(Append { timers, ..append }),
                Err(why) if next.is_some() && why.is_of_one_event() => {
                    fired.push(Append { timers, ..Append::default() })
                }
                Err(why) => dropped.push(self.node.dropping(context, &timer, as_of, why)),
            }
        }
        let dropping = self.node.propose_appends(ContextId::TIMERS, dropped, true);
        futures::future::try_join(self.node.propose_appends(context, fired, true), dropping).await.map(drop)
    }
}

/// Returns the reason to drop a timer if a stream is short of its expected revision, and no earlier timer of the batch
/// appends there. A check lets that pass, and the log would refuse every attempt.
fn unreached(append: &Append, earlier: &[Append]) -> Option<Dropped> {
    let grows = |stream| earlier.iter().flat_map(|it| &it.events).any(|event| event.stream.as_ref() == Some(stream));
    let (expect, head) = append.expect.iter().find(|(it, head)| !it.at.admits(*head) && !grows(&it.stream))?;
    Dropped::of(&Refusal::Revision { stream: expect.stream.clone(), expected: expect.at, actual: *head })
}

const fn last_rank(time: Timestamp) -> FiringRank {
    (time, evener_core::common::Position(u64::MAX))
}

/// Returns the append of each timer in turn, or of as many of the first ones as fit into a page.
fn requests(
    events: &EventReader,
    (context, renames): (ContextId, &Renames),
    timers: &[Keyed],
    now: Timestamp,
) -> Vec<Result<Step<Request>, ReadError>> {
    let request = |(record, (_, pending)): (&Event, &Keyed)| {
        let Some(mut timer) = from_record(context, record)? else {
            return Ok(Step { append: Err(Dropped::erased()), next: None });
        };
        renames.widen(&mut timer.append.conditions);
        let occur = |(rule, event)| recurrence::occur(event, rule, pending.due, now);
        let next = timer.recurrence.as_ref().zip(timer.append.events.first_mut()).map_or(Ok(None), occur);
        let next = next.map_err(|cause| DecodeError::Invalid { what: "the recurrence of a timer", cause })?;
        let append = timer.update(events)?.map_err(|refusal| Dropped::of(&refusal).expect("revisions only rise"));
        Ok(Step { append, next })
    };
    match records::read(events, timers) {
        Ok(records) => records.iter().zip(timers).map(request).collect(),
        Err(error) if timers.len() == 1 => vec![Err(error)],
        Err(_) => {
            let (first, second) = timers.split_at(timers.len() / 2);
            let mut all = requests(events, (context, renames), first, now);
            if all.len() == first.len() {
                all.extend(requests(events, (context, renames), second, now));
            }
            all
        }
    }
}

/// Returns the append that fires a timer, or why that can never be stored. Fails if the timer has to wait.
fn firing(checked: Checked, request: Request) -> Result<Result<Append, Dropped>, Refusal> {
    match checked {
        Checked::Passed(stamp) => Ok(Ok(Append::new(request, stamp))),
        Checked::Answered(_) => Ok(Err(Dropped::id_exists())),
        Checked::Refused(refusal) => Dropped::of(&refusal).map(Err).ok_or(refusal),
    }
}
