//! A checkpoint of every version, kept forever: the layout of the current version must not change without a new version
//! number.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write,
};

use evener_core::{
    access::{Access, AccessToken, Authority, Grant, Invitation, Role, principal::Principal},
    backoff::Backoff,
    command::{
        Admit, Advance, Assign, Begin, Bootstrap, Change, Command, DeadLetterMove, Entry, LimitReached, Move, Operate,
        Outcome, Progress, RefusalReason, SequenceLease, TokenMove, canonical::samples::outcomes,
    },
    common::{
        ClusterId, ComponentId, Epoch, FeatureLevel, Generation, Incarnation, LimitName, Limits, NodeId, ProcessorId,
        SegmentId, SessionId, hash,
    },
    effects::checkpoint::Restored,
    events::{Criteria, Criterion, DataKind, Event, append::Append, tracking::Tracking},
    processor::{
        Definition, Handler, OnError, Sequencing, Start,
        dead_letter::{
            DeadLetter, DeadLetterEdit, DeadLetterQueue, Excuse, Failure, Loan, Payload, SequenceKey, Weight,
        },
        incident::Incident,
        replay::{Committed, PendingResets, Reset, ResetTo, Span},
        scale::Scale,
        version::Promotion,
    },
    segment::{Segment, token::Item},
    state::{ChangeKind, Goal, Operation, State, Subject},
};
use uuid::Uuid;

use super::*;
use crate::{disk::MemoryDisk, encoding::codec};

/// The file of a checkpoint of each version, in hex. Older versions stay here: their files must be skipped, never
/// read as something else.
const GOLDEN: &[(u16, &str)] = &[
    (2, include_str!("golden/2.hex")),
    (3, include_str!("golden/3.hex")),
    (4, include_str!("golden/4.hex")),
    (5, include_str!("golden/5.hex")),
    (6, include_str!("golden/6.hex")),
    (7, include_str!("golden/7.hex")),
    (8, include_str!("golden/8.hex")),
    (9, include_str!("golden/9.hex")),
    (10, include_str!("golden/10.hex")),
    (11, include_str!("golden/11.hex")),
    (12, include_str!("golden/12.hex")),
    (13, include_str!("golden/13.hex")),
    (14, include_str!("golden/14.hex")),
    (15, include_str!("golden/15.hex")),
    (16, include_str!("golden/16.hex")),
    (17, include_str!("golden/17.hex")),
    (18, include_str!("golden/18.hex")),
    (19, include_str!("golden/19.hex")),
    (20, include_str!("golden/20.hex")),
    (21, include_str!("golden/21.hex")),
    (22, include_str!("golden/22.hex")),
    (23, include_str!("golden/23.hex")),
    (24, include_str!("golden/24.hex")),
    (25, include_str!("golden/25.hex")),
    (26, include_str!("golden/26.hex")),
];

const RAISE: &str = "the layout of the replicated state, or the effect of commands on it, has changed: raise VERSION \
                     in store/src/state/checkpoint.rs, so that older checkpoints are replaced by a replay, and add the file \
                     store/src/state/checkpoint/golden/VERSION.hex, which EVENER_GOLDEN=1 writes; never change an older one";

const OTHER: &str = "the golden file of a version or the reader of small files was changed";

fn access() -> Access {
    let grant = Grant { roles: [Role::Process].into(), contexts: ["c".into()].into(), processor: Some("p".into()) };
    let (created, expires, incarnation) = (Timestamp(4), Timestamp(5), Incarnation(Uuid::from_u128(6)));
    let token = AccessToken { name: "t".into(), grant, rate: Some(3), created, expires: Some(expires) };
    Access {
        tokens: [([1; 32], token)].into(),
        revoked_tokens: [[2; 32]].into(),
        authority: Some(Authority::Own([3; 32])),
        invitations: [([4; 32], Invitation { expires, used_by: Some(incarnation) })].into(),
        keys: [(incarnation, [5; 32])].into(),
        removed_keys: [[6; 32]].into(),
        is_secure: true,
    }
}

