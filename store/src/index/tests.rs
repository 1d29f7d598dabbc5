mod listing;

use evener_core::{
    common::{ClusterId, ContextId, Position, Revision},
    events::{Criteria, Criterion, Event, append::History},
};
use proptest::prelude::*;
use uuid::Uuid;

use super::{files::Sizes, *};
use crate::{
    disk::{Disk, DiskImage, FaultyDisk, MemoryDisk, Op},
    encoding::payload::encode_entry,
    events::{EventReader, history::HistorySearch},
    journal::Journal,
    testing::samples::{self, Log},
};

const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(7));
/// Small files that are merged often.
const SIZES: Sizes = Sizes { part_events: 3, merged_files: 3, filter_bytes_max: FILTER_BYTES_MAX };

/// Returns the index of the log as a start builds it, most of it in files, and its disk.
fn in_files(log: &Log) -> (Index, Arc<dyn Disk>, Journal) {
    let (disk, journal): (Arc<dyn Disk>, _) = (Arc::new(MemoryDisk::new()), log.journal());
    let index = open_small(disk.clone(), CLUSTER, &journal).unwrap();
    index.write_files().unwrap();
    (index, disk, journal)
}

/// Returns the locations of all events from `from`.
fn run_to_head(index: &Index, context: ContextId, from: Position) -> Vec<EventLocation> {
    let mut locations = Vec::new();
    loop {
        let next = locations.last().map_or(from, |last: &EventLocation| last.position.next());
        match index.run(context, next, usize::MAX).unwrap() {
            more if more.is_empty() => return locations,
            more => locations.extend(more),
        }
    }
}

/// Returns all locations of the wanted events, selected in steps of `max`.
fn selected(index: &Index, wanted: &Wanted<'_>, from: u64, to: u64, max: usize) -> Vec<EventLocation> {
    let (mut from, mut to, mut locations) = (Position(from), Position(to).min(index.head(wanted.context)), Vec::new());
    while from < to {
        let found = index.select(wanted, from, to, max).unwrap();
        let moved = if wanted.backwards { found.reached < to } else { found.reached > from };
        assert!(moved, "a step makes progress");
        assert!(found.locations.len() <= max);
        if wanted.backwards {
            to = found.reached;
        } else {
            from = found.reached;
        }
        locations.extend(found.locations);
    }
    locations
}

/// Returns the last match at or after `from`, in as many search steps as needed.
fn last_match(view: &IndexView<'_>, context: ContextId, item: &Criterion, from: Position) -> Option<Position> {
    let mut to = view.head(context);
    while from < to {
        let step = view.search_backward(context, item, from, to).unwrap();
        if step.found.is_some() {
            return step.found;
        }
        assert!(step.reached < to && step.probes > 0, "a step makes progress");
        to = step.reached;
    }
    None
}

