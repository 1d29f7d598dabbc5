//! Combines concurrent appends into groups: each is stored by one transaction.
//!
//! A group is what was queued during the last transaction, so it grows with the load, and there is no timer. While
//! appends to a context wait, one task stores them. No caller does, since callers may be cancelled.

use std::{
    collections::{BTreeMap, VecDeque},
    slice,
    sync::Arc,
    time::Duration,
};

use evener_core::{
    common::{ContextId, Position},
    events::{
        Event,
        append::{Appended, Request},
    },
};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::timeout,
};

use super::{
    append::{Answer, append_all},
    backend::{Access, Database},
    facts::{Candidate, RECENT_EVENTS_MAX, oldest_marker},
};
use crate::{codes, error::ApiError, stores::lookup::refused};

/// The events of a group. A single append may have more. Each event is compared with the conditions of later appends.
const GROUP_EVENTS_MAX: usize = 2_048;
/// The bytes of a group, as [`bytes`] counts them. A single append may have more.
const GROUP_BYTES_MAX: usize = 1 << 20;
/// The bytes of all appends that wait, as [`bytes`] counts them. Further callers wait before they add theirs.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// The bytes that an event takes in addition to its own.
const EVENT_BYTES: usize = 256;
/// How long a transaction may take. A server may have gone without closing the connection, and others may hold the lock
/// of the context.
const GROUP_TIME_MAX: Duration = Duration::from_secs(30);

/// The appends that wait for a transaction.
pub(super) struct Queue {
    database: Arc<dyn Database>,
    /// A context has an entry while a task stores its appends.
    waiting: Mutex<BTreeMap<ContextId, VecDeque<Waiting>>>,
    /// The heads of the contexts after the latest groups. Others may have appended since.
    heads: Mutex<BTreeMap<ContextId, Position>>,
    room: Arc<Semaphore>,
    /// The runtime that stores the appends: not that of a caller, which may be a handler whose runtime others block.
    runtime: Handle,
}

struct Waiting {
    candidate: Candidate,
    caller: oneshot::Sender<Result<Appended, ApiError>>,
    bytes: usize,
    _room: OwnedSemaphorePermit,
}

/// Returns the bytes that an append takes, roughly.
fn bytes(request: &Request) -> usize {
    EVENT_BYTES + request.events.iter().map(|event| EVENT_BYTES + Event::size(event)).sum::<usize>()
}

impl Queue {
    pub(super) fn new(database: Arc<dyn Database>) -> Self {
        let room = Arc::new(Semaphore::new(WAITING_BYTES_MAX));
        Self { database, waiting: Mutex::default(), heads: Mutex::default(), room, runtime: Handle::current() }
    }

    /// Returns whether the conditions of an append probably concern so few events that it need not be compared before.
    pub(super) fn is_quick(&self, request: &Request) -> bool {
        let is_recent = |head: &Position| head.0.saturating_sub(oldest_marker(request).0) <= RECENT_EVENTS_MAX;
        request.conditions.is_empty() || self.heads.lock().get(&request.context).is_some_and(is_recent)
    }

    /// Appends events with the next group. If the caller is cancelled, they may be stored or not.
    pub(super) async fn append(self: &Arc<Self>, candidate: Candidate) -> Result<Appended, ApiError> {
        let (context, bytes) = (candidate.request.context, bytes(&candidate.request));
        let permits = u32::try_from(bytes.min(WAITING_BYTES_MAX)).unwrap_or(u32::MAX);
        let room = self.room.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed");
        let (caller, answer) = oneshot::channel();
        if self.add(context, Waiting { candidate, caller, bytes, _room: room }) {
            self.runtime.spawn(Service { queue: self.clone(), context, has_ended: false }.run());
        }
        answer.await.unwrap_or_else(|_| Err(unknown("the runtime that stored the append was stopped")))
    }

    /// Adds an append; returns whether no task stores those to its context yet.
    fn add(&self, context: ContextId, waiting: Waiting) -> bool {
        let mut queues = self.waiting.lock();
        let is_first = !queues.contains_key(&context);
        queues.entry(context).or_default().push_back(waiting);
        is_first
    }
}

