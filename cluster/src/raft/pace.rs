//! Whether a writer appends again as soon as it is answered. Its rate then follows from the latency of one append, and
//! a node spends some processor time and some latency of its other work to lower that.

use std::time::Duration;

use tokio::time::Instant;

/// An entry within this time after a commit counts as the answered writer's next append.
const QUICK: Duration = Duration::from_micros(400);
/// After this time the writer is not late, but has stopped.
const PAUSE: Duration = Duration::from_millis(10);
/// A writer is assumed after so many such entries in a row. Appends that arrive independently of each other seldom do
/// that.
const QUICK_ENTRIES_MIN: u32 = 4;
/// The most such entries that are counted. A late one takes back [`QUICK_ENTRIES_MIN`] of them and not all, since a
/// writer on a busy machine is late now and then.
const QUICK_ENTRIES_MAX: u32 = 3 * QUICK_ENTRIES_MIN;

/// How soon entries have followed commits.
#[derive(Default)]
pub(super) struct Pace {
    /// The time of the first commit since the last entry.
    committed: Option<Instant>,
    quick_entries: u32,
}

impl Pace {
    /// Records a new entry, or else a commit.
    pub(super) fn record(&mut self, is_entry: bool) {
        if !is_entry {
            self.committed.get_or_insert_with(Instant::now);
        } else if let Some(committed) = self.committed.take() {
            self.quick_entries = match committed.elapsed() {
                time if time <= QUICK => QUICK_ENTRIES_MAX.min(self.quick_entries + 1),
                time if time < PAUSE => self.quick_entries.saturating_sub(QUICK_ENTRIES_MIN),
                _ => 0,
            };
        }
    }

    /// Returns whether the next entry is expected right after the next commit.
    pub(super) const fn is_quick(&self) -> bool {
        self.quick_entries >= QUICK_ENTRIES_MIN
    }
}