proptest! {
    #[test]
    fn the_selection_equals_a_naive_filter(
        entries in samples::entries(),
        criteria in samples::criteria(),
        stream in samples::stream(),
        backwards: bool,
        (context, from, to, max) in (0..2_u32, 0..60_u64, 0..120_u64, 1..9_usize),
    ) {
        let log = Log::new(entries);
        let wanted = Wanted { context: ContextId(context), criteria: &criteria, stream, backwards };
        let history = log.history[context as usize].iter().zip(0..);
        let mut expected: Vec<u64> = history
            .filter(|(logged, at)| {
                (from..to).contains(at)
                    && criteria.matches_event(&logged.event)
                    && stream.is_none_or(|stream| logged.event.stream.as_deref() == Some(stream))
            })
            .map(|(_, at)| at)
            .collect();
        if backwards {
            expected.reverse();
        }
        for index in [log.index(), in_files(&log).0] {
            let found: Vec<u64> =
                selected(&index, &wanted, from, to, max).iter().map(|location| location.position.0).collect();
            prop_assert_eq!(&found, &expected);
        }
    }

    #[test]
    fn an_event_is_found_at_its_location(
        entries in samples::entries(),
        (context, from, is_in_files) in (0..2_u32, 0..50_u64, any::<bool>()),
    ) {
        let log = Log::new(entries);
        let index = if is_in_files { in_files(&log).0 } else { log.index() };
        let history = &log.history[context as usize];
        let run = run_to_head(&index, ContextId(context), Position(from));
        prop_assert_eq!(run.len(), history.len().saturating_sub(usize::try_from(from).unwrap()));
        for (at, location) in (from..).zip(run) {
            let logged = &history[usize::try_from(at).unwrap()];
            let payload = log.payload(location.index);
            let (command, nth) = (location.command as usize, location.nth as usize);
            let payload = crate::encoding::payload::Payload::parse(&payload).unwrap();
            let event = payload.events(command).unwrap().unwrap().decode(nth).unwrap();
            prop_assert_eq!(&event, &logged.event);
            let found = (location.position.0, location.index, location.recorded);
            prop_assert_eq!(found, (at, logged.index, logged.recorded));
            let named = event.stream.as_deref().map(|stream| (stream, Position(at)));
            let revision = index.revisions(ContextId(context), [named].into_iter()).unwrap()[0];
            prop_assert_eq!(revision, log.revision(context, usize::try_from(at).unwrap()).map(Revision));
        }
    }

    #[test]
    fn a_view_answers_like_a_naive_history_of_its_moment(
        entries in samples::entries(),
        moment in 0..40_usize,
        item in samples::criterion(),
        stream in samples::stream(),
        (context, from, part_events) in (0..2_u32, 0..60_u64, 1..50_usize),
    ) {
        let log = Log::new(entries);
        let (journal, nothing) = (log.journal(), Log::default().journal());
        let index = open_small(Arc::new(MemoryDisk::new()), CLUSTER, &nothing).unwrap();
        let index = index.with_journal(journal.clone());
        let mut view = index.view();
        for (nth, (at, recorded, entry, outcomes)) in log.entries.iter().enumerate() {
            index.apply(*at, *recorded, entry, &encode_entry(entry), outcomes);
            if nth < moment {
                view = index.view();
            }
            if index.complete_recent_part(part_events) && nth % 2 == 0 {
                index.write_files().unwrap();
            }
        }
        let applied = log.entries.iter().take(moment);
        let seen: u64 = applied.map(|(.., entry, outcomes)| stored(entry, outcomes, context)).sum();
        let history = &log.history[context as usize][..usize::try_from(seen).unwrap()];
        let context = ContextId(context);
        prop_assert_eq!(view.head(context), Position(seen));
        let matches = |event: &Event| item.matches(&event.kind, &event.tags);
        let last = history.iter().zip(0..).filter(|(logged, at)| *at >= from && matches(&logged.event)).last();
        prop_assert_eq!(
            last_match(&view, context, &item, Position(from)),
            last.map(|(_, at)| Position(at))
        );
        let stream = stream.unwrap_or("order-1");
        let events = history.iter().filter(|logged| logged.event.stream.as_deref() == Some(stream)).count() as u64;
        prop_assert_eq!(view.stream_head(context, stream).unwrap(), events.checked_sub(1).map(Revision));
        for (logged, at) in log.history[context.0 as usize].iter().zip(0..) {
            let expected: Vec<_> = (at < seen).then_some(Position(at)).into_iter().collect();
            prop_assert_eq!(with_id(&view, context, logged.event.id), expected);
        }
        prop_assert_eq!(with_id(&view, context, Uuid::from_u128(5)), []);
        let ids: Vec<_> = history.iter().map(|logged| logged.event.id).collect();
        prop_assert_eq!(view.may_have_ids(context, &ids), vec![true; ids.len()]);
        let absent: Vec<_> = (0..100).map(|nth| Uuid::from_u128(u128::MAX - nth)).collect();
        prop_assert!(view.may_have_ids(context, &absent).into_iter().filter(|may| *may).count() < 30);
    }

    #[test]
    fn apply_results_and_payloads_build_the_same_index_as_apply(entries in samples::entries()) {
        let log = Log::new(entries);
        let (applied, rebuilt) = (log.index(), Index::default());
        for (index, recorded, entry, outcomes) in &log.entries {
            let (first, accepted, _) = samples::accepted(outcomes);
            rebuilt.apply_accepted(*index, *recorded, first, &accepted, &encode_entry(entry)).unwrap();
        }
        for context in [ContextId(0), ContextId(1)] {
            let run = |index: &Index| index.run(context, Position(0), usize::MAX).unwrap();
            prop_assert_eq!(run(&rebuilt), run(&applied));
            for logged in &log.history[context.0 as usize] {
                let id = logged.event.id;
                let found = |index: &Index| with_id(&index.view(), context, id);
                prop_assert_eq!(found(&rebuilt), found(&applied));
            }
        }
        // The log can be replayed from an older checkpoint.
        for (index, recorded, entry, outcomes) in &log.entries {
            rebuilt.apply(*index, *recorded, entry, &encode_entry(entry), outcomes);
        }
        prop_assert_eq!(rebuilt.head(ContextId(0)), applied.head(ContextId(0)));
    }
}