/// A state that is built by commands.
struct Built {
    state: State,
    index: u64,
}

impl Built {
    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let entry =
            Entry { proposed: Timestamp(1_000 * self.index), context: ContextId::DEFAULT, commands: vec![command] };
        self.state.apply(LogIndex(self.index), &entry).remove(0)
    }

    fn change(&mut self, change: Change) {
        let operate = Operate {
            operation: Uuid::from_u128(u128::from(self.index) << 64),
            principal: Some(Principal("ada".into())),
            reason: Some("because".into()),
            change,
        };
        let outcome = self.apply(Command::Operate(operate));
        assert!(matches!(outcome, Outcome::Changed(1) | Outcome::Done), "{outcome:?}");
    }

    /// Applies the progress that one node reports for a processor under its current session.
    fn advance(&mut self, node: u64, processor: u32, tokens: Vec<TokenMove>, dead_letters: Vec<DeadLetterMove>) {
        let item = Progress { processor: ProcessorId(processor), scanned: Some(Position(1)), tokens, dead_letters };
        let session = self.state.sessions[&NodeId(node)].session;
        let (node, as_of) = (NodeId(node), LogIndex(self.index));
        let outcome = self.apply(Command::Advance(Advance { node, session, as_of, items: vec![item] }));
        assert_eq!(outcome, Outcome::Advanced(vec![]));
    }

    fn epoch(&self, processor: u32, segment: SegmentId) -> Epoch {
        self.state.processors[&ProcessorId(processor)].segments[&segment].claim.epoch
    }

    /// Returns the segment of a sequence and the epoch of its claim.
    fn claim_of(&self, processor: u32, sequence: &SequenceKey) -> (SegmentId, Epoch) {
        let hash = hash::sequence(sequence.name.as_bytes());
        let (segment, record) = self.state.processors[&ProcessorId(processor)].segment_of(hash).unwrap();
        (*segment, record.claim.epoch)
    }
}

fn admit(node: u64) -> Admit {
    Admit {
        name: format!("n{node}"),
        incarnation: Incarnation(Uuid::from_u128(u128::from(node))),
        peer: format!("n{node}:4751"),
        http: format!("http://n{node}:4750"),
        level: FeatureLevel(2),
    }
}

fn begin(node: u64) -> Begin {
    let Admit { incarnation, peer, http, level, .. } = admit(node);
    let capabilities = [("p".to_owned(), vec![1, 2])].into();
    let (node, nonce) = (NodeId(node), Uuid::from_u128(u128::from(100 + node)));
    Begin { node, incarnation, peer, http, level, capabilities, weight: 3, nonce }
}

fn definition(name: &str, handler: Handler, sequencing: Sequencing, on_error: OnError) -> Definition {
    Definition {
        name: name.into(),
        context: ContextId::DEFAULT,
        handler,
        concurrency: 1,
        segments: 3,
        start: Start::Beginning,
        criteria: Criteria(vec![Criterion { types: vec!["k".into()], tags: vec!["t".into()] }]),
        sequencing,
        on_error,
        backoff: Backoff { first_ms: 1, max_ms: 2, attempts: 9 },
    }
}

fn failure(attempt: u32, last: bool) -> Failure {
    Failure { attempt, cause: "it fails".into(), wait_ms: 1_000, random: 7, weight: Weight::of(last) }
}

