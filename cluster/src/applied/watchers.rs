//! Wakes the processors and tails that an applied entry concerns: see [`evener_core::delivery::interest`].

use std::sync::Arc;

use evener_core::{
    command::{Command, Entry, Outcome},
    common::{LogIndex, Position},
    delivery::interest::{Interest, Interests, WatcherId},
    events::{EventContent, append::Appended},
    state::State,
};
use evener_store::index::Index;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The watchers of one node. They learn of an event after the index has it.
pub(crate) struct Watchers {
    interests: Mutex<Interests<Arc<Notify>>>,
    index: Index,
}

impl Watchers {
    pub(crate) fn new(index: Index) -> Self {
        Self { interests: Mutex::default(), index }
    }

    /// Adds a watcher, which notifies `waker`.
    pub(crate) fn add(self: &Arc<Self>, interest: Interest, waker: Arc<Notify>) -> Watcher {
        let mut interests = self.interests.lock();
        // Under the lock, so that every later event is looked up.
        let head = self.index.head(interest.context());
        Watcher { id: interests.add(interest, head, waker.clone()), waker, all: self.clone() }
    }

    /// Looks up an applied entry, which has resulted in this state.
    pub(crate) fn on_entry(&self, state: &State, index: LogIndex, entry: &Entry<impl EventContent>, all: &[Outcome]) {
        let is_stored = |outcome: &Outcome| matches!(outcome, Outcome::Appended(Appended { repeated: false, .. }));
        let stored = entry.commands.iter().zip(all).filter(move |(_, outcome)| is_stored(outcome));
        let events = stored.filter_map(|(command, _)| command.append()).flat_map(|append| &append.events);
        let mut interests = self.interests.lock();
        interests.on_events(entry.context, events, |context| self.index.head(context));
        if state.changed == index || !entry.commands.iter().all(|command| matches!(command, Command::Append(_))) {
            interests.on_commands(state, index);
        }
    }

    /// Makes all watchers due: events are erased, or contexts are merged or deleted.
    pub(crate) fn on_contexts_changed(&self, state: &State) {
        self.interests.lock().on_contexts_changed(state, |context| self.index.head(context));
    }

    /// Wakes the watchers that are due.
    pub(crate) fn wake(&self) {
        // Not under the lock, which a woken task takes at once.
        let due: Vec<_> = self.interests.lock().take_due().cloned().collect();
        due.iter().for_each(|waker| waker.notify_one());
    }
}

/// An [`Interest`] in the log of one node, until it is dropped.
pub struct Watcher {
    id: WatcherId,
    waker: Arc<Notify>,
    all: Arc<Watchers>,
}

impl Watcher {
    /// Returns the end of the events that have been looked up. The applied state has at least these.
    #[must_use]
    pub fn head(&self) -> Position {
        self.all.interests.lock().head(self.id)
    }

    /// Returns whether an event from this position on may match. If not, the next one that does is notified.
    #[must_use]
    pub fn may_match(&self, from: Position) -> bool {
        self.all.interests.lock().may_match(self.id, from)
    }

    /// Returns the position at which to continue instead of `from`, because no event in between matches.
    #[must_use]
    pub fn skip(&self, from: Position) -> Position {
        self.all.interests.lock().skip(self.id, from)
    }

    /// Also notifies once the context has reached this head, whatever its events. This replaces the last such request.
    pub fn notify_at(&self, head: Position) {
        if !self.all.interests.lock().set_alarm(self.id, head) {
            self.waker.notify_one();
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.all.interests.lock().remove(self.id);
    }
}