fn stored(entry: &Entry, outcomes: &[Outcome], context: u32) -> u64 {
    let appended = outcomes.iter().filter_map(|outcome| match outcome {
        Outcome::Appended(at) if !at.repeated => Some(at.next.0 - at.first.0),
        _ => None,
    });
    if entry.context.0 == context { appended.sum() } else { 0 }
}

/// Returns a log of `count` events, each in its own entry, with tags from `tags`.
fn one_by_one(count: u64, tags: impl Fn(u64) -> Vec<String>) -> Log {
    let event = |nth| Event { kind: "it".into(), tags: tags(nth), ..Default::default() };
    Log::new((0..count).map(|nth| (0, vec![samples::SampleCommand::Stored(vec![event(nth)])])).collect())
}

#[test]
fn tags_that_never_coincide_cost_many_short_searches() {
    let log = one_by_one(3 * PROBES_MAX as u64, |nth| vec![if nth % 2 == 0 { "even" } else { "odd" }.to_owned()]);
    let index = log.index();
    let item = Criterion { types: vec![], tags: vec!["even".into(), "odd".into()] };
    let criteria = Criteria(vec![item.clone()]);
    for backwards in [false, true] {
        let wanted = Wanted { context: ContextId::DEFAULT, criteria: &criteria, stream: None, backwards };
        let step = index.select(&wanted, Position(0), Position(u64::MAX), 10).unwrap();
        let head = index.head(ContextId::DEFAULT);
        assert!(step.locations.is_empty());
        assert!(Position(0) < step.reached && step.reached < head, "a step ends before the end of the range: {step:?}");
        assert_eq!(selected(&index, &wanted, 0, u64::MAX, 10), []);
    }
    assert_eq!(last_match(&index.view(), ContextId::DEFAULT, &item, Position(0)), None);
}

#[test]
fn files_that_were_written_during_a_long_merge_are_merged_later() {
    let (log, merged) = (one_by_one(27, |_| vec![]), u64::try_from(SIZES.merged_files).unwrap());
    let nothing = Log::default().journal();
    let index = open_small(Arc::new(MemoryDisk::new()), CLUSTER, &nothing).unwrap();
    let index = index.with_journal(log.journal());
    for (at, recorded, entry, outcomes) in &log.entries {
        index.apply(*at, *recorded, entry, &encode_entry(entry), outcomes);
        assert!(index.complete_recent_part(1));
    }
    index.write_files().unwrap();
    assert_eq!(27, merged.pow(3), "so one file remains");
    assert_eq!(index.0.parts.read().complete.len(), 1);
}

