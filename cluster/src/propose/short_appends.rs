//! Short appends without conditions that wait to be checked and proposed together.
//!
//! On its own, each takes a dozen locks that all threads share, a timer and a proposal, which is more work than storing
//! its events. Here its caller takes one lock and encodes it into a batch, and all else is done once for the batch.

use std::{
    collections::BTreeSet,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use evener_core::{
    common::{ContextId, Limits, LogIndex},
    events::{
        Event, EventContent,
        append::{self, Appended, Request},
    },
};
use evener_store::encoding::payload::UncheckedAppends;
use futures::channel::oneshot;
use parking_lot::{Mutex, MutexGuard};
use tokio::{runtime::Handle, sync::Notify};
use uuid::Uuid;

use crate::error::Error;

/// The most events of a short append, and their bytes.
const EVENTS_MAX: usize = 8;
const BYTES_MAX: usize = 8 << 10;
/// The bytes that are reserved for an append in a batch.
const USUAL_BYTES: usize = 512;
/// A batch is full with this many appends, or this many bytes. With longer batches, all writers would be in the same
/// one, and they, the disk and the state would work by turns instead of at the same time.
const BATCH_APPENDS: usize = 64;
const BATCH_BYTES: usize = 96 << 10;
/// A batch that is not full waits while this many are in flight. There is no timer: batches grow with the load.
const IN_FLIGHT_MAX: usize = 2;
/// The most batches that wait. Further appends are made on their own, and so count against the limits of the proposer.
const BATCHES_MAX: usize = 32;

/// The batches that wait.
#[derive(Default)]
pub(crate) struct ShortAppends {
    waiting: Mutex<Waiting>,
    due: Notify,
}

#[derive(Default)]
struct Waiting {
    batches: Vec<Batch>,
    in_flight: usize,
    /// The limits in force when the last batch was taken; `None` while nothing takes batches.
    limits: Option<Limits>,
}

/// Counts the batches that were taken together as in flight, until it is dropped.
pub(crate) struct InFlight(Arc<ShortAppends>);

/// Appends to one context whose callers are on one runtime. They are answered when this is dropped.
pub(crate) struct Batch {
    pub context: ContextId,
    pub runtime: Handle,
    /// The limits that its appends keep.
    pub limits: Limits,
    pub appends: UncheckedAppends,
    /// The ids under which its events may be stored already.
    pub ids: Vec<Uuid>,
    pub callers: Vec<Caller>,
}

/// The caller of an append in a batch.
pub(crate) struct Caller {
    /// The number of its events.
    pub events: u32,
    /// The number of their ids in the batch.
    pub ids: usize,
    pub progress: Progress,
    /// `None` once it is answered.
    reply: Option<oneshot::Sender<Result<Appended, Box<UnfinishedAppend>>>>,
}

/// How far an append has come.
#[derive(Debug)]
pub(crate) enum Progress {
    /// It was not proposed.
    Unchecked,
    /// It may be in the log.
    Proposed,
    /// The log has answered in this entry that it must be checked again.
    Retry(LogIndex),
    Answered(Result<Appended, Box<Error>>),
}

/// An append that is not known to be stored: see [`Cluster::finish_append`](crate::Cluster::finish_append).
#[derive(Debug)]
pub struct UnfinishedAppend {
    /// The append.
    pub request: Request,
    pub(crate) progress: Progress,
}

/// A short append in a batch. It ends with the batch, and fails if that is not known to have stored it.
#[derive(Debug)]
#[must_use = "it may not be stored unless it is finished"]
pub struct QueuedAppend(oneshot::Receiver<Result<Appended, Box<UnfinishedAppend>>>);

impl ShortAppends {
    /// Adds an append to a batch. Returns `None` if it is long, has conditions or exceeds a limit, or if too many wait.
    pub(crate) fn push(&self, request: &Request<impl EventContent>) -> Option<QueuedAppend> {
        let Request { context, events, .. } = request;
        let is_short = (1..=EVENTS_MAX).contains(&events.len())
            && !request.is_guarded()
            && events.iter().map(EventContent::size).sum::<usize>() <= BYTES_MAX;
        let runtime = Handle::try_current().ok().filter(|_| is_short)?;
        let (reply, answer) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        let was_due = waiting.is_due();
        let batch = waiting.open_batch(*context, runtime)?;
        let is_within = append::within(&batch.limits, request).is_ok();
        if is_within {
            let ids = batch.ids.len();
            for event in events {
                batch.ids.push(event.id());
                // Other bare ids exist only in contexts that take no batches.
                batch.ids.extend(event.bare_id().filter(|id| Event::may_be_derived(*id)));
            }
            batch.appends.push(request);
            let (events, ids) = (events.len() as u32, batch.ids.len() - ids);
            batch.callers.push(Caller { events, ids, progress: Progress::Unchecked, reply: Some(reply) });
        }
        self.unlock(waiting, was_due);
        is_within.then_some(QueuedAppend(answer))
    }

    /// Takes the next batch of each context once one is due; in flight, they count as one. Later appends are checked
    /// against these limits.
    pub(crate) async fn take(self: &Arc<Self>, limits: Limits) -> (Vec<Batch>, InFlight) {
        loop {
            {
                let mut waiting = self.waiting.lock();
                waiting.limits = Some(limits);
                if waiting.is_due() {
                    waiting.in_flight += 1;
                    let mut contexts = BTreeSet::new();
                    let firsts = waiting.batches.extract_if(.., |batch| contexts.insert(batch.context));
                    return (firsts.collect(), InFlight(self.clone()));
                }
            }
            self.due.notified().await;
        }
    }

    /// Returns all appends to their callers, and accepts no more.
    pub(crate) fn close(&self) {
        let mut waiting = self.waiting.lock();
        waiting.limits = None;
        let batches = std::mem::take(&mut waiting.batches);
        drop(waiting);
        drop(batches);
    }

    /// Ends a change, and wakes the task that takes batches if one has become due by it.
    fn unlock(&self, waiting: MutexGuard<'_, Waiting>, was_due: bool) {
        let is_due = waiting.is_due();
        // The woken thread may run at once, and must not wait for the lock.
        drop(waiting);
        if is_due && !was_due {
            self.due.notify_one();
        }
    }
}

impl Waiting {
    /// Returns whether the first batch is to be taken. One that is not full must not delay a full one behind it.
    fn is_due(&self) -> bool {
        !self.batches.is_empty() && (self.in_flight < IN_FLIGHT_MAX || self.batches.iter().any(Batch::is_full))
    }

    /// Returns the batch that takes the next append of this context and runtime.
    fn open_batch(&mut self, context: ContextId, runtime: Handle) -> Option<&mut Batch> {
        let is_open =
            |batch: &Batch| batch.context == context && batch.runtime.id() == runtime.id() && !batch.is_full();
        if let Some(nth) = self.batches.iter().rposition(is_open) {
            return self.batches.get_mut(nth);
        }
        let limits = self.limits.filter(|_| self.batches.len() < BATCHES_MAX)?;
        // Under load it will be full.
        let room = if self.in_flight > 0 { BATCH_APPENDS } else { 1 };
        let (ids, callers) = (Vec::with_capacity(room), Vec::with_capacity(room));
        let appends = UncheckedAppends::with_capacity(room * USUAL_BYTES);
        self.batches.push(Batch { context, runtime, limits, appends, ids, callers });
        self.batches.last_mut()
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut waiting = self.0.waiting.lock();
        let was_due = waiting.is_due();
        waiting.in_flight -= 1;
        self.0.unlock(waiting, was_due);
    }
}

impl Future for QueuedAppend {
    type Output = Result<Appended, Box<UnfinishedAppend>>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0)
            .poll(context)
            .map(|answer| answer.expect("a batch answers its callers when it is dropped"))
    }
}

impl Batch {
    fn is_full(&self) -> bool {
        self.callers.len() >= BATCH_APPENDS || self.appends.bytes() >= BATCH_BYTES
    }

    /// Answers the callers whose appends have come this far.
    pub(crate) fn answer(&mut self, is_wanted: impl Fn(&Progress) -> bool) {
        for (nth, caller) in self.callers.iter_mut().enumerate().filter(|(_, caller)| is_wanted(&caller.progress)) {
            let Some(reply) = caller.reply.take() else { continue };
            let _ = reply.send(match std::mem::replace(&mut caller.progress, Progress::Unchecked) {
                Progress::Answered(Ok(appended)) => Ok(appended),
                progress => {
                    Err(Box::new(UnfinishedAppend { request: self.appends.request(self.context, nth), progress }))
                }
            });
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        self.answer(|_| true);
    }
}
