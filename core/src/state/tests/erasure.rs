//! The stages of erasures, and that blanked commands have the outcomes of the originals.

mod ownership;

use std::{string::String, vec, vec::Vec};

use uuid::Uuid;

use super::{
    Log, OnError,
    dead_letters::{send, set_aside, set_up},
};
use crate::{
    command::{Change, Command, DeadLetterChange, DeadLetterMove, Outcome, RefusalReason, Selection},
    common::{ContextId, FeatureLevel, LogIndex, NodeId, Position},
    erasure::{
        COMPLETED_KEPT, ChunkRecord, Erase, Object, Rules, Stage, StorageChange, Target, blank_edit,
        requests::RequestsChange,
    },
    events::{DataKind, Event, append::Append},
    processor::dead_letter::DeadLetterEdit,
};

const OUTDATED: Outcome = Outcome::Refused(RefusalReason::Outdated);
const CHUNK: LogIndex = LogIndex(0);

fn change(log: &mut Log, change: StorageChange) -> Outcome {
    log.apply(Command::Storage(change))
}

/// Erases a stream, and begins its round.
fn erase(log: &mut Log, chunks: Vec<LogIndex>) -> LogIndex {
    let (id, target) = (Uuid::from_u128(log.index.into()), Target::Stream("s".into()));
    let request = Erase { id, context: "default".into(), target, events: 0, principal: None, reason: "r".into() };
    for _ in 0..2 {
        assert_eq!(change(log, StorageChange::Erase(request.clone())), Outcome::Done);
    }
    let (previous, now) = (log.state.storage.round, LogIndex(log.index));
    let begin = StorageChange::BeginRound { previous, through: now, as_of: now, chunks };
    assert_eq!([change(log, begin.clone()), change(log, begin)], [Outcome::Done, OUTDATED]);
    log.state.storage.round
}

fn examined(log: &mut Log, round: LogIndex, upload: Option<u64>) -> Outcome {
    let object = upload.map(|upload| Object { upload, bytes: 2, head_bytes: 1, head_hash: 0 });
    let record = ChunkRecord { round, hash: 0, has_blanks: true, has_copies: false, quotes: None, object };
    change(log, StorageChange::Examined(CHUNK, round, Some(record)))
}

#[test]
fn p11_the_rule_for_a_name_selects_only_earlier_events_with_that_kind_of_name() {
    let in_stream = Event { stream: Some("x".into()), ..Event::default() };
    let tagged = Event { tags: vec!["x".into()], ..Event::default() };
    for (target, selected, other) in
        [(Target::Stream("x".into()), &in_stream, &tagged), (Target::Tag("x".into()), &tagged, &in_stream)]
    {
        let (log, id) = (&mut Log::of(1), Uuid::from_u128(1));
        let request = Erase { id, context: "default".into(), target, events: 0, principal: None, reason: "r".into() };
        assert_eq!(change(log, StorageChange::Erase(request)), Outcome::Done);
        let (erasure, mut rules) = (log.state.storage.erasure(id).unwrap(), Rules::default());
        rules.add(erasure, erasure.index);
        assert!(rules.erases(ContextId::DEFAULT, LogIndex(0), selected));
        assert!(!rules.erases(ContextId::DEFAULT, LogIndex(0), other));
        assert!(!rules.erases(ContextId::DEFAULT, erasure.index.next(), selected));
    }
}

#[test]
fn p11_an_erasure_is_complete_only_when_every_member_has_swept_after_the_last_record() {
    let log = &mut Log::of(2);
    let round = erase(log, vec![CHUNK]);
    let stages = |log: &Log| log.state.storage.erasures.iter().map(|it| it.stage).collect::<Vec<_>>();
    assert_eq!(stages(log), [Stage::Examining(round)]);
    change(log, StorageChange::Swept(NodeId(2), round));
    examined(log, round, None);
    let due = LogIndex(log.index);
    change(log, StorageChange::Swept(NodeId(1), due));
    assert_eq!(change(log, StorageChange::Complete(due)), OUTDATED);
    assert_eq!(log.state.unswept(&log.state.storage.erasures[0]), [NodeId(2)]);
    change(log, StorageChange::Swept(NodeId(2), due));
    log.begin(1);
    assert_eq!(change(log, StorageChange::Complete(due)), OUTDATED, "a start may have copied older chunks");
    change(log, StorageChange::Swept(NodeId(1), due));
    change(log, StorageChange::Complete(due));
    assert_eq!(stages(log), [Stage::Complete(log.state.recorded)]);
}