#[test]
fn large_filters_are_freed_by_a_merge_and_searches_that_began_before_it_find_everything() {
    let events = || samples::SampleCommand::Stored(vec![Event { stream: Some("s".into()), ..Event::default() }; 200]);
    let (log, nothing) = (Log::new((0..27).map(|_| (0, vec![events()])).collect()), Log::default().journal());
    let index = open_small(Arc::new(MemoryDisk::new()), CLUSTER, &nothing).unwrap();
    let (index, mut before) = (index.with_journal(log.journal()), Arc::default());
    for (at, recorded, entry, outcomes) in &log.entries {
        index.apply(*at, *recorded, entry, &encode_entry(entry), outcomes);
        assert!(index.complete_recent_part(1));
        before = index.0.parts.read().complete.clone();
        index.write_files().unwrap();
    }
    let after = index.0.parts.read().complete.clone();
    let ids: Vec<_> = log.history[0].iter().map(|logged| tables::id_key::WantedId::new(logged.event.id)).collect();
    for (parts, has_filters) in [(before, false), (after, true)] {
        let first = parts[0].file_context(ContextId::DEFAULT).unwrap();
        assert_eq!(first.has_filters(), has_filters);
        let (mut found, mut flags) = (Vec::new(), vec![false; ids.len()]);
        for part in parts.iter().filter_map(|part| part.context(ContextId::DEFAULT)) {
            part.with_ids(&ids, &mut found).unwrap();
        }
        assert!(found.into_iter().eq((0..).map(Position).enumerate().take(ids.len())));
        first.flag_ids(&ids, &mut flags);
        assert_eq!(flags, vec![true; ids.len()]);
        let stream = Name::new(NameKind::Stream, "s");
        assert_eq!(first.stream_events(&stream, &(Position(0)..first.head())).unwrap(), Some(first.head().0));
    }

    // Threads that must not wait leave long searches without filters to others.
    let (ids, quick): (Vec<_>, _) = (log.history[0].iter().map(|it| it.event.id).collect(), index.without_repairs());
    let found = |index: &Index, count| index.view().with_ids(ContextId::DEFAULT, &ids[..count]).map(|it| it.len()).ok();
    let CompletePart::File(file) = index.0.parts.read().complete[0].clone() else { panic!("it was written") };
    file.unload_filters();
    assert_eq!([found(&quick, 1), found(&quick, 100), found(&index, 100)], [Some(1), None, Some(100)]);
    index.write_files().unwrap();
    assert_eq!(found(&quick, 100), Some(100), "filters that could not be loaded are loaded later");
}

#[test]
fn p10_filters_stay_within_their_budget_and_every_id_is_found_without_them() {
    let events = || samples::SampleCommand::Stored(vec![Event { stream: Some("s".into()), ..Event::default() }; 200]);
    let (log, nothing) = (Log::new((0..26).map(|_| (0, vec![events()])).collect()), Log::default().journal());
    let (disk, sizes): (Arc<dyn Disk>, _) = (Arc::new(MemoryDisk::new()), Sizes { filter_bytes_max: 3_000, ..SIZES });
    let open = |journal| Index::open_with(disk.clone(), CLUSTER, journal, sizes, &Compaction::default()).unwrap();
    let journal = log.journal();
    let index = open(&nothing).with_journal(journal.clone());
    for (at, recorded, entry, outcomes) in &log.entries {
        index.apply(*at, *recorded, entry, &encode_entry(entry), outcomes);
        assert!(index.complete_recent_part(1));
        index.write_files().unwrap();
        assert!(filter_bytes(&index).0 <= 3_000, "{:?}", filter_bytes(&index));
    }
    let ids: Vec<_> = log.history[0].iter().map(|logged| logged.event.id).collect();
    let check = |index: Index| {
        let (loaded, all) = filter_bytes(&index);
        assert!((1_000..=3_000).contains(&loaded) && all > 6_000, "{loaded} of {all} bytes");
        assert_eq!(index.without_repairs().view().with_ids(ContextId::DEFAULT, &ids).unwrap().len(), ids.len());
        assert_eq!(index.view().stream_head(ContextId::DEFAULT, "s").unwrap(), Some(Revision(26 * 200 - 1)));
    };
    check(index);
    check(open(&journal));
}

