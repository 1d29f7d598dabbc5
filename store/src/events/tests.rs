use evener_core::events::{DataKind, merge::Source};
use proptest::prelude::*;

use super::*;
use crate::testing::samples::{self, Log, SampleCommand};

/// Returns a reader of the log.
fn reader(log: &Log) -> EventReader {
    EventReader::new(log.journal(), log.index())
}

/// Returns the expected event at a position of the log.
fn expected_event(log: &Log, context: u32, position: u64) -> Stored {
    let nth = usize::try_from(position).unwrap();
    let logged = &log.history[context as usize][nth];
    Stored {
        position: Position(position),
        revision: log.revision(context, nth).map(Revision),
        recorded: logged.recorded,
        event: logged.event.clone(),
    }
}

fn all(context: u32) -> Query<'static> {
    const ANY: &Criteria = &Criteria::ANY;
    Query {
        context: ContextId(context),
        from: Position(0),
        to: None,
        limit: usize::MAX,
        criteria: ANY,
        stream: None,
        backwards: false,
    }
}

/// Returns a log of events of `bytes` bytes each, `each` of them in an entry.
fn large(count: usize, each: usize, bytes: usize) -> Log {
    let data = vec![7; bytes];
    let event = Event { kind: "it".into(), data_kind: DataKind::Binary, data, ..Event::default() };
    Log::new((0..count / each).map(|_| (0, vec![SampleCommand::Stored(vec![event.clone(); each])])).collect())
}

/// Returns a log of `count` events with one of two tags alternately.
fn in_turn(count: usize) -> Log {
    let tags = |nth: usize| vec![if nth.is_multiple_of(2) { "even" } else { "odd" }.to_owned()];
    let event = |nth| Event { kind: "it".into(), tags: tags(nth), ..Event::default() };
    Log::new(vec![(0, vec![SampleCommand::Stored((0..count).map(event).collect())])])
}

#[test]
fn p10_a_page_without_matches_ends_after_a_bounded_search_and_can_be_continued() {
    // No event matches, so the journal is not read.
    let reader = EventReader::new(in_turn(2).journal(), in_turn(2 * PAGE_PROBES_MAX).index());
    let item = evener_core::events::Criterion { types: vec![], tags: vec!["even".into(), "odd".into()] };
    let criteria = Criteria(vec![item; 3]);
    for backwards in [false, true] {
        let mut query = Query { criteria: &criteria, backwards, ..all(0) };
        let mut pages = 0;
        loop {
            let page = reader.read(&query).unwrap();
            assert_eq!(page.events, []);
            pages += 1;
            if !page.more {
                break;
            }
            if backwards {
                assert!(query.to.is_none_or(|to| page.next < to), "every page makes progress");
                query.to = Some(page.next);
            } else {
                assert!(page.next > query.from, "every page makes progress");
                query.from = page.next;
            }
        }
        assert!(pages > 1, "the search took one long page");
    }
}