#[test]
fn p10_only_the_latest_completed_erasures_are_listed() {
    let log = &mut Log::of(1);
    let rounds: Vec<_> = (0..=COMPLETED_KEPT).map(|_| erase(log, vec![])).collect();
    change(log, StorageChange::Requests(RequestsChange::Audited(rounds[COMPLETED_KEPT])));
    change(log, StorageChange::Swept(NodeId(1), rounds[COMPLETED_KEPT]));
    change(log, StorageChange::Complete(rounds[COMPLETED_KEPT]));
    assert_eq!((log.state.storage.erasures.len(), log.state.storage.rules.count()), (COMPLETED_KEPT, 1));
}

#[test]
fn p1_a_chunk_gets_one_unannounced_object_per_round_and_stays_archived() {
    let log = &mut Log::of(1);
    let first = erase(log, vec![]);
    assert_eq!([examined(log, first, Some(1)), examined(log, first, Some(2))], [Outcome::Done, OUTDATED]);
    let second = erase(log, vec![CHUNK]);
    assert_eq!([examined(log, first, Some(2)), examined(log, second, None)], [OUTDATED; 2]);
    assert_eq!(examined(log, second, Some(3)), Outcome::Done);
}

#[test]
fn p11_any_mixture_of_blanked_causes_and_edits_gives_the_same_state() {
    let replay = |cause: String, edits: [Vec<u8>; 3]| {
        let mut log = set_up(OnError::SetAside, 2);
        let mut failed = set_aside(&log, "s0", 0, 1);
        let DeadLetterMove::SetAside { failure, .. } = &mut failed else { unreachable!() };
        failure.cause = cause;
        assert_eq!(send(&mut log, 1, vec![failed], vec![]), []);
        let edits = edits.map(|data| log.change(Change::EditDeadLetter("p".into(), DeadLetterEdit::json("s0", data))));
        assert_eq!(edits, [1, 0, 1].map(Outcome::Changed));
        let retry =
            |text: &str| Change::DeadLetters("p".into(), Selection::Caused(text.into()), DeadLetterChange::Retry);
        assert_eq!(["ungültig", "other"].map(|text| log.change(retry(text))), [1, 0].map(Outcome::Changed));
        let copied: Vec<_> = log.state.events_with_copies().into_iter().collect();
        assert_eq!(copied, [(ContextId::DEFAULT, Position(0))]);
        change(&mut log, StorageChange::Forget(copied));
        log.state
    };
    let (cause, edits) = ("secret ist ungültig: ä", ["secret one", "secret one", "secret two"].map(str::as_bytes));
    let state = replay(cause.into(), edits.map(Vec::from));
    let blank = state.storage.copies.blank_cause(Position(0), cause);
    assert!(!std::format!("{state:?}{blank}").contains("secret"));
    for blanked in 0..8 {
        let edits =
            [0, 1, 2].map(|nth| if blanked >> nth & 1 == 1 { blank_edit(edits[nth]) } else { edits[nth].into() });
        assert_eq!(replay(blank.clone(), edits), state);
    }
}

#[test]
fn p11_stubs_in_a_log_of_level_1_have_the_outcomes_of_their_events() {
    let event = |id, data: &str| Event {
        id: Uuid::from_u128(id),
        kind: "t".into(),
        data_kind: DataKind::Json,
        data: data.into(),
        ..Event::default()
    };
    let replay = |blanked: u8| {
        let mut log = Log::of(1);
        log.state.level = FeatureLevel(1);
        for (nth, event) in [event(1, "1"), event(1, "1"), event(2, "1"), event(2, "2")].into_iter().enumerate() {
            let events = vec![if blanked >> nth & 1 == 1 { event.into_stub() } else { event }];
            log.apply(Command::Append(Append { events, ..Append::default() }));
        }
        log.state.without_erasable()
    };
    assert_eq!(replay(0).storage.copies.contested, [Uuid::from_u128(2)].into());
    (1..4).for_each(|blanked| assert_eq!(replay(blanked), replay(0)));
    assert_ne!(replay(4).chain, replay(0).chain, "so contested events are not blanked");
}
