//! The stream of one handler: what it has subscribed to, the requests that wait for its permits, and those that it has
//! not answered. `M` is a message to it, and `R` a response from it.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use prost::Message;
use tonic::Status;

use super::mailbox::{MESSAGE_BYTES, Mailbox};
use crate::bounds::shortened;

/// The most requests that wait for one handler.
const QUEUE_REQUESTS_MAX: usize = 10_000;
/// The most bytes of those requests. Its other messages may take twice as much.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// The most bytes of the names that one handler subscribes to.
const NAMES_BYTES_MAX: usize = 1 << 20;

/// See the [module](self).
pub(super) struct Handler<M, R> {
    /// Greater for a later stream. During a reconnect, two streams have the same client id.
    pub id: u64,
    /// The client id and the component of its first subscription.
    identity: OnceLock<(String, String)>,
    state: Mutex<State<M, R>>,
    waker: AtomicWaker,
}

/// The highest priority first, then in the order of arrival.
type QueueKey = (Reverse<i64>, u64);
/// Replies, each with the id of its handler.
pub(super) type Replies<R> = Arc<Mailbox<(u64, Reply<R>)>>;

#[derive(Default)]
struct State<M, R> {
    /// The names that it handles, with their load factors.
    names: HashMap<String, u32>,
    names_bytes: usize,
    permits: u64,
    /// The most requests that are delivered and not complete.
    open_max: Option<usize>,
    /// Messages that need no permit, and go first.
    notices: VecDeque<M>,
    notices_bytes: usize,
    queue: BTreeMap<QueueKey, (Delivery<M>, usize)>,
    queue_bytes: usize,
    arrivals: u64,
    /// The requests that are queued or delivered, by id.
    pending: HashMap<String, (QueueKey, Replies<R>)>,
    end: Option<Result<(), Status>>,
}

/// A request for a handler.
pub(super) struct Delivery<M> {
    pub id: String,
    pub name: String,
    pub priority: i64,
    pub message: M,
    /// A message that must follow it.
    pub follow_up: Option<M>,
}

/// What becomes of a request.
pub(super) enum Reply<R> {
    Response(R),
    /// The handler has sent all its responses.
    Complete,
    /// The handler has left without receiving it, so another one may get it.
    Returned,
    /// The handler has left, and may have received it.
    Lost,
}

/// A pending request. Dropping this withdraws it.
pub(super) struct Ticket<M: Message, R: Message> {
    pub handler: Arc<Handler<M, R>>,
    /// The message that withdraws it once it is delivered.
    pub cancel: Option<M>,
    id: String,
    key: QueueKey,
}

impl<M: Message + Default, R: Message + Default> Handler<M, R> {
    pub(super) fn new(id: u64) -> Self {
        Self { id, identity: OnceLock::new(), state: Mutex::default(), waker: AtomicWaker::new() }
    }
}

impl<M: Message, R: Message> Handler<M, R> {
    pub(super) fn client(&self) -> &str {
        self.identity.get().map_or("", |(client, _)| client)
    }

    pub(super) fn component(&self) -> &str {
        self.identity.get().map_or("", |(_, component)| component)
    }

    /// Returns its load factor for a name that it handles.
    pub(super) fn load_factor(&self, name: &str) -> Option<u32> {
        self.state.lock().names.get(name).copied()
    }

    pub(super) fn subscribe(&self, name: String, load_factor: u32, client: String, component: String) {
        let _ = self.identity.set((shortened(&client), shortened(&component)));
        let (mut state, bytes) = (self.state.lock(), name.len());
        if state.end.is_none() && state.names.insert(name, load_factor).is_none() {
            state.names_bytes += bytes;
        }
        if state.names_bytes > NAMES_BYTES_MAX {
            drop(state);
            let why = format!("the names that one client handles may have {NAMES_BYTES_MAX} bytes (names_bytes_max)");
            self.close(Err(Status::resource_exhausted(why)));
        }
    }

    /// Returns the queued requests of this name to their callers. Delivered ones may still be answered.
    pub(super) fn unsubscribe(&self, name: &str) {
        let mut state = self.state.lock();
        state.names_bytes -= state.names.remove(name).map_or(0, |_| name.len());
        let keys: Vec<_> = state.queue.iter().filter(|(_, (it, _))| it.name == name).map(|(at, _)| *at).collect();
        for key in keys {
            if let Some((_, replies)) = state.dequeue(key).and_then(|it| state.pending.remove(&it.id)) {
                replies.push((self.id, Reply::Returned), 0);
            }
        }
    }

    pub(super) fn grant(&self, permits: i64) {
        let mut state = self.state.lock();
        state.permits = state.permits.saturating_add(permits.try_into().unwrap_or(0));
        self.waker.wake();
    }

    /// Keeps half of the largest grant free. The Java connector reads only that many messages ahead, whatever their
    /// kind, so open queries would otherwise block the flow control that they wait for.
    pub(super) fn leave_room(&self, permits: i64) {
        let mut state = self.state.lock();
        state.open_max = state.open_max.max(Some(usize::try_from(permits / 2).unwrap_or(0).max(1)));
    }

