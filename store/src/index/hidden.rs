//! The rules by which readers turn erased events into stubs, whether or not their chunks were rewritten.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use evener_core::{
    common::{ContextId, LogIndex, Position, Timestamp},
    erasure::{
        Rules,
        loss::{LOST_SOURCE, is_lost},
        retention::TimeResets,
        snapshot_context,
    },
    events::EventContent,
};
use parking_lot::RwLock;

use super::{Index, UNKNOWN_NAME, is_alias, starts::Starts};
use crate::encoding::codec::{borrow_event, is_stub, put_event, take_event};

/// What a stub has of its tags and its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Names {
    /// Their hashes, if its erasure conceals them.
    Concealed,
    /// What the log has. They name the sequence of the event, and must not leave the node.
    Stored,
}

#[derive(Default)]
pub(super) struct Hidden {
    rules: RwLock<Rules>,
    /// [`Rules::end`], so that reading later events takes no lock.
    end: AtomicU64,
    pub changes: AtomicU64,
    pub starts: Starts,
    resets: RwLock<TimeResets>,
}

impl Index {
    /// Sets which events are erased.
    pub fn set_erased(&self, rules: Rules) {
        let (hidden, end) = (&self.0.hidden, rules.end());
        *hidden.rules.write() = rules;
        hidden.end.store(end.0, SeqCst);
        hidden.changes.fetch_add(1, SeqCst);
    }

    /// Returns the rules that reads apply.
    pub(crate) fn erased(&self) -> Rules {
        self.0.hidden.rules.read().clone()
    }

    /// Sets where the log's time was set back.
    pub fn set_time_resets(&self, resets: TimeResets) {
        *self.0.hidden.resets.write() = resets;
    }

    /// Returns the time by which erasures compare an event: see [`TimeResets::ordered`].
    pub(crate) fn time_of(&self, context: ContextId, position: Position, recorded: Timestamp) -> Timestamp {
        self.0.hidden.resets.read().ordered(context, position, recorded)
    }

    /// Returns whether an event in an entry of a context is erased together with its tags and its key.
    pub(crate) fn conceals(&self, context: ContextId, entry: LogIndex, event: &impl EventContent) -> bool {
        self.0.hidden.rules.read().conceals(context, entry, event)
    }

    /// Returns the stub of an encoded event in an entry of a context, if it is erased. It does not reveal the length of
    /// the payload, as a blanked event does.
    #[inline]
    pub(crate) fn stub(&self, context: ContextId, entry: LogIndex, event: &[u8], names: Names) -> Option<Vec<u8>> {
        let hidden = &self.0.hidden;
        let erases = || borrow_event(event).is_ok_and(|event| hidden.rules.read().erases(context, entry, &event));
        if !(is_stub(event) || entry.0 < hidden.end.load(SeqCst) && erases()) {
            return None;
        }
        let (mut stub, mut event) = (Vec::new(), take_event(event).ok()?.into_stub());
        if is_lost(&event) {
            (event.tags, event.source) = (Vec::new(), LOST_SOURCE.into());
            event.stream = event.stream.map(|stream| if is_alias(&stream) { UNKNOWN_NAME.into() } else { stream });
        }
        // The tags and keys of snapshots and of the records of timers are Evener's own.
        if names == Names::Concealed
            && self.conceals(context, entry, &event)
            && ![ContextId::TIMERS, snapshot_context()].contains(&context)
        {
            event = event.into_concealed();
        }
        put_event(&mut stub, &event);
        Some(stub)
    }
}
