//! Sends a refresh to an actor whenever its inputs change, one at a time: until the actor has processed it, further
//! changes are only noted, so that its mailbox holds at most one refresh.

use std::sync::Arc;

use evener_cluster::Watcher;
use evener_core::{
    common::{Position, ProcessorId},
    delivery::interest::Interest,
    processor::Definition,
};
use ractor::ActorRef;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::delivery::NodeServices;

/// Casts `look` whenever the value of `seen` changes. `moved` waits for a possible change and returns false if there
/// will be none. The message carries the permit: the next message waits until it is dropped.
pub(crate) async fn watch<M: ractor::Message, S: PartialEq>(
    me: ActorRef<M>,
    look: fn(OwnedSemaphorePermit) -> M,
    seen: impl Fn() -> S,
    mut moved: impl AsyncFnMut() -> bool,
) {
    let credit = Arc::new(Semaphore::new(1));
    let mut last = None;
    loop {
        let Ok(permit) = credit.clone().acquire_owned().await else { return };
        let now = Some(seen());
        if last != now {
            last = now;
            if me.cast(look(permit)).is_err() {
                return;
            }
        }
        if !moved().await {
            return;
        }
    }
}

/// Casts `look` whenever the state or the leader changes, for actors that work while this node is the leader.
pub(in crate::actors) async fn watch_as_leader<M: ractor::Message>(
    services: Arc<NodeServices>,
    me: ActorRef<M>,
    look: fn(OwnedSemaphorePermit) -> M,
) {
    let (mut changes, mut leadership) = (services.changes(), services.cluster().leadership());
    let seen = (changes.clone(), leadership.clone());
    let seen = move || (seen.0.borrow().changed, seen.1.borrow().leader);
    let moved = async move || {
        tokio::select! {
            moved = changes.changed() => moved.is_ok(),
            moved = leadership.changed() => moved.is_ok(),
        }
    };
    watch(me, look, seen, moved).await;
}

/// Casts `look` whenever `waker` is notified, the session changes, the node stops, or a client waits for progress.
pub(in crate::actors) async fn watch_log<M: ractor::Message>(
    services: Arc<NodeServices>,
    waker: Arc<Notify>,
    me: ActorRef<M>,
    look: fn(OwnedSemaphorePermit) -> M,
) {
    let _ = services.is_crash_known.subscribe().wait_for(|is_known| *is_known).await;
    let (mut session, mut stopping) = (services.session(), services.stopping.subscribe());
    let (mut awaited, credit) = (services.cluster().awaited(), Arc::new(Semaphore::new(1)));
    while let Ok(permit) = credit.clone().acquire_owned().await
        && me.cast(look(permit)).is_ok()
    {
        // The senders belong to the services.
        tokio::select! {
            () = waker.notified() => {}
            _ = session.changed() => {}
            _ = stopping.changed() => {}
            _ = awaited.changed() => {}
        }
    }
}

/// What a coordinator waits for in the log: its processor, its events, and now and then the head.
pub(in crate::actors) struct Subscription {
    pub waker: Arc<Notify>,
    watcher: Watcher,
    /// The head when the coordinator last looked at the state.
    seen: Position,
    alarm: Option<Position>,
}

impl Subscription {
    /// Subscribes to the changes of a processor whose events are not known yet.
    pub(crate) fn new(services: &NodeServices, processor: ProcessorId) -> Self {
        let waker = Arc::new(Notify::new());
        let watcher = services.cluster().watch(Interest::default().and_processor(processor), waker.clone());
        Self { waker, watcher, seen: Position(0), alarm: None }
    }

    /// Subscribes to the events of this definition.
    pub(in crate::actors) fn select(
        &mut self,
        services: &NodeServices,
        processor: ProcessorId,
        definition: &Definition,
    ) {
        let interest = Interest::in_events(definition.context, &definition.criteria, None).and_processor(processor);
        (self.watcher, self.alarm) = (services.cluster().watch(interest, self.waker.clone()), None);
        self.mark_seen();
        // Entries since the last look at the state were looked up for the former watcher.
        self.waker.notify_one();
    }

    /// Notes that the coordinator is about to look at the state.
    pub(in crate::actors) fn mark_seen(&mut self) {
        self.seen = self.watcher.head();
    }

    /// Wakes the coordinator once this many events follow those that it has seen.
    pub(in crate::actors) fn wake_after(&mut self, events: u64) {
        let head = Position(self.seen.0.saturating_add(events));
        if self.alarm.replace(head) != Some(head) {
            self.watcher.notify_at(head);
        }
    }

    /// Returns the position at which to continue instead of `from`, because no event in between matches.
    pub(in crate::actors) fn skip(&self, from: Position) -> Position {
        self.watcher.skip(from)
    }
}