/// Members, sessions, events and processors.
fn members_and_processors(built: &mut Built) {
    let cluster = ClusterId(Uuid::from_u128(77));
    built.apply(Command::Bootstrap(Bootstrap { cluster, limits: Limits::IF_NOT_STORED, first: admit(1) }));
    (2..=5).for_each(|node| assert_eq!(built.apply(Command::Admit(admit(node))), Outcome::Admitted(NodeId(node))));
    (1..=4).for_each(|node| assert_eq!(built.apply(Command::Begin(begin(node))), Outcome::Begun(SessionId(node))));
    built.apply(Command::RaiseLevel(FeatureLevel(2)));
    let event = |number: u128| Event {
        id: Uuid::from_u128(number),
        source: "s".into(),
        kind: "k".into(),
        stream: number.is_multiple_of(2).then(|| "stream".into()),
        tags: vec!["t".into()],
        ..Event::default()
    };
    let tracking = Some(Tracking { source: "orders".into(), position: 8 });
    built.apply(Command::Append(Append { events: (1..=6).map(event).collect(), tracking, ..Append::default() }));
    let exec = Definition {
        start: Start::Head,
        ..definition("x", Handler::Exec("true".into()), Sequencing::Tag("t".into()), OnError::Stop)
    };
    let webhook = Definition {
        concurrency: 8,
        start: Start::At(Position(2)),
        ..definition("w", Handler::Webhook("http://h".into()), Sequencing::Extension("e".into()), OnError::Skip)
    };
    let embedded = |name, sequencing| definition(name, Handler::Embedded, sequencing, OnError::SetAside);
    let all = [embedded("p", Sequencing::KeyElseStream), exec, webhook, embedded("stream", Sequencing::Stream)];
    for definition in all.into_iter().chain([embedded("all", Sequencing::Whole), embedded("one", Sequencing::None)]) {
        built.change(Change::Create(definition.into()));
    }
    let to = |processor, segment, to| Move {
        processor: ProcessorId(processor),
        segment: SegmentId(segment),
        to: NodeId(to),
    };
    let moves = vec![to(1, 0, 1), to(1, 1, 1), to(1, 2, 1), to(2, 0, 1), to(2, 1, 2), to(2, 2, 2)];
    let generation = built.state.generation;
    assert_eq!(built.apply(Command::Assign(Assign { generation, moves })), Outcome::Changed(6));
}

/// Progress, dead letters in every way to wait, and segments that wait with their event.
fn progress_and_dead_letters(built: &mut Built) {
    let sequence = |name: &str| SequenceKey { component: ComponentId(0), name: name.into() };
    let set_aside = |built: &Built, name: &str, position, failure| {
        let (segment, epoch) = built.claim_of(1, &sequence(name));
        let (sequence, position) = (sequence(name), Position(position));
        DeadLetterMove::SetAside { segment, epoch, sequence, position, kind: "k".into(), failure }
    };
    let (segment, epoch) = built.claim_of(1, &sequence("a"));
    let queued =
        DeadLetterMove::Queue { segment, epoch, sequence: sequence("a"), position: Position(3), kind: "k".into() };
    let lent = failure(Limits::IF_NOT_STORED.own_attempts, false);
    let dead_letters = vec![
        set_aside(built, "a", 1, failure(1, false)),
        queued,
        set_aside(built, "b", 2, failure(9, true)),
        set_aside(built, "c", 4, lent),
    ];
    let (segment, epoch) = built.claim_of(1, &sequence("d"));
    let skipped = DeadLetterMove::Skipped { segment, epoch, sequence: sequence("d"), position: Position(5) };
    let token = TokenMove { segment: SegmentId(2), epoch: built.epoch(1, SegmentId(2)), next: Position(6) };
    built.advance(1, 1, vec![token], [dead_letters, vec![skipped]].concat());
    let (segment, epoch) = built.claim_of(1, &sequence("a"));
    let lease = SequenceLease::Claim(segment, epoch);
    let tried = DeadLetterMove::Tried {
        lease,
        sequence: sequence("a"),
        position: Position(1),
        revision: 0,
        // The cause of the attempt before it is kept.
        failure: Failure { cause: "no program".into(), ..failure(2, false) },
        unable: true,
    };
    built.advance(1, 1, vec![], vec![tried]);
    for (node, segment, unable) in [(1, 0, true), (2, 1, false), (2, 2, false)] {
        let (segment, position) = (SegmentId(segment), Position(6));
        let epoch = built.epoch(2, segment);
        let failure = failure(if segment.0 == 1 { Limits::IF_NOT_STORED.own_attempts } else { 1 }, segment.0 == 0);
        built.advance(node, 2, vec![], vec![DeadLetterMove::Stall { segment, epoch, position, failure, unable }]);
    }
}

