//! Counts the reads of loads.

use std::mem::take;

use evener_core::{
    common::{ClusterId, LogIndex, Timestamp},
    erasure::{Erase, Erasure, Rules, Stage, Target},
    events::{DataKind, Event},
};

use super::*;
use crate::{
    events::{Query, Stored, prefetch::tests::ParallelDisk},
    index::Index,
    testing::samples::{Log, SampleCommand},
};

const STREAMS: usize = 500;

/// Returns a reader of interleaved streams of 20 events, in entries of this shape, whose index is in a file.
fn reader(appends: usize, events: usize) -> (EventReader, Arc<ParallelDisk>) {
    let mut all = (0..).map(|nth: usize| Event {
        kind: "it".into(),
        stream: Some((nth % STREAMS).to_string()),
        data_kind: DataKind::Binary,
        data: vec![1; 300],
        ..Event::default()
    });
    let mut entry = || (0..appends).map(|_| SampleCommand::Stored(all.by_ref().take(events).collect())).collect();
    let log = Log::new((0..20 * STREAMS / appends / events).map(|_| (0, entry())).collect());
    let disk = Arc::<ParallelDisk>::default();
    let journal = log.journal_on(disk.clone());
    let index = Index::open(disk.clone(), ClusterId::default(), &journal).unwrap();
    assert!(index.complete_recent_part(1));
    index.write_files().unwrap();
    (EventReader::new(journal, index), disk)
}

fn load(reader: &EventReader, stream: usize) -> Option<Vec<Stored>> {
    let query = Query { stream: Some(&stream.to_string()), limit: 100, ..Query::all(ContextId::DEFAULT) };
    Some(reader.read(&query).ok()?.events)
}

#[test]
fn a_warm_load_touches_no_file_and_a_cold_one_reads_about_once_for_each_event() {
    for (appends, events) in [(1, 10), (1, 500), (500, 1), (5, 100)] {
        let (reader, disk) = reader(appends, events);
        let (cache, expected) = (reader.cache(), load(&reader, 0));
        let counts = || (take(&mut *disk.reads.lock()), take(&mut *disk.hints.lock()));
        assert!(expected.iter().flatten().map(|it| it.revision.unwrap().0).eq(0..20) && counts().0 > 20);
        assert_eq!((cache.load_from_memory(|| load(&reader, 0)), counts()), (None, (0, 0)));
        assert_eq!(cache.load(|| load(&reader, 0)), expected);
        counts();
        assert_eq!((cache.load_from_memory(|| load(&reader, 0)), counts()), (Some(expected), (0, 0)));

        let load_ten =
            |first| (first..STREAMS).step_by(50).flat_map(|it| cache.load(|| load(&reader, it)).unwrap()).count();
        load_ten(40);
        counts();
        let (loaded, (reads, _)) = (load_ten(20), counts());
        assert!(loaded == 200 && 2 * reads <= 3 * loaded, "{reads} reads in entries of {appends} times {events}");
    }
}

#[test]
fn p10_a_long_load_needs_another_thread_even_if_it_is_cached() {
    let (reader, _) = reader(1, 500);
    for limit in [MEMORY_EVENTS_MAX, MEMORY_EVENTS_MAX + 1] {
        let read = || reader.read(&Query { limit, ..Query::all(ContextId::DEFAULT) }).is_ok();
        assert!(reader.cache().load(read));
        assert_eq!(reader.cache().load_from_memory(read).is_some(), limit == MEMORY_EVENTS_MAX);
    }
}

#[test]
fn p11_a_cached_event_is_erased_like_any_other() {
    let ((reader, _), mut rules, index) = (reader(1, 500), Rules::default(), LogIndex(99));
    let erased =
        || reader.cache().load(|| load(&reader, 7)).unwrap().iter().filter(|it| it.event.data.is_empty()).count();
    assert_eq!(erased(), 0);
    let (id, events, principal, reason) = Default::default();
    let request =
        Erase { id, context: "default".into(), target: Target::Stream("7".into()), events, principal, reason };
    rules.add(&Erasure { request, index, recorded: Timestamp(0), stage: Stage::Hiding }, index);
    reader.index.set_erased(rules);
    assert_eq!(erased(), 20);
}
