//! Sends a refresh to an actor whenever its inputs change, one at a time: until the actor has processed it, further
//! changes are only noted, so that its mailbox holds at most one refresh.

use std::sync::Arc;

use ractor::ActorRef;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::NodeServices;

/// Casts `look` whenever the value of `seen` changes. `moved` waits for a possible change and returns false if there
/// will be none. The message carries the permit: the next message waits until it is dropped.
pub(super) async fn watch<M: ractor::Message, S: PartialEq>(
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
pub(super) async fn watch_as_leader<M: ractor::Message>(
    services: Arc<NodeServices>,
    me: ActorRef<M>,
    look: fn(OwnedSemaphorePermit) -> M,
) {
    let (mut changes, mut leadership) = (services.changes(), services.leadership());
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

/// Casts `look` whenever the log or the session changes, the node stops, or a client waits for progress.
pub(super) async fn watch_log<M: ractor::Message>(
    services: Arc<NodeServices>,
    me: ActorRef<M>,
    look: fn(OwnedSemaphorePermit) -> M,
) {
    let seen = (services.applied(), services.session(), services.stopping.subscribe(), services.cluster().awaited());
    let (mut applied, mut session, mut stopping, mut awaited) = seen.clone();
    let seen = move || (seen.0.borrow().index, *seen.1.borrow(), *seen.2.borrow(), *seen.3.borrow());
    let moved = async move || {
        tokio::select! {
            moved = applied.changed() => moved.is_ok(),
            moved = session.changed() => moved.is_ok(),
            moved = stopping.changed() => moved.is_ok(),
            moved = awaited.changed() => moved.is_ok(),
        }
    };
    watch(me, look, seen, moved).await;
}
