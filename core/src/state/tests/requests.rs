//! The bounds and the audit of erasures, and what a deleted context leaves behind.

use super::*;
use crate::{
    access::{AccessChange, AccessToken, Grant, Role},
    command::RefusalReason,
    common::Position,
    erasure::{
        COMPLETED_KEPT, Erase, Erasure, Safeguards, Stage, StorageChange, Target,
        requests::{ERASURES_PENDING_MAX, ErasurePlan, Mark, RequestsChange, Selector},
    },
    events::{context, tail::Tail},
};

const OUTDATED: Outcome = Outcome::Refused(RefusalReason::Outdated);

fn with_tenant(level: FeatureLevel) -> Log {
    let mut log = Log::of(1);
    log.state.level = level;
    log.change(Change::CreateContext("tenant".into()));
    for (nth, names) in [&["tenant"][..], &["default", "tenant"], &[]].into_iter().enumerate() {
        let contexts = names.iter().map(|name| String::from(*name)).collect();
        let grant = Grant { roles: [Role::Read].into(), contexts, processor: None };
        let token =
            AccessToken { name: std::format!("t{nth}"), grant, rate: None, created: Timestamp(0), expires: None };
        log.apply(Command::Access(AccessChange::CreateToken([nth as u8; 32], token)));
    }
    log
}

fn prepare(log: &Log, selector: Selector) -> Erase {
    let (prepared, range, deletes) = (LogIndex(log.index + 1), Position(0)..Position(3), selector == Selector::Context);
    let plan = ErasurePlan {
        selector,
        mark: Mark::default(),
        prepared,
        range,
        before: prepared,
        ids: vec![],
        deletes,
        spared: 0,
    };
    let (id, target) = (Uuid::from_u128(log.index.into()), Target::Planned(plan.into()));
    Erase { id, context: "tenant".into(), target, events: 0, principal: None, reason: "r".into() }
}

fn erase(log: &mut Log, request: &Erase) -> Outcome {
    log.apply(Command::Storage(StorageChange::Erase(request.clone())))
}

fn set_head(log: &mut Log, head: u64) {
    log.state.contexts.get_mut(&context::of("tenant")).unwrap().tail = Tail::of(Position(head), []);
}

/// Returns the number of contexts that each token names.
fn grants(log: &Log) -> Vec<(&str, usize)> {
    log.state.access.tokens.values().map(|token| (token.name.as_str(), token.grant.contexts.len())).collect()
}

#[test]
fn p10_erasures_are_listed_and_limited_until_they_are_audited_and_a_late_repetition_is_refused() {
    let log = &mut with_tenant(FeatureLevel::SAFEGUARDS);
    let first = prepare(log, Selector::Stream("s".into()));
    erase(log, &first);
    log.state.storage.erasures[0].stage = Stage::Complete(Timestamp(1));
    let other =
        Erasure { request: Erase { id: Uuid::nil(), ..first.clone() }, ..log.state.storage.erasures[0].clone() };
    log.state.storage.erasures.resize(ERASURES_PENDING_MAX, other);
    assert_eq!(log.apply(Command::Storage(StorageChange::Complete(LogIndex(0)))), Outcome::Done);
    let next = prepare(log, Selector::Stream("s".into()));
    assert_eq!([erase(log, &first), erase(log, &next)], [Outcome::Done, OUTDATED]);

    log.apply(Command::Storage(StorageChange::Requests(RequestsChange::Audited(LogIndex(log.index)))));
    assert_eq!(log.state.storage.erasures.len(), COMPLETED_KEPT);
    assert_eq!([erase(log, &first), erase(log, &next)], [OUTDATED, Outcome::Done]);
}

#[test]
fn a_delayed_deletion_takes_neither_later_events_nor_the_next_context_of_its_name() {
    let log = &mut with_tenant(FeatureLevel::SAFEGUARDS);
    let deletion = prepare(log, Selector::Context);
    set_head(log, 4);
    assert_eq!(erase(log, &deletion), OUTDATED);
    set_head(log, 3);
    assert_eq!(erase(log, &deletion), Outcome::Done);
    for change in [Change::CreateContext, Change::DeleteContext, Change::CreateContext] {
        assert_eq!(log.change(change("tenant".into())), Outcome::Changed(1));
    }
    assert_eq!(erase(log, &Erase { id: Uuid::nil(), ..deletion }), OUTDATED);
    assert_eq!([State::start, State::head].map(|of| of(&log.state, context::of("tenant"))), [Position(3); 2]);
}

#[test]
fn a_context_has_the_erasures_of_its_sources_but_not_those_of_its_predecessor() {
    let log = &mut with_tenant(FeatureLevel::SAFEGUARDS);
    erase(log, &prepare(log, Selector::Context));
    log.change(Change::CreateContext("tenant".into()));
    log.change(Change::MergeContexts("all".into(), vec!["tenant".into()]));
    let erased = |log: &Log| ["tenant", "all", "default"].map(|name| log.state.may_have_erased(context::of(name)));
    assert_eq!(erased(log), [false; 3]);
    erase(log, &prepare(log, Selector::Stream("s".into())));
    assert_eq!(erased(log), [true, true, false]);
}

#[test]
fn tokens_lose_a_deleted_context_and_gain_no_other() {
    let log = &mut with_tenant(FeatureLevel::SAFEGUARDS);
    log.change(Change::DeleteContext("tenant".into()));
    assert_eq!(grants(log), [("t1", 1), ("t2", 0)]);

    let log = &mut with_tenant(FeatureLevel::ERASURE);
    erase(log, &Erase { target: Target::Context, ..prepare(log, Selector::Context) });
    assert_eq!((grants(log).len(), &log.state.safeguards), (3, &Safeguards::default()));
    log.apply(Command::RaiseLevel(FeatureLevel::SAFEGUARDS));
    assert_eq!(grants(log), [("t1", 1), ("t2", 0)]);
}
