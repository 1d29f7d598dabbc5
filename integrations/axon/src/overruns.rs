//! Event streams that were opened beyond the head. A report alone does not prove that: its processor may read another
//! source.

use std::{collections::BTreeMap, sync::Arc};

use evener::ContextId;
use parking_lot::Mutex;

/// For each context, the head at the first such stream, and the highest token. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Overruns(Arc<Mutex<BTreeMap<ContextId, (u64, u64)>>>);

impl Overruns {
    pub(crate) fn record(&self, context: ContextId, head: u64, token: u64) {
        let mut all = self.0.lock();
        let (first, highest) = all.get(&context).copied().filter(|known| known.1 > head).unwrap_or((head, token));
        all.insert(context, (first, highest.max(token)));
    }

    pub(crate) fn of(&self, context: ContextId) -> Option<(u64, u64)> {
        self.0.lock().get(&context).copied()
    }
}