/// Adds operations.
fn operations(built: &mut Built) {
    let p = || "p".to_owned();
    built.change(Change::Pause("w".into(), true));
    built.change(Change::Release(p(), SegmentId(0)));
    built.change(Change::Claim(p(), SegmentId(1), NodeId(2)));
    built.change(Change::Claim("x".into(), SegmentId(2), NodeId(2)));
    built.change(Change::SkipEvent("x".into(), SegmentId(2), Position(6)));
    built.change(Change::Split("p".into(), Some(SegmentId(2))));
    built.change(Change::Reset("w".into(), ResetTo::At(Position(1)), Some("{}".into())));
    let payload = Some(Payload { kind: DataKind::Json, data: b"{}".to_vec() });
    let sequence = SequenceKey { component: ComponentId(0), name: "b".into() };
    built.change(Change::EditDeadLetter(p(), DeadLetterEdit { sequence, position: None, payload }));
    built.change(Change::Expect("n9:4751".into()));
    built.change(Change::CreateContext("c".into()));
    built.change(Change::Scale(p(), Some(Scale { min: 2, max: 9 })));
    for sources in [["default", "c"], ["c", "system"]] {
        built.change(Change::MergeContexts("m".into(), sources.map(str::to_owned).into()));
    }
    built.change(Change::Lead(NodeId(2), Term(3)));
    built.change(Change::Leave(NodeId(4)));
    assert_eq!(built.apply(Command::Remove(NodeId(5))), Outcome::Done);
}

/// Sets the fields that no command sets yet, and adds an outcome of each form.
fn fields_that_no_command_sets(built: &mut Built) {
    let processor = built.state.processors.get_mut(&ProcessorId(4)).unwrap();
    processor.generation = Generation(3);
    let aside = built.state.processors.get_mut(&ProcessorId(1)).unwrap().set_aside.values_mut().next().unwrap();
    let replayed = |(nth, dead_letter)| DeadLetter { replaying: nth == 0, ..dead_letter };
    aside.dead_letters = aside.dead_letters.iter().enumerate().map(replayed).collect();
    let last = aside.dead_letters.last().unwrap();
    for next in [10, 20, 30] {
        assert!(aside.dead_letters.push_unlisted(Position(last.0 + next), next == 30));
    }
    let (first, found) = (Position(last.0 + 10), (Position(last.0 + 10), "k".into()));
    aside.dead_letters.list(first.next(), &[found]);
    let (dead_letters, unlisted) = (aside.dead_letters.clone(), aside.dead_letters.unlisted());
    built.state.processors.get_mut(&ProcessorId(1)).unwrap().unlisted = unlisted;
    let replay = built.state.processors.get_mut(&ProcessorId(3)).unwrap().replay.as_mut().unwrap();
    replay.dropped = [(SequenceKey { component: ComponentId(0), name: "s".into() }, dead_letters)].into();
    let processor = built.state.processors.get_mut(&ProcessorId(4)).unwrap();
    let record = processor.segments.get_mut(&SegmentId(0)).unwrap();
    let (left, right) = record.segment.split().unwrap();
    let item = |part, replay_until, done, again| Item::new(part, Position(1), replay_until, done, again);
    let items = [
        item(left, record.token.low().max(Position(3)), vec![], vec![]),
        item(right, record.token.low(), vec![Position(5)], vec![Position(9)]),
    ];
    record.token = codec::decode_image(&codec::encode_image(&items.to_vec())).unwrap();
    (processor.created_epoch, processor.replaces_rows, processor.rate) = (Epoch(2), true, Some(9));
    let heads = [(ContextId::DEFAULT, Position(5))].into();
    built.state.restores = vec![Restored { cluster: ClusterId(Uuid::from_u128(8)), epoch: Epoch(9), heads }];
    built.state.promotions =
        [(ProcessorId(1), Promotion { needed: Position(2), since: Timestamp(3), leave_letters: true })].into();
    let limits = (1..=1_002).filter_map(|number| {
        let named = |name: &LimitName| name.number() == number;
        let all = Limits::IF_NOT_STORED.rows().map(|(name, ..)| name);
        all.chain([LimitName::Versions, LimitName::ConditionsBytes]).find(named)
    });
    let limits = limits.map(|limit| Outcome::Refused(RefusalReason::Limit(LimitReached::new(limit, 5))));
    let subject = Subject {
        processor: Some("p".into()),
        segment: Some(SegmentId(1)),
        position: Some(Position(4)),
        sequence: Some(SequenceKey { component: ComponentId(2), name: "s".into() }),
        node: Some(NodeId(3)),
        member: Some("m".into()),
        address: Some("a".into()),
    };
    for (number, outcome) in (1..).zip(outcomes().into_iter().chain(limits)) {
        built.state.operations.push_back(Operation {
            operation: Uuid::from_u128(number),
            index: LogIndex(built.index),
            recorded: Timestamp(5),
            principal: None,
            reason: None,
            kind: KINDS[number as usize % KINDS.len()],
            subject: if number == 1 { subject.clone() } else { Subject::default() },
            digest: 8,
            outcome,
            goal: None,
        });
    }
}

