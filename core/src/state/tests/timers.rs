//! The races of timers that the order of the log settles.

use core::ops::Bound;

use super::*;
use crate::{
    command::RefusalReason,
    common::Position,
    erasure::{Erase, StorageChange, Target},
    events::{
        Event,
        append::{Append, Condition, Refusal},
        timer::{
            Effect, Guard, Pending, Record, Seen, record,
            renames::{RENAMES_MAX, Rename},
        },
    },
};

const OWN: ContextId = ContextId::DEFAULT;
const OUTDATED: Outcome = Outcome::Refused(RefusalReason::Outdated);

fn event(id: u128) -> Event {
    Event { id: Uuid::from_u128(id), kind: "k".into(), stream: Some("s".into()), ..Event::default() }
}

fn record_of(id: u128) -> Event {
    record::new(Uuid::from_u128(id), OWN, "key", Some((&event(1), vec![7])))
}

impl Log {
    fn with_timer() -> Self {
        let mut log = Self::of(1);
        log.state.level = FeatureLevel::TIMERS;
        assert!(matches!(log.set(100, Guard::default()), Outcome::Appended(_)));
        log
    }

    fn timed(&mut self, context: ContextId, append: Append, effect: Effect) -> Outcome {
        self.index += 1;
        let commands = vec![Command::Append(Append { timers: Some(effect.into()), ..append })];
        self.state.apply(LogIndex(self.index), &Entry { proposed: Timestamp(1), context, commands }).remove(0)
    }

    fn set(&mut self, id: u128, guard: Guard) -> Outcome {
        let steps = vec![("key".into(), Some((Timestamp(5), Record::Own(0))))];
        let append = Append { events: vec![record_of(id)], ..Append::default() };
        self.timed(ContextId::TIMERS, append, Effect::Change { context: OWN, guard, steps })
    }

    fn pending(&self) -> Option<Pending> {
        self.state.timers.get(OWN, "key")
    }

    fn seen(&self) -> Seen {
        Seen { key: "key".into(), record: self.pending().unwrap().record, as_of: LogIndex(self.index) }
    }

    fn fire(&mut self, seen: &Seen, conditions: Vec<Condition>) -> Outcome {
        self.timed(OWN, Append { events: vec![event(1)], conditions, ..Append::default() }, Effect::Fire(seen.clone()))
    }

    fn erase_events(&mut self, target: Target) -> Outcome {
        let (id, context) = (Uuid::from_u128(self.index.into()), "default".into());
        let request = Erase { id, context, target, events: 0, principal: None, reason: String::new() };
        self.apply(Command::Storage(StorageChange::Erase(request)))
    }
}

fn anything() -> Vec<Condition> {
    vec![Condition { criteria: Criteria::ANY, marker: Position(0) }]
}

#[test]
fn a_timer_fires_once_and_a_repeated_request_does_not_revive_it() {
    let mut log = Log::with_timer();
    let seen = log.seen();
    assert!(matches!(log.fire(&seen, vec![]), Outcome::Appended(_)));
    assert_eq!(log.fire(&seen, vec![]), OUTDATED);
    assert_eq!(log.set(100, Guard::default()), Outcome::AppendRefused(Refusal::Retry));
    assert_eq!((log.pending(), log.state.head(OWN)), (None, Position(1)));
}

#[test]
fn a_firing_that_a_replacement_or_a_pause_overtakes_leaves_the_timer() {
    let mut log = Log::with_timer();
    let replaced = log.seen();
    log.set(101, Guard::default());
    assert_eq!(log.fire(&replaced, vec![]), OUTDATED);
    log.apply(Command::pause_timers(true));
    assert_eq!(log.fire(&log.seen(), vec![]), OUTDATED);
    assert_eq!((log.state.timers.count(), log.state.head(OWN)), (1, Position(0)));
}

