//! The handlers of one bus in all contexts, and the task that reads each one's stream.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use evener::{ContextId, engine::Role};
use futures::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use prost::Message;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use tonic::{Request, Status, Streaming};

use super::handler::Handler;
use crate::{bounds::check_streams, hosting::Hosting, service::Items, session::Session};

/// How long a request waits for a handler: applications do not wait until their subscriptions are acknowledged.
const HANDLER_WAIT: Duration = Duration::from_millis(200);

/// How long subscriptions are expected after a handler's stream has opened or ended.
const RECONNECT_WAIT: Duration = Duration::from_secs(2);
/// How long a new host expects handlers to arrive. Clients try to connect every two seconds.
const ARRIVAL_WAIT: Duration = Duration::from_secs(5);
/// The same if it has succeeded another host. Handlers leave a frozen one only after the timeout of their pings.
const SUCCESSION_WAIT: Duration = Duration::from_secs(25);

/// The most unsubscriptions of a handler that wait for the end of a handover.
const DEFERRED_MAX: usize = 4_096;

type Shared<M, R> = Arc<Handler<M, R>>;

/// See the [module](self).
pub(super) struct Handlers<M, R> {
    pub hosting: Arc<Hosting>,
    /// Notified after each subscription.
    pub subscribed: Notify,
    all: Mutex<BTreeMap<(ContextId, u64), Shared<M, R>>>,
    opened: AtomicU64,
    /// Until when subscriptions are expected in each context.
    expected: Mutex<BTreeMap<ContextId, Instant>>,
}

impl<M: Message + Default + 'static, R: Message + Default + 'static> Handlers<M, R> {
    pub(super) fn new(hosting: Arc<Hosting>) -> Arc<Self> {
        let (subscribed, all, opened, expected) = Default::default();
        Arc::new(Self { hosting, subscribed, all, opened, expected })
    }

    fn expect_subscriptions(&self, context: ContextId) {
        let (now, mut expected) = (Instant::now(), self.expected.lock());
        expected.retain(|_, until| *until > now);
        expected.insert(context, now + RECONNECT_WAIT);
    }

    /// Returns the handlers of a name.
    pub(super) fn of(&self, context: ContextId, name: &str) -> Vec<Shared<M, R>> {
        let all = self.all.lock();
        let of_context = all.range((context, 0)..=(context, u64::MAX)).map(|(_, handler)| handler);
        of_context.filter(|handler| handler.load_factor(name).is_some()).cloned().collect()
    }

    /// Returns the handlers of a name, after a wait if one may be connecting. Fails if they may be on another node.
    pub(super) async fn wait_for(&self, context: ContextId, name: &str) -> Result<Vec<Shared<M, R>>, String> {
        let earliest = Instant::now() + HANDLER_WAIT;
        let earliest = self.expected.lock().get(&context).map_or(earliest, |until| earliest.max(*until));
        loop {
            let (subscribed, found) = (self.subscribed.notified(), self.of(context, name));
            if !found.is_empty() {
                return Ok(found);
            }
            self.hosting.require().await.map_err(|moved| moved.message().to_owned())?;
            let wait = if self.hosting.other().is_some() { SUCCESSION_WAIT } else { ARRIVAL_WAIT };
            let deadline = self.hosting.since().map_or(earliest, |since| earliest.max(since + wait));
            if Instant::now() >= deadline {
                return Ok(self.of(context, name));
            }
            let _ = timeout_at(deadline, subscribed).await;
        }
    }

    /// Serves the stream of a handler. `receive` takes each of its messages, but during a
    /// [handover](crate::handover) the unsubscriptions, which `leaves` recognizes, only at its end.
    pub(super) async fn serve<I: Send + 'static>(
        self: Arc<Self>,
        request: Request<Streaming<I>>,
        leaves: fn(&I) -> bool,
        receive: impl Fn(ContextId, &Handler<M, R>, I) + Send + Sync + 'static,
    ) -> Result<Items<M>, Status> {
        let session = Session::of(&request).await?;
        session.check(Role::Process)?;
        self.hosting.require().await?;
        check_streams(self.all.lock().len())?;
        let (handler, mut inbound) = (Arc::new(Handler::new(self.opened.fetch_add(1, Relaxed))), request.into_inner());
        let key = (session.context(), handler.id);
        self.expect_subscriptions(key.0);
        self.all.lock().insert(key, handler.clone());
        let (sending, receiver) = (handler.clone(), session.clone());
        tokio::spawn(async move {
            let read = async {
                let (mut deferred, mut is_moving) = (Vec::new(), self.hosting.is_moving.subscribe());
                loop {
                    let message = tokio::select! {
                        biased;
                        _ = is_moving.wait_for(|is| !is).map(drop), if !deferred.is_empty() => None,
                        message = inbound.message() => Some(message?),
                    };
                    session.check(Role::Process)?;
                    match message {
                        None => deferred.drain(..).for_each(|it| receive(session.context(), &handler, it)),
                        Some(None) => return Ok(()),
                        Some(Some(it)) if *is_moving.borrow() && leaves(&it) && deferred.len() < DEFERRED_MAX => {
                            deferred.push(it);
                        }
                        Some(Some(it)) => receive(session.context(), &handler, it),
                    }
                }
            };
            let end = tokio::select! {
                end = read => end,
                status = session.ended() => Err(status),
                status = self.hosting.closed() => Err(status),
            };
            self.expect_subscriptions(key.0);
            handler.close(end);
            self.all.lock().remove(&key);
        });
        let closing = CloseOnDrop(sending);
        let outbound = stream::poll_fn(move |context| closing.handler().poll_next(context));
        Ok(outbound.map(move |message| receiver.check(Role::Process).and(message)).boxed())
    }
}

/// Closes a handler to which nothing can be sent any more, even if it keeps its own half of the call open.
struct CloseOnDrop<M: Message, R: Message>(Shared<M, R>);

impl<M: Message, R: Message> CloseOnDrop<M, R> {
    fn handler(&self) -> &Handler<M, R> {
        &self.0
    }
}

impl<M: Message, R: Message> Drop for CloseOnDrop<M, R> {
    fn drop(&mut self) {
        self.0.close(Ok(()));
    }
}