proptest! {
    #[test]
    fn pages_equal_a_naive_filter(
        entries in samples::entries(),
        criteria in samples::criteria(),
        stream in samples::stream(),
        backwards: bool,
        (context, from, to, limit) in (0..2_u32, 0..60_u64, proptest::option::of(0..120_u64), 1..20_usize),
    ) {
        let log = Log::new(entries);
        let reader = reader(&log);
        let known = log.history[context as usize].len() as u64;
        let end = to.unwrap_or(known).min(known);
        let mut expected: Vec<Stored> = (from..end)
            .map(|position| expected_event(&log, context, position))
            .filter(|stored| criteria.matches_event(&stored.event))
            .filter(|stored| stream.is_none() || stored.event.stream.as_deref() == stream)
            .collect();
        if backwards {
            expected.reverse();
        }
        let (context, to) = (ContextId(context), to.map(Position));
        let mut query = Query { context, from: Position(from), to, limit, criteria: &criteria, stream, backwards };
        let mut found = Vec::new();
        loop {
            let page = reader.read(&query).unwrap();
            prop_assert!(page.events.len() <= limit);
            prop_assert_eq!(page.head, Position(known));
            prop_assert!(page.events.len() == limit || !page.more, "a short page is the last one");
            found.extend(page.events);
            // All matching events before the marker were read.
            let unread = expected.get(found.len());
            if backwards {
                prop_assert!(unread.is_none_or(|event| event.position < page.next));
                prop_assert_eq!(page.marker, query.to.unwrap_or(page.head).min(page.head));
                query.to = Some(page.next);
            } else {
                prop_assert!(unread.is_none_or(|event| event.position >= page.marker));
                prop_assert!(page.marker <= page.head && page.marker <= page.next);
                query.from = page.next;
            }
            if !page.more {
                break;
            }
        }
        prop_assert_eq!(found, expected);
    }

    #[test]
    fn blocks_equal_the_log_from_any_start(
        entries in samples::entries(),
        reads in proptest::collection::vec((0..2_u32, 0..60_u64, 1..9_usize, 1..300_usize), 1..20),
    ) {
        let log = Log::new(entries);
        let reader = reader(&log);
        for (context, from, events_max, bytes_max) in reads {
            let block = reader.block(ContextId(context), Position(from), events_max, bytes_max).unwrap();
            let known = log.history[context as usize].len() as u64;
            prop_assert_eq!(block.is_empty(), from >= known);
            prop_assert!(block.len() <= events_max);
            let bytes: usize = block.iter().map(|event| event.bytes.len()).sum();
            prop_assert!(block.len() <= 1 || bytes <= bytes_max);
            let positions = from..from + block.len() as u64;
            let expected: Vec<_> = positions.map(|at| expected_event(&log, context, at)).collect();
            let found: Vec<_> = (0..block.len()).map(|nth| Stored::clone(&block.event(nth).unwrap())).collect();
            for (event, expected) in block.iter().zip(&expected) {
                let parts = event.parts().unwrap();
                assert_eq!(event.names().unwrap(), (parts.kind, parts.stream, parts.key));
                prop_assert_eq!((parts.kind, parts.data), (&*expected.event.kind, &*expected.event.data));
                prop_assert_eq!(event.tags().unwrap(), expected.event.tags.iter().collect::<Vec<_>>());
            }
            prop_assert_eq!(found, expected);
            prop_assert_eq!(block.next(), Position(from + block.len() as u64));
        }
    }

    #[test]
    fn one_event_is_found_by_its_position(entries in samples::entries(), position in 0..60_u64) {
        let log = Log::new(entries);
        let expected = (position < log.history[0].len() as u64).then(|| expected_event(&log, 0, position));
        prop_assert_eq!(reader(&log).get(ContextId(0), Position(position)).unwrap(), expected);
    }
}

#[test]
fn a_read_without_matches_returns_a_marker() {
    let reader = reader(&large(6, 2, 1));
    let page = |query: Query<'_>| reader.read(&query).unwrap();
    let nothing = Criteria(vec![evener_core::events::Criterion { types: vec!["never".into()], tags: vec![] }]);
    let found = page(Query { criteria: &nothing, ..all(0) });
    assert_eq!((found.events.len(), found.next, found.marker, found.more), (0, Position(6), Position(6), false));
    let found = page(Query { criteria: &nothing, backwards: true, ..all(0) });
    assert_eq!((found.events.len(), found.next, found.marker, found.more), (0, Position(0), Position(6), false));
    let found = page(all(7));
    assert_eq!((found.events.len(), found.next, found.marker, found.more), (0, Position(0), Position(0), false));
    // A marker beyond the head would hide future events from a condition.
    let found = page(Query { from: Position(9), ..all(0) });
    assert_eq!((found.events.len(), found.next, found.marker, found.more), (0, Position(9), Position(6), false));
    let found = page(Query { limit: 0, ..all(0) });
    assert_eq!((found.events.len(), found.next, found.marker, found.more), (0, Position(0), Position(0), true));
}