/// Sets the fields of pending resets and recalled loans.
fn draining(state: &mut State) {
    let committed =
        Committed([Span { from: Position(1), until: Position(3), part: Segment { id: 1, mask: 3 } }].into());
    let (context, head, recorded) = (Some("{}".into()), Position(6), Timestamp(4));
    let resets = vec![Reset { to: ResetTo::At(Position(1)), context, as_new: true, head, recorded }];
    state.resets.insert(ProcessorId(1), PendingResets { resets, epoch: Epoch(7), committed: committed.clone() });
    state.operations.back_mut().unwrap().goal = Some(Goal::Reset(ProcessorId(1)));
    state.drains_early = true;
    state.access = access();
    state.storage = crate::testing::samples::storage();
    state.safeguards = crate::testing::samples::safeguards();
    state.deadlines.insert(ProcessorId(1), 45_000);
    state.timers = crate::testing::samples::timers();
    crate::testing::samples::programs::add_to(state);
    crate::testing::samples::processes::add_to(state);
    let processor = state.processors.get_mut(&ProcessorId(3)).unwrap();
    let sequence = SequenceKey { component: ComponentId(0), name: "r".into() };
    processor.recalled.insert(sequence, Loan { node: NodeId(2), epoch: Epoch(5) });
    let replay = processor.replay.as_mut().unwrap();
    (replay.committed, replay.as_new) = (committed, true);
}

/// A failure that applications are informed of.
fn incident() -> Incident {
    Incident {
        index: LogIndex(1),
        recorded: Timestamp(2),
        processor: ProcessorId(3),
        name: "p".into(),
        sequence: SequenceKey { component: ComponentId(0), name: "s".into() },
        position: Position(4),
        kind: "k".into(),
        attempts: 5,
        cause: "c".into(),
        dead: true,
    }
}

const KINDS: [ChangeKind; 26] = {
    use ChangeKind::*;
    [
        Create,
        Delete,
        Pause,
        Resume,
        Release,
        Claim,
        Unpin,
        Retry,
        Skip,
        Drop,
        SetLimits,
        Expect,
        Leave,
        Lead,
        SkipEvent,
        Reset,
        Split,
        Merge,
        Move,
        Edit,
        CreateContext,
        DeleteContext,
        Promote,
        Throttle,
        Scale,
        MergeContexts,
    ]
};