/// Stores the appends to one context while there are any.
struct Service {
    queue: Arc<Queue>,
    context: ContextId,
    has_ended: bool,
}

impl Service {
    async fn run(mut self) {
        while let Some(group) = self.next_group() {
            let (candidates, callers): (Vec<_>, Vec<_>) =
                group.into_iter().map(|waiting| (waiting.candidate, (waiting.caller, waiting._room))).unzip();
            for ((caller, _room), answer) in callers.into_iter().zip(self.store(&candidates).await) {
                let _ = caller.send(answer);
            }
        }
    }

    /// Takes the appends of the next group; returns `None`, and ends the service, if none wait.
    fn next_group(&mut self) -> Option<Vec<Waiting>> {
        let mut queues = self.queue.waiting.lock();
        let waiting = queues.get_mut(&self.context)?;
        let (mut group, mut events, mut bytes) = (Vec::new(), 0, 0);
        while let Some(next) = waiting.pop_front_if(|next| {
            events += next.candidate.request.events.len();
            bytes += next.bytes;
            group.is_empty() || (events <= GROUP_EVENTS_MAX && bytes <= GROUP_BYTES_MAX)
        }) {
            // The others were cancelled.
            if !next.caller.is_closed() {
                group.push(next);
            }
        }
        if group.is_empty() {
            queues.remove(&self.context);
            self.has_ended = true;
            return None;
        }
        Some(group)
    }

    /// Stores a group, and returns the answer of each append.
    async fn store(&self, group: &[Candidate]) -> Vec<Result<Appended, ApiError>> {
        match self.try_store(group).await {
            // The database does not say which one it cannot store.
            Err(error) if error.is(&codes::BAD_EVENT) && group.len() > 1 => {
                let mut answers = Vec::with_capacity(group.len());
                for candidate in group {
                    let answer = self.try_store(slice::from_ref(candidate)).await;
                    answers.extend(answer.unwrap_or_else(|error| vec![Err(error)]));
                }
                answers
            }
            Err(error) => vec![Err(error); group.len()],
            Ok(answers) => answers,
        }
    }

    /// Stores a group by one transaction. An error concerns all of its appends.
    async fn try_store(&self, group: &[Candidate]) -> Result<Vec<Result<Appended, ApiError>>, ApiError> {
        let answers = timeout(GROUP_TIME_MAX, commit(&*self.queue.database, self.context, group)).await;
        let answers = answers.map_err(|_| unknown(format!("it did not answer within {GROUP_TIME_MAX:?}")))??;
        if let Some(head) = answers.iter().flatten().filter(|new| !new.repeated).map(|new| new.next).max() {
            self.queue.heads.lock().insert(self.context, head);
        }
        let named = |(candidate, answer): (&Candidate, Answer)| {
            answer.map_err(|refusal| refused(refusal, &candidate.request.events))
        };
        Ok(group.iter().zip(answers).map(named).collect())
    }
}

impl Drop for Service {
    /// Informs the callers if the runtime stops.
    fn drop(&mut self) {
        if !self.has_ended {
            self.queue.waiting.lock().remove(&self.context);
        }
    }
}

/// Appends a group and commits it.
async fn commit(database: &dyn Database, context: ContextId, group: &[Candidate]) -> Result<Vec<Answer>, ApiError> {
    let mut transaction = database.begin(Access::Append(context)).await?;
    let answers = append_all(transaction.events(), context, group).await?;
    if answers.iter().flatten().all(|appended| appended.repeated) {
        return transaction.release().await.map(|()| answers);
    }
    // The refusals may follow from events of this group, so they depend on the commit too.
    match transaction.commit().await {
        Ok(()) => Ok(answers),
        // A deferred constraint has refused an event: nothing is stored.
        Err(error) if error.is(&codes::BAD_EVENT) => Err(error),
        Err(error) => Err(unknown(error.message)),
    }
}

fn unknown(why: impl std::fmt::Display) -> ApiError {
    ApiError::new(&codes::OUTCOME_UNKNOWN, format!("the database did not confirm the append: {why}"))
}

#[cfg(test)]
#[cfg(feature = "postgres")]
mod tests;
