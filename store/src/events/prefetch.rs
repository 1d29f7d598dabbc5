//! Loads scattered events that are not cached at the same time. Each takes several reads, and most disks do many at the
//! same time as fast as one: the time of a query then follows from the number of its steps, not of its events.

use std::ops::ControlFlow;

use evener_core::common::ContextId;

use super::{
    EventReader, FETCH_GAP_MAX,
    long_entry::{HEAD_BYTES, LongEntry},
};
use crate::index::{EventLocation, PREFETCH_READS_MIN, tables::checksums::LONG_PAYLOAD_BYTES};

impl EventReader {
    /// Starts to load those of these events that are far from each other, unless they seem to be cached. Of long
    /// events it loads only the first ones, until they have `bytes_max`.
    pub(super) fn prefetch(&self, context: ContextId, locations: &[EventLocation], bytes_max: usize) {
        if crate::cache::load_cache::is_from_memory() {
            return;
        }
        let near = locations.chunk_by(|one, next| one.index.0.abs_diff(next.index.0) <= FETCH_GAP_MAX);
        let alone: Vec<_> =
            near.filter_map(|near| (near.len() == 1 && !Self::is_cached(&near[0])).then_some(&near[0])).collect();
        if alone.len() < PREFETCH_READS_MIN || self.journal.is_cached(alone[alone.len() / 2].index) {
            return;
        }
        alone.iter().for_each(|event| self.journal.prefetch_offset(event.index));
        let mut in_long_entries = Vec::new();
        for event in alone.into_iter().filter(|event| !self.journal.is_archived(event.index)) {
            let mut is_long = false;
            self.journal.prefetch(event.index, |len| {
                is_long = len >= LONG_PAYLOAD_BYTES;
                if is_long { HEAD_BYTES } else { len }
            });
            self.index.prefetch(context, event, is_long);
            in_long_entries.extend(is_long.then_some(event));
        }
        let open = |event: &EventLocation| Some((*event, LongEntry::open(&self.journal, &self.index, event.index, 1)?));
        let (mut unfinished, mut bytes): (Vec<_>, _) = (in_long_entries.into_iter().filter_map(open).collect(), 0);
        while !unfinished.is_empty() {
            unfinished.retain_mut(|(event, entry)| {
                let step = if bytes < bytes_max { entry.prefetch(event) } else { ControlFlow::Break(0) };
                bytes += step.break_value().unwrap_or_default();
                step.is_continue()
            });
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::{collections::HashMap, io, ops::Range, sync::Arc};

    use evener_core::{
        common::{ClusterId, Position},
        events::{Criteria, Criterion, DataKind, Event},
    };
    use parking_lot::Mutex;

    use super::*;
    use crate::{
        disk::{Disk, Done, MemoryDisk, Op, Space},
        events::Query,
        index::Index,
        testing::samples::{Log, SampleCommand},
    };

    /// A disk that loads any number of pages in one step.
    #[derive(Default)]
    pub(in crate::events) struct ParallelDisk {
        pub reads: Mutex<usize>,
        pub hints: Mutex<usize>,
        disk: MemoryDisk,
        cache: Mutex<Cache>,
    }

    #[derive(Default)]
    struct Cache {
        /// The steps for which reads have waited.
        steps: u32,
        /// The step with which each page is loaded.
        loaded: HashMap<(String, u64), u32>,
    }

    impl Cache {
        /// Starts to load bytes, and returns the step with which all are loaded.
        fn load(&mut self, file: &str, bytes: Range<u64>) -> u32 {
            let pages = bytes.start / 4_096..bytes.end.div_ceil(4_096);
            pages.map(|page| *self.loaded.entry((file.into(), page)).or_insert(self.steps + 1)).max().unwrap_or(0)
        }
    }

    impl Disk for ParallelDisk {
        fn submit(&self, ops: Vec<Op>, done: Done) {
            self.disk.submit(ops, done);
        }

        fn perform(&self, ops: Vec<Op>) -> io::Result<()> {
            self.disk.perform(ops)
        }

        fn read(&self, file: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
            *self.reads.lock() += 1;
            let mut cache = self.cache.lock();
            cache.steps = cache.load(file, offset..offset + len as u64).max(cache.steps);
            self.disk.read(file, offset, len)
        }

        fn is_cached(&self, file: &str, offset: u64) -> bool {
            *self.hints.lock() += 1;
            let cache = self.cache.lock();
            cache.loaded.get(&(file.into(), offset / 4_096)).is_some_and(|step| *step <= cache.steps)
        }

        fn prefetch(&self, file: &str, offset: u64, len: u64) {
            *self.hints.lock() += 1;
            self.cache.lock().load(file, offset..offset + len);
        }

        fn len(&self, file: &str) -> io::Result<Option<u64>> {
            self.disk.len(file)
        }

        fn list(&self, dir: &str) -> io::Result<Vec<String>> {
            self.disk.list(dir)
        }

        fn space(&self) -> io::Result<Space> {
            self.disk.space()
        }

        fn name(&self) -> String {
            self.disk.name()
        }
    }

    /// Reads a page of `bytes_max` from ten events with a rare tag in a log of this shape; returns the events of the
    /// page, and what was loaded for it.
    fn read_cold([entries, appends, events, bytes]: [usize; 4], bytes_max: usize) -> (usize, Cache) {
        let every = entries / 10 * appends * events;
        let mut all = (0..).map(|nth: usize| Event {
            kind: "it".into(),
            stream: Some(format!("s{}", nth % 7)),
            tags: (nth % every == appends * events * 3 / 4).then(|| "rare".into()).into_iter().collect(),
            data_kind: DataKind::Binary,
            data: vec![0; bytes],
            ..Event::default()
        });
        let mut entry = || (0..appends).map(|_| SampleCommand::Stored(all.by_ref().take(events).collect())).collect();
        let (log, disk) = (Log::new((0..entries).map(|_| (0, entry())).collect()), Arc::new(ParallelDisk::default()));
        let journal = log.journal_on(disk.clone());
        let index = Index::open(disk.clone(), ClusterId::default(), &journal).unwrap();
        assert!(index.complete_recent_part(1));
        index.write_files().unwrap();
        *disk.cache.lock() = Cache::default();
        let criteria = &Criteria(vec![Criterion { types: vec![], tags: vec!["rare".into()] }]);
        let (context, from) = (ContextId::DEFAULT, Position(0));
        let query = Query { context, from, to: None, limit: 10, criteria, stream: None, backwards: false };
        let page = EventReader::new(journal, index).read_within(&query, bytes_max).unwrap();
        (page.events.len(), std::mem::take(&mut disk.cache.lock()))
    }

    #[test]
    fn ten_scattered_events_are_read_in_a_few_steps_whatever_their_entries_are_like() {
        // The name, its postings and the locations take three, and the entries one; long ones take one
        // more for the event, and another for its append unless that is the first one.
        for (shape, steps_max) in [([500, 24, 1, 0], 4), ([60, 1, 100, 400], 5), ([60, 100, 1, 400], 6)] {
            let (events, Cache { steps, .. }) = read_cold(shape, usize::MAX);
            assert!(events == 10 && (1..=steps_max).contains(&steps), "{shape:?}: {events} in {steps} steps");
        }
    }

    #[test]
    fn p10_long_events_that_do_not_fit_into_the_page_are_not_loaded() {
        let (events, Cache { loaded, .. }) = read_cold([60, 1, 1, 100_000], 1);
        assert!(events == 1 && loaded.len() * 4_096 < 4 * 100_000, "{events} events, {} pages", loaded.len());
    }
}