#[test]
fn files_are_merged_only_if_the_disk_has_space_and_a_failed_write_leaves_no_file() {
    let (log, disk) = (one_by_one(27, |_| vec![]), MemoryDisk::new());
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let index = open_small(shared.clone(), CLUSTER, &log.journal()).unwrap();
    let written = files_on(&shared);
    let used = written.iter().map(|(_, bytes)| bytes).sum::<u64>();
    disk.set_capacity(Some(used + 4 * written[0].1));
    index.write_files().unwrap();
    assert_eq!(files_on(&shared), written);

    let nothing = Log::default().journal();
    let disk = MemoryDisk::new();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let index = open_small(shared.clone(), CLUSTER, &nothing).unwrap().with_journal(log.journal());
    for (at, recorded, entry, outcomes) in &log.entries {
        index.apply(*at, *recorded, entry, &encode_entry(entry), outcomes);
    }
    assert!(index.complete_recent_part(1));
    disk.set_capacity(Some(1));
    assert_eq!(index.write_files().unwrap_err().kind(), std::io::ErrorKind::StorageFull);
    assert_eq!(files_on(&shared), []);
    disk.set_capacity(None);
    index.write_files().unwrap();
    assert_eq!(files_on(&shared).len(), 2, "a file and its catalog");
}

#[test]
fn events_missing_before_an_apply_result_are_reported() {
    let log = one_by_one(3, |_| vec![]);
    let index = Index::default();
    let (at, recorded, entry, _) = &log.entries[2];
    let error = index.apply_accepted(*at, *recorded, Position(2), &[0], &encode_entry(entry)).unwrap_err();
    assert_eq!(
        error.to_string(),
        "failed to index entry 4: its events begin at position 2 of context 0, but the index ends at 0: \
         the events between are missing"
    );
    let error = index.apply_accepted(*at, *recorded, Position(0), &[1], &encode_entry(entry)).unwrap_err();
    assert!(matches!(error, ApplyError::Payload { .. }), "{error:?}");
    assert_eq!(index.head(ContextId::DEFAULT), Position(0), "nothing was added");
}

/// Returns everything that can be asked about the events of the log.
fn answers(log: &Log, index: &Index, journal: &Journal) -> String {
    let reader = EventReader::new(journal.clone(), index.clone());
    let history = HistorySearch::new(&reader, usize::MAX);
    let mut answers = String::new();
    for context in [ContextId(0), ContextId(1)] {
        answers += &format!("{:?}\n", run_to_head(index, context, Position(0)));
        for (logged, at) in log.history[context.0 as usize].iter().zip(0..) {
            let Event { id, kind, stream, tags, .. } = &logged.event;
            let item = Criterion { types: vec![kind.clone()], tags: tags.clone() };
            let named = stream.as_deref().map(|stream| (stream, Position(at)));
            answers += &format!(
                "{:?} {:?} {:?} {:?}\n",
                history.event_id(context, *id),
                history.last_match(context, &item, Position(at)),
                history.stream_head(context, stream.as_deref().unwrap_or_default()),
                index.revisions(context, [named].into_iter()).unwrap(),
            );
        }
    }
    history.checked(answers).unwrap()
}

#[test]
fn p2_a_history_that_cannot_be_read_is_an_error() {
    let log = one_by_one(20, |_| vec!["a".into()]);
    let disk = Arc::new(FaultyDisk::new(DiskImage::default(), Arc::new(|job| job())));
    let journal = log.journal();
    let index = open_small(disk.clone(), CLUSTER, &journal).unwrap();
    let reader = EventReader::new(journal, index);
    let history = HistorySearch::new(&reader, usize::MAX);
    let item = Criterion { types: vec![], tags: vec!["a".into()] };
    assert_eq!(history.last_match(ContextId::DEFAULT, &item, Position(0)).unwrap().0, Position(19));
    history.checked(()).unwrap();
    drop(disk.kill());
    let id = log.history[0][0].event.id;
    assert_eq!(history.event_id(ContextId::DEFAULT, id), None);
    history.checked(()).unwrap_err();
}

