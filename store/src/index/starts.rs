//! Where contexts begin that were deleted and created again. Readers and appends see nothing of the earlier events: no
//! stubs, ids, tags or revisions. Positions continue, because the log's apply results have them.

use std::{
    collections::BTreeMap,
    io,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
};

use evener_core::common::{ContextId, Position, Revision};
use parking_lot::RwLock;

use super::{
    Index,
    name::{Name, NameKind},
};

#[derive(Default)]
pub(super) struct Starts {
    positions: RwLock<BTreeMap<ContextId, Position>>,
    /// Whether there are any, so that most clusters take no lock.
    exist: AtomicBool,
}

impl Index {
    /// Sets the contexts that do not begin at position 0.
    pub fn set_starts(&self, positions: BTreeMap<ContextId, Position>) {
        let (starts, exist) = (&self.0.hidden.starts, !positions.is_empty());
        *starts.positions.write() = positions;
        starts.exist.store(exist, SeqCst);
    }

    /// Returns the position of a context's first event.
    #[must_use]
    pub fn start(&self, context: ContextId) -> Position {
        let starts = &self.0.hidden.starts;
        let start = starts.exist.load(SeqCst).then(|| starts.positions.read().get(&context).copied());
        start.flatten().filter(|_| !self.is_merged(context)).unwrap_or_default()
    }

    /// Converts a revision among all indexed events of a stream to one among those from `start` on.
    #[inline]
    pub(super) fn revision_since(
        &self,
        (context, start): (ContextId, Position),
        stream: &[u8],
        revision: Option<Revision>,
    ) -> io::Result<Option<Revision>> {
        let Some(Revision(indexed)) = revision.filter(|_| start > Position(0)) else { return Ok(revision) };
        let name = Name::new(NameKind::Stream, str::from_utf8(stream).map_err(io::Error::other)?);
        Ok(indexed.checked_sub(self.stream_events(context, &name, start)?).map(Revision))
    }
}