#[test]
fn a_page_has_bounded_bytes_and_events() {
    let log = large(30, 3, 300_000);
    let reader = super::tests::reader(&log);
    for backwards in [false, true] {
        let page = reader.read(&Query { backwards, ..all(0) }).unwrap();
        let bytes: usize = page.events.iter().map(|stored| stored.event.data.len()).sum();
        assert!((PAGE_BYTES_MAX..PAGE_BYTES_MAX + 300_000).contains(&(bytes + 100 * page.events.len())), "{bytes}");
        assert!(page.more);
        let next = if backwards { 30 - page.events.len() } else { page.events.len() };
        assert_eq!(page.next, Position(next as u64));
    }
    let many = super::tests::reader(&large(PAGE_EVENTS_MAX + 100, 100, 1));
    let page = many.read(&all(0)).unwrap();
    assert_eq!((page.events.len(), page.more), (PAGE_EVENTS_MAX, true));
}

#[test]
fn a_block_has_bounded_bytes_and_events_and_one_event_always_fits() {
    let reader = reader(&large(6, 3, 300_000));
    let block = reader.block(ContextId(0), Position(1), 1_000, 1_000).unwrap();
    assert_eq!((block.len(), block.next()), (1, Position(2)));
    let many = super::tests::reader(&large(3_000, 100, 1));
    let block = many.block(ContextId(0), Position(0), usize::MAX, usize::MAX).unwrap();
    assert_eq!(block.len(), BLOCK_EVENTS_MAX);
}

#[test]
fn a_cached_block_does_not_keep_the_buffer_of_its_entry() {
    let reader = reader(&large(1, 1, 100));
    let block = reader.block(ContextId(0), Position(0), 1, 1).unwrap();
    let index = reader.index.run(ContextId(0), Position(0), 1).unwrap()[0].index;
    let frames = reader.journal.read_recent(index, index.next(), 0).expect("the entry is in memory");
    assert!(!frames[0].payload.as_ptr_range().contains(&block[0].bytes.as_ptr()));
}

#[test]
fn a_block_is_fetched_once_for_all_readers() {
    let log = large(3_000, 100, 10);
    let reader = reader(&log);
    let first = |from| reader.block(ContextId(0), Position(from), 1_000, 1_000_000).unwrap().as_ptr();
    let (head, other) = (first(0), reader.clone());
    assert_eq!(head, first(0), "the same events, at the same place in memory");
    assert_eq!(other.block(ContextId(0), Position(0), 1, 1).unwrap().as_ptr(), head);
    let inside = other.block(ContextId(0), Position(500), 1_000, 1_000_000).unwrap();
    assert_eq!(inside.as_ptr(), head.wrapping_add(500));
    assert_eq!(inside.len(), BLOCK_EVENTS_MAX - 500, "the rest of the cached block");
    // A block that starts before a cached one ends where that starts.
    let later = first(2_000);
    let before = reader.block(ContextId(0), Position(1_900), 1_000, 1_000_000).unwrap();
    assert_eq!((before.len(), before.next()), (100, Position(2_000)));
    assert_eq!(first(2_000), later);
}

#[test]
fn cached_blocks_have_bounded_bytes_and_the_last_used_stay() {
    let log = large(200, 1, 250_000);
    let reader = reader(&log);
    let at = |from| reader.block(ContextId(0), Position(from), 1, 1).unwrap().as_ptr();
    let kept = at(0);
    for from in 0..200 {
        at(from);
        assert_eq!(at(0), kept, "it was just used");
        assert!(reader.blocks.bytes() <= BLOCKS_BYTES_MAX);
    }
    assert!(reader.blocks.bytes() > BLOCKS_BYTES_MAX / 2);
}

#[test]
fn an_entry_missing_from_the_journal_is_reported() {
    let log = large(3, 1, 1);
    let reader = EventReader::new(Log::default().journal(), log.index());
    let error = reader.read(&all(0)).unwrap_err();
    assert_eq!(
        error.to_string(),
        "failed to read the event at position 0: entry 1 should hold it and is not in the journal; \
         restart this node: it checks its log and rebuilds its index when it starts"
    );
    assert!(reader.block(ContextId(0), Position(1), 1, 1).is_err());
    assert!(reader.block(ContextId(0), Position(1), 1, 1).is_err(), "a second read fails too and does not wait");
}

/// The number of a merged context.
const MERGED: ContextId = ContextId(9);