    /// Queues a request, or returns why it is refused.
    pub(super) fn send(self: &Arc<Self>, delivery: Delivery<M>, replies: &Replies<R>) -> Result<Ticket<M, R>, String> {
        let (bytes, id) = (delivery.message.encoded_len(), delivery.id.clone());
        let mut state = self.state.lock();
        if state.pending.contains_key(&id) {
            return Err("a message with the same identifier is still being handled".into());
        }
        if state.queue.len() >= QUEUE_REQUESTS_MAX || state.queue_bytes + bytes > QUEUE_BYTES_MAX {
            return Err(format!(
                "the queue of handler {} is full, at {QUEUE_REQUESTS_MAX} requests (queue_requests_max) or \
                 {QUEUE_BYTES_MAX} bytes (queue_bytes_max); check whether that instance is stuck or overloaded",
                self.client()
            ));
        }
        state.arrivals += 1;
        let key = (Reverse(delivery.priority), state.arrivals);
        if state.names.contains_key(&delivery.name) {
            state.pending.insert(id.clone(), (key, replies.clone()));
            state.queue.insert(key, (delivery, bytes));
            state.queue_bytes += bytes;
            self.waker.wake();
        } else {
            replies.push((self.id, Reply::Returned), 0);
        }
        Ok(Ticket { handler: self.clone(), cancel: None, id, key })
    }

    /// Sends a message that needs no permit.
    pub(super) fn notify(&self, message: M) {
        let mut state = self.state.lock();
        state.notify(message);
        self.waker.wake();
        if state.notices_bytes > 2 * QUEUE_BYTES_MAX {
            drop(state);
            self.close(Err(Status::resource_exhausted("the handler does not read its stream (queue_bytes_max)")));
        }
    }

    /// Passes on a response to a request that was delivered.
    pub(super) fn respond(&self, id: &str, response: R) {
        let (bytes, state) = (response.encoded_len(), self.state.lock());
        if let Some((_, replies)) = state.pending.get(id).filter(|(key, _)| !state.queue.contains_key(key)) {
            replies.push((self.id, Reply::Response(response)), bytes);
        }
    }

    /// Ends a request that was delivered.
    pub(super) fn complete(&self, id: &str) {
        let mut state = self.state.lock();
        if state.pending.get(id).is_some_and(|(key, _)| !state.queue.contains_key(key))
            && let Some((_, replies)) = state.pending.remove(id)
        {
            replies.push((self.id, Reply::Complete), 0);
            self.waker.wake();
        }
    }

    pub(super) fn is_pending(&self, id: &str) -> bool {
        self.state.lock().pending.contains_key(id)
    }

    /// Ends the stream, and all its requests.
    pub(super) fn close(&self, end: Result<(), Status>) {
        let mut state = self.state.lock();
        state.names.clear();
        for (key, replies) in std::mem::take(&mut state.pending).into_values() {
            replies.push((self.id, state.dequeue(key).map_or(Reply::Lost, |_| Reply::Returned)), 0);
        }
        if state.end.get_or_insert(end).is_err() {
            (state.notices, state.notices_bytes) = Default::default();
        }
        self.waker.wake();
    }

    /// Takes the next message for the stream.
    pub(super) fn poll_next(&self, context: &Context<'_>) -> Poll<Option<Result<M, Status>>> {
        self.waker.register(context.waker());
        let mut state = self.state.lock();
        if let Some(notice) = state.notices.pop_front() {
            state.notices_bytes -= notice.encoded_len() + MESSAGE_BYTES;
            return Poll::Ready(Some(Ok(notice)));
        }
        if let Some(end) = &mut state.end {
            return Poll::Ready(std::mem::replace(end, Ok(())).err().map(Err));
        }
        let has_room = state.open_max.is_none_or(|max| state.pending.len() - state.queue.len() < max);
        let first = state.queue.keys().next().copied().filter(|_| state.permits > 0 && has_room);
        let Some(delivery) = first.and_then(|key| state.dequeue(key)) else { return Poll::Pending };
        state.permits -= 1;
        delivery.follow_up.into_iter().for_each(|message| state.notify(message));
        Poll::Ready(Some(Ok(delivery.message)))
    }
}

impl<M: Message, R> State<M, R> {
    fn notify(&mut self, message: M) {
        if self.end.is_none() {
            self.notices_bytes += message.encoded_len() + MESSAGE_BYTES;
            self.notices.push_back(message);
        }
    }

    fn dequeue(&mut self, key: QueueKey) -> Option<Delivery<M>> {
        let (delivery, bytes) = self.queue.remove(&key)?;
        self.queue_bytes -= bytes;
        Some(delivery)
    }
}

impl<M: Message, R: Message> Ticket<M, R> {
    /// Withdraws the request, and returns whether it was still queued.
    pub(super) fn withdraw(&mut self) -> bool {
        let mut state = self.handler.state.lock();
        if state.pending.get(&self.id).is_none_or(|(key, _)| *key != self.key) {
            return false;
        }
        state.pending.remove(&self.id);
        let was_queued = state.dequeue(self.key).is_some();
        drop(state);
        self.cancel.take().filter(|_| !was_queued).into_iter().for_each(|cancel| self.handler.notify(cancel));
        was_queued
    }
}

impl<M: Message, R: Message> Drop for Ticket<M, R> {
    fn drop(&mut self) {
        self.withdraw();
    }
}
