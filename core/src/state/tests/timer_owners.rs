//! The timers of processors: their keys, their schedules, and the contexts through which they return.

use std::string::ToString;

use super::*;
use crate::{
    command::{Emit, Handled, Invalid, RefusalReason},
    common::{Position, SegmentId},
    erasure::{StorageChange, live::LiveChange},
    events::{
        Event,
        append::Append,
        context,
        timer::{Effect, Guard, Record, Seen},
    },
    state::invalid,
};

const OWN: ContextId = ContextId::DEFAULT;

/// Returns a log with an event, and with processors whose only segments the first node owns.
fn with_processors(level: FeatureLevel, names: &[&str]) -> Log {
    let mut log = Log::of(1);
    log.state.level = level;
    let events = vec![Event { id: Uuid::from_u128(1), kind: "k".into(), ..Event::default() }];
    log.apply(Command::Append(Append { events, ..Append::default() }));
    for name in names {
        let (handler, segments) = (Handler::Exec("true".into()), 1);
        let definition = Definition { name: name.to_string(), handler, segments, ..definition(OnError::SetAside) };
        assert_eq!(log.change(Change::Create(definition.into())), Outcome::Changed(1));
        assert_eq!(log.change(Change::Claim(name.to_string(), SegmentId(0), NodeId(1))), Outcome::Changed(1));
    }
    log
}

/// Lets a processor set the timer "key" for the first event, without passing that event.
fn set(log: &mut Log, name: &str, due: u64, record: fn(Position, LogIndex) -> Record) -> Outcome {
    let steps = vec![("key".into(), Some((Timestamp(due), record(Position(log.index), LogIndex(log.index)))))];
    let timers = Some(Effect::Change { context: OWN, guard: Guard::default(), steps }.into());
    let (processor, segment, at) = (log.state.id_of(name).unwrap(), SegmentId(0), Position(0));
    let handled = Handled::InOrder { segment, epoch: epoch_of(log, name), position: at, after: at, next: at };
    let append = Append { timers, checked_to: log.state.head(OWN), ..Append::default() };
    log.apply(Command::Emit(Emit { node: NodeId(1), session: log.session(1).unwrap(), processor, handled, append }))
}

fn epoch_of(log: &Log, name: &str) -> crate::common::Epoch {
    log.state.processor(name).unwrap().segments[&SegmentId(0)].claim.epoch
}

fn due(log: &Log) -> u64 {
    log.state.timers.get(OWN, "key").unwrap().due.0
}

#[test]
fn a_processor_that_loses_the_race_for_a_key_gets_a_new_epoch_until_the_owner_is_deleted() {
    let mut log = with_processors(FeatureLevel::SAFE_DEFAULTS, &["a", "b"]);
    set(&mut log, "a", 1, Record::Stored);
    set(&mut log, "a", 2, Record::Stored);
    let before = epoch_of(&log, "b");
    assert_eq!(set(&mut log, "b", 3, Record::Stored), Outcome::Refused(RefusalReason::Fenced));
    assert_eq!((due(&log), epoch_of(&log, "b") > before), (2, true));
    log.change(Change::Delete("a".into()));
    set(&mut log, "b", 4, Record::Stored);
    assert_eq!((due(&log), log.state.timer_owners.len()), (4, 1));
    let record = log.state.timers.get(OWN, "key").unwrap().record;
    let timers = Some(Effect::Fire(Seen { key: "key".into(), record, as_of: LogIndex(log.index) }).into());
    log.apply(Command::Append(Append { timers, ..Append::default() }));
    assert_eq!(log.state.timer_owners.len(), 0);
}

#[test]
fn an_older_log_lets_a_processor_replace_any_timer() {
    let mut log = with_processors(FeatureLevel::BLAME, &["a", "b"]);
    set(&mut log, "a", 1, Record::Stored);
    set(&mut log, "b", 2, Record::Stored);
    assert_eq!((due(&log), log.state.timer_owners.len()), (2, 0));
}

#[test]
fn a_timer_that_continues_a_schedule_repeats_no_occurrence_that_has_fired_meanwhile() {
    let mut log = with_processors(FeatureLevel::SAFE_DEFAULTS, &["a"]);
    set(&mut log, "a", 20, Record::Stored);
    set(&mut log, "a", 10, Record::Continuing);
    assert_eq!(due(&log), 20);
}

#[test]
fn a_merged_context_keeps_the_source_to_which_a_manager_emits() {
    for level in [FeatureLevel::BLAME, FeatureLevel::SAFE_DEFAULTS] {
        let mut log = with_processors(level, &[]);
        let merge =
            |sources: &[&str]| Change::MergeContexts("all".into(), sources.iter().map(|&it| it.into()).collect());
        log.change(Change::CreateContext("shop".into()));
        log.change(merge(&["default", "shop"]));
        log.change(Change::Create(Definition { context: context::of("all"), ..definition(OnError::SetAside) }.into()));
        let id = log.processor().id;
        log.apply(Command::Storage(StorageChange::Live(LiveChange::Manages(id))));
        assert_eq!(log.change(merge(&["default"])), Outcome::Changed(1));
        let refused = invalid(Invalid::SourceOfManager { name: "default".into(), processor: "p".into() });
        let is_refused = log.change(merge(&["shop"])) == refused;
        assert_eq!([is_refused, log.state.receives_own_timers(id)], [level == FeatureLevel::SAFE_DEFAULTS; 2]);
    }
}