/// Returns a state in which every field of every type is set somewhere.
fn rich() -> State {
    let mut state = of_version_25();
    crate::testing::samples::safe_defaults::add_to(&mut state);
    let failed =
        state.processors.values_mut().find(|it| it.set_aside.values().any(|it| !it.attempts.is_empty())).unwrap();
    let sequence = failed.set_aside.iter().find(|(_, it)| !it.attempts.is_empty()).unwrap().0.clone();
    let attempt = &mut failed.set_aside.get_mut(&sequence).unwrap().attempts[0];
    (attempt.excuse, attempt.excused) = (Some(Excuse::Overload), 1);
    state
}

fn of_version_25() -> State {
    let mut state = of_version_24();
    crate::testing::samples::blame::add_to(&mut state);
    state
}

fn of_version_24() -> State {
    let mut built = Built { state: State::default(), index: 0 };
    members_and_processors(&mut built);
    progress_and_dead_letters(&mut built);
    operations(&mut built);
    fields_that_no_command_sets(&mut built);
    draining(&mut built.state);
    built.state.incidents.push_back(incident());
    built.state.replacements.insert(NodeId(5), NodeId(6));
    built.state
}

fn saved() -> SavedCheckpoint {
    let apply_result = |index, accepted: &[u32]| ApplyResult {
        index: LogIndex(index),
        context: ContextId::DEFAULT,
        first: Position(index),
        accepted: accepted.to_vec(),
        events: 2,
        recorded: Timestamp(700 + index),
    };
    let checkpoint = Checkpoint {
        index: LogIndex(40),
        term: Term(3),
        membership: Bytes::from_static(b"\x01\x03\x27\x02ab"),
        image: codec::encode_image(&rich()),
    };
    SavedCheckpoint { checkpoint, open: vec![apply_result(39, &[]), apply_result(40, &[0, 1, 4])] }
}

fn bytes_of(hex: &str) -> Bytes {
    let digits: Vec<u8> = hex.bytes().filter(u8::is_ascii_hexdigit).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect::<Vec<u8>>().into()
}

fn hex_of(bytes: &[u8]) -> String {
    let line = |chunk: &[u8]| chunk.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n";
    bytes.chunks(48).map(line).collect()
}

fn disk_with(file: Bytes) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let file_of = || FILE.file.to_owned();
    let create = Op::Create { file: file_of(), preallocate: 0 };
    disk.perform(vec![create, Op::Write { file: file_of(), offset: 0, bytes: file }]).unwrap();
    disk
}

#[test]
fn the_golden_checkpoint_of_this_version_round_trips() {
    let made = FILE.encode(&saved().encode());
    if std::env::var_os("EVENER_GOLDEN").is_some() {
        let path = format!("{}/src/state/checkpoint/golden/{VERSION}.hex", env!("CARGO_MANIFEST_DIR"));
        // One that is there stays.
        let _ = std::fs::File::create_new(path).map(|mut file| file.write_all(hex_of(&made).as_bytes()).unwrap());
    }
    let (_, golden) = GOLDEN.iter().find(|(version, _)| *version == VERSION).expect(RAISE);
    let (read, failed) = SavedCheckpoint::read(&disk_with(bytes_of(golden)));
    assert!(failed.is_empty(), "{OTHER}: {failed:?}");
    let read = read.into_iter().next().expect("one was written");
    let state = codec::decode_image::<State>(&read.checkpoint.image);
    let state = state.unwrap_or_else(|error| panic!("{RAISE} ({error})"));
    assert!(state == rich(), "{RAISE}");
    assert_eq!(
        Checkpoint { image: Bytes::new(), ..read.checkpoint },
        Checkpoint { image: Bytes::new(), ..saved().checkpoint }
    );
    assert_eq!(read.open, saved().open);
    assert!(made == bytes_of(golden), "{RAISE}");
}

