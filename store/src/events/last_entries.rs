//! The entries with which the latest long reads have ended. An entry is read and checked as a whole, and the next page
//! of such a read begins in the same one. Entries with events are applied, so they never change.

use std::collections::VecDeque;

use bytes::Bytes;
use evener_core::common::LogIndex;
use parking_lot::Mutex;

/// The entries that are kept. Each holds the memory of one read of the log, about a megabyte at most.
const ENTRIES_MAX: usize = 8;

/// The payloads of these entries, the oldest first.
#[derive(Debug, Default)]
pub(super) struct LastEntries(Mutex<VecDeque<(LogIndex, Bytes)>>);

impl LastEntries {
    /// Removes an entry and returns it.
    pub(super) fn take(&self, index: LogIndex) -> Option<(LogIndex, Bytes)> {
        let mut entries = self.0.lock();
        let at = entries.iter().position(|(known, _)| *known == index)?;
        entries.remove(at)
    }

    pub(super) fn put(&self, index: LogIndex, payload: Bytes) {
        let mut entries = self.0.lock();
        if entries.len() == ENTRIES_MAX {
            entries.pop_front();
        }
        entries.push_back((index, payload));
    }
}