/// Returns the index files on a disk and their lengths.
fn files_on(disk: &Arc<dyn Disk>) -> Vec<(String, u64)> {
    let names = disk.list("index").unwrap().into_iter().map(|name| format!("index/{name}"));
    names.map(|name| (name.clone(), disk.len(&name).unwrap().unwrap())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// The bytes are changed while the index is open, or before the next start.
    #[test]
    fn p8_a_damaged_index_file_is_found_and_built_again(
        entries in samples::entries(),
        (file, at, bit, len) in (any::<prop::sample::Index>(), any::<prop::sample::Index>(), 0..8_u32, 1..5_000_usize),
        lacks_last in any::<bool>(),
    ) {
        let log = Log::new(entries);
        let (index, disk, journal) = in_files(&log);
        let expected = answers(&log, &index, &journal);
        let files = files_on(&disk);
        prop_assume!(!files.is_empty());
        let (file, bytes) = &files[file.index(files.len())];
        let at = at.index(*bytes as usize) as u64;
        let len = len.min((*bytes - at) as usize);
        let changed = disk.read(file, at, len).unwrap().into_iter().map(|byte| byte ^ (1_u8 << bit)).collect::<Vec<_>>();
        disk.perform(vec![Op::Write { file: file.clone(), offset: at, bytes: changed.into() }]).unwrap();
        prop_assert_eq!(&answers(&log, &index, &journal), &expected);
        drop(index);
        // After a kill, the start has to write the last file again, and reads the earlier ones for it.
        if lacks_last && let Some((last, _)) = files_on(&disk).pop() {
            disk.perform(vec![Op::Remove { file: last }]).unwrap();
        }
        let again = open_small(disk, CLUSTER, &journal).unwrap();
        prop_assert_eq!(&answers(&log, &again, &journal), &expected);
    }

    #[test]
    fn p8_a_start_uses_only_index_files_of_its_log(entries in samples::entries(), others in samples::entries()) {
        let (log, other) = (Log::new(entries), Log::new(others));
        let (_, disk, _) = in_files(&other);
        let journal = log.journal();
        let cluster = ClusterId(Uuid::from_u128(8));
        let index = open_small(disk.clone(), cluster, &journal).unwrap();
        let expected = answers(&log, &log.index(), &journal);
        prop_assert_eq!(&answers(&log, &index, &journal), &expected);
        let files = files_on(&disk);
        drop(index);
        let again = open_small(disk.clone(), cluster, &journal).unwrap();
        prop_assert_eq!(files_on(&disk), files, "a second start builds nothing");
        prop_assert_eq!(&answers(&log, &again, &journal), &expected);
    }
}

#[test]
fn p8_an_index_file_of_another_range_is_built_again() {
    let log = one_by_one(12, |nth| vec![nth.to_string()]);
    let (disk, journal): (Arc<dyn Disk>, _) = (Arc::new(MemoryDisk::new()), log.journal());
    drop(open_small(disk.clone(), CLUSTER, &journal).unwrap());
    let (files, expected) = (files_on(&disk), answers(&log, &log.index(), &journal));
    for (from, to) in [(2, 4), (4, 2)] {
        disk.perform(vec![Op::Rename { from: files[from].0.clone(), to: files[to].0.clone() }]).unwrap();
        let index = open_small(disk.clone(), CLUSTER, &journal).unwrap();
        assert_eq!(files_on(&disk), files);
        assert_eq!(answers(&log, &index, &journal), expected);
    }
}

#[test]
fn p8_a_reader_of_a_damaged_file_does_not_read_its_replacement() {
    let log = one_by_one(12, |nth| vec![nth.to_string()]);
    let ((index, disk, journal), mut levels) = (in_files(&log), Vec::new());
    let held = index.0.parts.read().complete.clone();
    for part in held.iter() {
        let CompletePart::File(part) = part else { continue };
        let file = file::file_name(part.contents.first, part.contents.next);
        disk.perform(vec![Op::Write { file, offset: 0, bytes: vec![0xaa; 16].into() }]).unwrap();
        let mut offset = 0;
        while let (bytes @ 1.., _) = index.scrub(offset).unwrap() {
            offset += bytes;
        }
        assert_eq!(verify_files(&*disk).unwrap().2.len(), 0);
        assert!(part.verify().is_err(), "level {}", part.contents.level);
        levels.push(part.contents.level);
    }
    assert!(levels.contains(&0) && levels.contains(&1), "{levels:?}");
    assert_eq!(answers(&log, &index, &journal), answers(&log, &log.index(), &journal));
}

#[test]
fn p8_writing_a_part_repairs_the_files_with_its_earlier_revisions() {
    let event = Event { kind: "it".into(), stream: Some("one".into()), ..Default::default() };
    let log = Log::new((0..4).map(|_| (0, vec![samples::SampleCommand::Stored(vec![event.clone()])])).collect());
    let (index, _, journal) = in_files(&log);
    let CompletePart::File(earlier) = index.0.parts.read().complete[0].clone() else { panic!("it is in memory") };
    earlier.retire();
    assert!(index.complete_recent_part(1));
    index.write_complete_parts().unwrap();
    assert_eq!(answers(&log, &index, &journal), answers(&log, &log.index(), &journal));
}

#[test]
fn an_event_that_repeats_a_tag_is_found_once() {
    let criteria = Criteria(vec![Criterion { types: vec![], tags: vec!["0".into()] }]);
    let wanted = Wanted { context: ContextId::DEFAULT, criteria: &criteria, stream: None, backwards: false };
    for tags in [3_u32, 12] {
        // The last tag repeats the first one.
        let log = one_by_one(10, |_| (0..tags).map(|nth| (nth % (tags - 1)).to_string()).collect());
        for index in [log.index(), in_files(&log).0] {
            let found = selected(&index, &wanted, 0, u64::MAX, 100);
            let positions: Vec<u64> = found.iter().map(|location| location.position.0).collect();
            assert_eq!(positions, Vec::from_iter(0..10_u64), "{tags} tags");
        }
    }
}

#[test]
fn p10_a_query_that_must_not_wait_fails_instead_of_repairing_a_file() {
    let log = one_by_one(12, |nth| vec![nth.to_string()]);
    let (index, disk, _) = in_files(&log);
    let file = files_on(&disk).remove(0).0;
    disk.perform(vec![Op::Write { file, offset: 0, bytes: vec![0xff; 8].into() }]).unwrap();
    let first = |index: &Index| index.run(ContextId::DEFAULT, Position(0), 1);
    first(&index.without_repairs()).unwrap_err();
    assert_eq!(first(&index).unwrap(), first(&index.without_repairs()).unwrap());
}

#[test]
fn p10_a_part_with_too_many_names_is_completed_however_few_its_events_are() {
    let event = |nth| Event { tags: (0..1_024).map(|tag| format!("{nth}.{tag}")).collect(), ..Event::default() };
    let stored = |nth| samples::SampleCommand::Stored(vec![event(nth)]);
    let log = Log::new((0..PART_NAMES / 1_024).map(|nth| (0, vec![stored(nth)])).collect());
    let index = Index::open(Arc::new(MemoryDisk::new()), CLUSTER, &Log::default().journal()).unwrap();
    for (at, recorded, entry, outcomes) in &log.entries {
        assert!(!index.complete_recent_part(usize::MAX));
        index.apply(*at, *recorded, entry, &[], outcomes);
    }
    assert!(index.recent_names() >= PART_NAMES && index.complete_recent_part(usize::MAX));
    assert_eq!(index.recent_names(), 0);
}

fn open_small(disk: Arc<dyn Disk>, cluster: ClusterId, journal: &Journal) -> io::Result<Index> {
    Index::open_with(disk, cluster, journal, SIZES, &Compaction::default())
}

/// Returns the events that may have this id: the one that has it, and seldom others.
fn with_id(view: &IndexView<'_>, context: ContextId, id: Uuid) -> Vec<Position> {
    view.with_ids(context, &[id]).unwrap().into_iter().map(|(_, position)| position).collect()
}

/// Returns the bytes of the filters that are in memory, and of all filters.
fn filter_bytes(index: &Index) -> (u64, u64) {
    index.written().iter().fold((0, 0), |(loaded, all), file| {
        let is_loaded = file.contexts.iter().all(|context| context.has_filters());
        (loaded + if is_loaded { file.filter_bytes() } else { 0 }, all + file.filter_bytes())
    })
}