#[test]
fn the_golden_checkpoints_of_versions_19_to_25_are_converted() {
    let converted = |golden| {
        let (read, _) = SavedCheckpoint::read(&disk_with(bytes_of(golden)));
        codec::decode_image::<State>(&read[0].checkpoint.image).unwrap()
    };
    let State { databases, declared, added, trusted_time, processes, losses, emit_targets, skips, .. } =
        State::default();
    assert_eq!(converted(include_str!("golden/25.hex")), of_version_25());
    assert_eq!(converted(include_str!("golden/24.hex")), of_version_24());
    let of_23 = State { trusted_time, processes, losses, emit_targets, skips, ..of_version_24() };
    assert_eq!(converted(include_str!("golden/23.hex")), of_23);
    let of_22 = State { databases, declared, added, ..of_23 };
    assert_eq!(converted(include_str!("golden/22.hex")), of_22);
    let of_21 = State { timers: Default::default(), ..of_22 };
    assert_eq!(converted(include_str!("golden/21.hex")), of_21);
    let of_20 = State { deadlines: Default::default(), ..of_21 };
    assert_eq!(converted(include_str!("golden/20.hex")), of_20);
    assert_eq!(converted(include_str!("golden/19.hex")), State { safeguards: Default::default(), ..of_20 });
}

#[test]
fn golden_checkpoints_of_other_versions_are_skipped() {
    let older = GOLDEN.iter().filter(|(version, _)| *version < super::CONVERTED[0].version);
    // The one of version 1 that a data directory of that time has is read with the whole directory.
    for (version, golden) in older {
        let (read, failed) = SavedCheckpoint::read(&disk_with(bytes_of(golden)));
        assert!(read.is_empty() && failed.len() == 1, "version {version}");
    }
}

/// Each line of a value that is shown at length names a field and, if it is one, its value without parts.
#[test]
fn the_golden_state_has_every_field_set() {
    let shown = format!("{:#?}", rich());
    let mut types: Vec<&str> = Vec::new();
    let mut fields: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for line in shown.lines() {
        let depth = (line.len() - line.trim_start().len()) / 4;
        types.truncate(depth);
        let (name, value) = line.trim_start().split_once(": ").unwrap_or(("", line.trim_start()));
        let value = value.trim_end_matches(',');
        if let Some(of) = types.last().filter(|of| !of.is_empty() && !name.is_empty()) {
            fields.entry(format!("{of}.{name}")).or_default().insert(value);
        }
        types.push(value.strip_suffix(" {").unwrap_or(""));
    }
    // These reasons say that something is zero.
    for zero in ["Range.value", "Segments.segments"] {
        assert!(fields.remove(zero).is_some(), "{zero}");
    }
    let unset = ["None", "[]", "{}", "\"\"", "0", "false"];
    let empty: Vec<_> = fields.iter().filter(|(_, values)| values.iter().all(|value| unset.contains(value))).collect();
    assert!(fields.len() > 100, "{}", fields.len());
    assert!(empty.is_empty(), "the golden state does not set {empty:#?}");
}

#[test]
fn p2_equal_dead_letters_have_equal_bytes_whatever_was_removed_before() {
    let dead_letter = |position| DeadLetter {
        position: Position(position),
        kind: "k".into(),
        attempts: 0,
        replaying: false,
        edited: None,
    };
    let mut dead_letters: DeadLetterQueue = (0..3_000).map(dead_letter).collect();
    (0..700).for_each(|_| dead_letters.pop());
    let image = codec::encode_image(&dead_letters);
    let again: DeadLetterQueue = codec::decode_image(&image).unwrap();
    assert_eq!(codec::encode_image(&again), image);
}