#[test]
fn a_failed_condition_ends_a_timer_and_refuses_a_change() {
    let mut log = Log::with_timer();
    log.apply(Command::Append(Append { events: vec![event(2)], ..Append::default() }));
    assert!(matches!(log.fire(&log.seen(), anything()), Outcome::AppendRefused(Refusal::Conflict { .. })));
    let refused = log.set(101, Guard { conditions: anything(), ..Guard::default() });
    assert!(matches!(refused, Outcome::AppendRefused(Refusal::Conflict { .. })));
    assert_eq!((log.pending(), log.state.head(ContextId::TIMERS)), (None, Position(1)));
}

#[test]
fn p11_a_firing_that_an_erasure_overtakes_stores_nothing() {
    for (stream, head) in [("s", 0), ("other", 1)] {
        let mut log = Log::with_timer();
        let (seen, entry) = (log.seen(), log.pending().unwrap().entry);
        log.erase_events(Target::Stream(stream.into()));
        log.fire(&seen, vec![]);
        assert_eq!((log.pending(), log.state.head(OWN)), (None, Position(head)));
        assert_eq!(log.state.storage.rules_for_reads().erases(ContextId::TIMERS, entry, &record_of(100)), head == 0);
    }
}

#[test]
fn erasing_by_age_waits_until_pending_timers_are_renewed_and_refuses_their_old_records() {
    let mut log = Log::with_timer();
    let (old, by_age) = (log.pending().unwrap(), Target::Before(Timestamp(9), LogIndex(log.index + 1)));
    assert_eq!(log.erase_events(by_age.clone()), OUTDATED);
    log.timed(
        ContextId::TIMERS,
        Append { events: vec![record_of(101)], ..Append::default() },
        Effect::Renew(OWN, log.seen()),
    );
    assert_eq!(log.erase_events(by_age), Outcome::Done);
    let steps = vec![("late".into(), Some((old.due, Record::Stored(old.record, old.entry))))];
    let late = Effect::Change { context: OWN, guard: Guard::default(), steps };
    let append = Append { events: vec![event(2)], ..Append::default() };
    assert_eq!(log.timed(OWN, append, late), Outcome::AppendRefused(Refusal::Retry));
    assert!(matches!(log.fire(&log.seen(), vec![]), Outcome::Appended(_)));
}

#[test]
fn p10_timers_max_refuses_new_keys_but_no_replacement() {
    let timers = Log::with_timer().state.timers;
    let has_room = |keys: &[&str], max| timers.has_room(OWN, keys.iter().copied(), (max, 0));
    assert!(has_room(&["key"], 1) && has_room(&["key", "new"], 2));
    assert!(!has_room(&["new"], 1) && !has_room(&["new", "other"], 2));
}

#[test]
fn timers_are_listed_from_any_key_or_place() {
    let mut schedule = crate::events::timer::Schedule::default();
    let timer = |nth: u64| Pending { due: Timestamp(1_000 - nth), record: Position(nth), entry: LogIndex(1) };
    (0..500).for_each(|nth| schedule.set(&std::format!("{:04}", 2 * nth), Some(timer(nth))));
    for nth in 0..1_000_u64 {
        let key = std::format!("{nth:04}").into();
        let count = |from| schedule.by_key(from).count() as u64;
        assert_eq!((count(Bound::Included(&key)), count(Bound::Excluded(&key))), ((1_000 - nth) / 2, (999 - nth) / 2));
        assert_eq!(schedule.by_rank(Some(&timer(nth / 2).rank())).count() as u64, nth / 2);
    }
}

#[test]
fn p10_no_context_takes_the_last_room_for_timers() {
    let mut timers = crate::events::timer::Timers::default();
    let counts = [7, 8, 9].map(ContextId).map(|context| {
        while timers.has_room(context, ["new"].into_iter(), (200, 48)) {
            let record = Position(timers.count() as u64);
            let timer = Pending { due: Timestamp(1), record, entry: LogIndex(1) };
            timers.contexts.entry(context).or_default().set(&alloc::format!("{record}"), Some(timer));
        }
        timers.contexts[&context].count()
    });
    assert_eq!(counts, [200, 24, 12]);
}