/// Returns the positions that two sources have in a log, as ranges in order, and the events of their merge.
fn merge(log: &Log, cuts: [Option<usize>; 2]) -> (Vec<Source>, Vec<(Timestamp, Event)>) {
    let mut all = Vec::new();
    let mut sources = Vec::new();
    for (context, cut) in (0..).zip(cuts) {
        let history = &log.history[context as usize];
        // A source that was removed and added again has two ranges, which end and begin with an entry.
        let before = |index: usize| history.partition_point(|logged| logged.index.0 < index as u64);
        let range = |from: usize, to: Option<usize>| Source {
            context: ContextId(context),
            from: Position(from as u64),
            to: to.map(|to| Position(to as u64)),
        };
        let gap = cut.map(|index| (before(index), before(index + 4)));
        sources.push(range(0, gap.map(|(to, _)| to)));
        sources.extend(gap.map(|(_, from)| range(from, None)));
        let has = |nth: &usize| gap.is_none_or(|(to, from)| *nth < to || *nth >= from);
        all.extend((0..history.len()).filter(has).map(|nth| &history[nth]));
    }
    all.sort_by_key(|logged| logged.index);
    (sources, all.into_iter().map(|logged| (logged.recorded, logged.event.clone())).collect())
}

#[test]
fn a_merged_context_that_is_created_again_has_other_events() {
    let log = large(3, 1, 1);
    let reader = reader(&log);
    let source = |from| Source { context: ContextId(0), from: Position(from), to: None };
    let events = |from| {
        let block = reader.block(MERGED, Position(from), 9, usize::MAX).unwrap();
        (0..block.len()).map(|nth| block.event(nth).unwrap().event.id).collect::<Vec<_>>()
    };
    reader.index.set_merged([(MERGED, [source(0)].into())].into());
    let (all, last) = (events(0), events(2));
    assert_eq!((all.len(), &last[..]), (3, &all[2..]));
    reader.index.set_merged([].into());
    reader.index.set_merged([(MERGED, [source(1)].into())].into());
    assert_eq!((events(0), events(1)), (all[1..].to_vec(), all[2..].to_vec()));
}

proptest! {
    #[test]
    fn a_merged_context_has_the_events_of_its_sources_in_the_order_of_the_log(
        entries in samples::entries(),
        cuts in [proptest::option::of(0..20_usize), proptest::option::of(0..20_usize)],
        criteria in samples::criteria(),
        stream in samples::stream(),
        (from, size, limit) in (0..60_u64, 1..9_usize, 1..9_usize),
        backwards: bool,
    ) {
        let log = Log::new(entries);
        let (sources, expected) = merge(&log, cuts);
        let reader = reader(&log);
        reader.index.set_merged([(MERGED, sources.into())].into());
        prop_assert_eq!(reader.head(MERGED).0, expected.len() as u64);
        // A processor reads block after block, from any position.
        let mut next = from.min(expected.len() as u64);
        let mut read = Vec::new();
        while next < expected.len() as u64 {
            let block = reader.block(MERGED, Position(next), size, usize::MAX).unwrap();
            for nth in 0..block.len() {
                let event = block.event(nth).unwrap();
                prop_assert_eq!(event.position, Position(next + nth as u64));
                read.push((event.recorded, event.event.clone()));
            }
            prop_assert!(block.next().0 > next);
            next = block.next().0;
        }
        prop_assert_eq!(&read[..], &expected[expected.len().min(from as usize)..]);

        let wanted = |event: &Event| {
            let is_of_stream = stream.is_none_or(|stream| event.stream.as_deref() == Some(stream));
            is_of_stream && criteria.matches(&event.kind, &event.tags)
        };
        let mut matching: Vec<(u64, Event)> = (0..).zip(expected).filter(|(_, (_, event))| wanted(event))
            .map(|(nth, (_, event))| (nth, event)).collect();
        let mut query = Query { criteria: &criteria, stream, limit, backwards, ..all(MERGED.0) };
        let mut found = Vec::new();
        loop {
            let page = reader.read(&query).unwrap();
            found.extend(page.events.into_iter().map(|stored| (stored.position.0, stored.event)));
            if !page.more {
                break;
            }
            if backwards { query.to = Some(page.next) } else { query.from = page.next }
        }
        if backwards {
            matching.reverse();
        }
        prop_assert_eq!(found, matching);
    }
}
