//! Downloads the blocks of scattered archived events at the same time, one window of entries after the other. A window
//! fits into the smallest cache, and bounds what is wasted if the reader stops early.

use std::{
    io,
    ops::{ControlFlow, Range},
};

use evener_core::common::Position;

use super::{
    EventReader, FETCH_GAP_MAX,
    long_entry::{HEAD_BYTES, LongEntry},
};
use crate::{
    archive::DOWNLOADS_MAX,
    cache::load_cache,
    index::{EventLocation, PROBES_MAX, Selected, Wanted},
};

/// The bytes of entries after which a window ends.
const WINDOW_BYTES: usize = 2 << 20;

/// One in this many entries of a window is tested for being archived, so that local reads pay little.
const SAMPLE_STEP: usize = 8;

/// The progress of one fetch through its windows.
pub(super) struct Downloads {
    /// The number of locations after the current window.
    later: usize,
    is_archived: bool,
}

impl Downloads {
    /// Begins a fetch. Consecutive events need no windows: the archive reads ahead of them.
    pub(super) fn of(locations: &[EventLocation]) -> Self {
        let is_consecutive = locations.is_sorted_by(|one, next| {
            one.position.next() == next.position && one.index.0.abs_diff(next.index.0) <= FETCH_GAP_MAX
        });
        Self {
            later: if is_consecutive || load_cache::is_from_memory() { 0 } else { locations.len() },
            is_archived: false,
        }
    }

    /// Begins the next window if `rest` has reached it. Returns the locations whose entries may be read together with
    /// the entries between them.
    pub(super) fn advance<'l>(&mut self, reader: &EventReader, rest: &'l [EventLocation]) -> &'l [EventLocation] {
        if rest.len() <= self.later {
            let mut window: Vec<_> = rest.chunk_by(|one, next| one.index == next.index).take(DOWNLOADS_MAX).collect();
            let mut samples = window.iter().step_by(SAMPLE_STEP).chain(window.last());
            self.is_archived = samples.any(|events| reader.journal.is_archived(events[0].index));
            if self.is_archived {
                window.truncate(reader.download(&window));
            }
            self.later = rest.len() - window.iter().map(|events| events.len()).sum::<usize>();
        }
        if self.is_archived { &rest[..1] } else { rest }
    }
}

impl EventReader {
    /// Selects at most `max` events. One step covers one part of the index, which may have too few to fill a window.
    pub(super) fn select_window(
        &self,
        wanted: &Wanted<'_>,
        range: Range<Position>,
        max: usize,
    ) -> io::Result<Selected> {
        let mut found = self.index.select(wanted, range.start, range.end, max)?;
        loop {
            let rest = if wanted.backwards { range.start..found.reached } else { found.reached..range.end };
            if rest.is_empty() || found.locations.len() >= max.min(DOWNLOADS_MAX) || found.probes >= PROBES_MAX {
                return Ok(found);
            }
            let more = self.index.select(wanted, rest.start, rest.end, max - found.locations.len())?;
            found.locations.extend(more.locations);
            (found.reached, found.probes) = (more.reached, found.probes + more.probes);
        }
    }

    /// Starts to download events, which are grouped by their entries. Returns how many entries fit into the window.
    fn download(&self, entries: &[&[EventLocation]]) -> usize {
        let (mut begun, mut bytes, mut long) = (0, 0, Vec::new());
        while let Some(events) = entries.get(begun).filter(|_| bytes < WINDOW_BYTES) {
            let entry = LongEntry::open(&self.journal, &self.index, events[0].index, events.len());
            self.journal.prefetch(events[0].index, |len| {
                let wanted = if entry.is_some() { HEAD_BYTES } else { len };
                bytes += wanted;
                wanted
            });
            long.extend(entry.map(|entry| (entry, *events)));
            begun += 1;
        }
        // In a long entry, each step waits for the table that locates the next one.
        let (mut is_answering, mut bytes) = (true, 0);
        while !long.is_empty() {
            long.retain_mut(|(entry, events)| {
                let Some(event) = events.first().filter(|_| is_answering && bytes < 2 * WINDOW_BYTES) else {
                    return false;
                };
                match entry.prefetch(event) {
                    ControlFlow::Continue(()) => {}
                    // The bucket fails, or the entry is read as a whole because an erasure has changed its checksums.
                    ControlFlow::Break(0) => {
                        let start = self.journal.payload_on_disk(event.index);
                        is_answering = start.is_some_and(|(start, _)| self.journal.read_unchecked(start, 1).is_ok());
                        if let Some((_, len)) = start.filter(|_| is_answering) {
                            self.journal.prefetch(event.index, |_| len);
                            bytes += len;
                        }
                        return false;
                    }
                    ControlFlow::Break(len) => (bytes, *events) = (bytes + len, &events[1..]),
                }
                true
            });
        }
        begun
    }
}