#[test]
fn an_occurrence_moves_its_timer_once_and_a_refused_one_leaves_it_for_the_reason() {
    let mut log = Log::with_timer();
    log.state.level = FeatureLevel::PROCESSES;
    let recur = Effect::Recur(log.seen(), Timestamp(5), Timestamp(9));
    let occurrence = |id| Append { events: vec![event(id)], ..Append::default() };
    assert!(matches!(log.timed(OWN, occurrence(2), recur.clone()), Outcome::Appended(_)));
    assert_eq!(log.timed(OWN, occurrence(3), recur), OUTDATED);
    assert!(matches!(log.fire(&log.seen(), anything()), Outcome::AppendRefused(_)));
    assert_eq!(log.pending().unwrap().due, Timestamp(9));
}

#[test]
fn a_processor_from_before_the_upgrade_is_presumed_to_have_processes_until_its_program_runs() {
    for has_manager in [false, true] {
        let mut log = Log::with_timer();
        log.create(OnError::SetAside);
        log.state.members.values_mut().for_each(|member| member.level = FeatureLevel::PROCESSES);
        assert_eq!(log.state.manager_news(log.processor(), has_manager), None);
        log.apply(Command::RaiseLevel(FeatureLevel::PROCESSES));
        let seen = |log: &Log| (log.state.processes[&OWN].managers.len() == 1, log.state.is_manager(log.processor()));
        assert_eq!(seen(&log), (true, false));
        let news = log.state.manager_news(log.processor(), has_manager).unwrap();
        log.apply(Command::Storage(StorageChange::Live(news)));
        assert_eq!((seen(&log), log.state.manager_news(log.processor(), false)), ((has_manager, has_manager), None));
    }
}

#[test]
fn p10_only_the_latest_deleted_processors_are_remembered() {
    let mut log = Log::with_timer();
    log.state.level = FeatureLevel::BLAME;
    for nth in 0..=crate::processor::past::DELETED_PROCESSORS_MAX {
        let name = alloc::format!("p{nth}");
        log.change(Change::Create(Definition { name: name.clone(), ..definition(OnError::SetAside) }.into()));
        assert_eq!(log.change(Change::Delete(name)), Outcome::Changed(1));
    }
    assert!(
        log.state.past.len() == crate::processor::past::DELETED_PROCESSORS_MAX && !log.state.past.contains_key("p0")
    );
}

fn rename(log: &mut Log, former: &str) -> Outcome {
    let rename = Rename { former: former.into(), current: "settled".into() };
    log.timed(OWN, Append::default(), Effect::Rename(rename))
}

#[test]
fn a_timer_is_checked_again_if_a_type_is_renamed_before_it_fires() {
    let mut log = Log::with_timer();
    let seen = log.seen();
    assert_eq!(rename(&mut log, "paid"), Outcome::Done);
    assert_eq!(log.fire(&seen, vec![]), OUTDATED);
    let seen = log.seen();
    assert_eq!(rename(&mut log, "paid"), Outcome::Done);
    assert!(matches!(log.fire(&seen, vec![]), Outcome::Appended(_)));
}

#[test]
fn p10_the_renames_of_a_context_are_limited() {
    let mut log = Log::with_timer();
    (0..RENAMES_MAX).for_each(|nth| assert_eq!(rename(&mut log, &std::format!("{nth}")), Outcome::Done));
    assert!(matches!(rename(&mut log, "more"), Outcome::Refused(RefusalReason::Limit(_))));
    assert!(matches!(rename(&mut log, &"x".repeat(513)), Outcome::Refused(RefusalReason::Invalid(_))));
    assert_eq!(rename(&mut log, "0"), Outcome::Done);
}

#[test]
fn a_change_without_steps_creates_a_schedule_only_while_older_members_would() {
    for (level, has_schedule) in [(FeatureLevel::PROCESSES, true), (FeatureLevel::SAFE_DEFAULTS, false)] {
        let mut log = Log::of(1);
        log.state.level = level;
        let nothing = Effect::Change { context: OWN, guard: Guard::default(), steps: Vec::new() };
        log.timed(ContextId::TIMERS, Append { events: vec![record_of(1)], ..Append::default() }, nothing);
        assert_eq!(log.state.timers.contexts.contains_key(&OWN), has_schedule);
    }
}
