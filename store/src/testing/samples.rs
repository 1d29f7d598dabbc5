//! Random events, entries and criteria for tests, with few names, so that many of them match.

pub(crate) mod blame;
pub(crate) mod compaction;
mod ownership;
pub(crate) mod processes;
pub(crate) mod programs;
mod requests;
mod retention;
pub(crate) mod safe_defaults;

use std::sync::Arc;

use bytes::Bytes;
use evener_core::{
    command::{Command, Emit, Entry, Handled, Outcome},
    common::{ContextId, Epoch, LogIndex, NodeId, Position, ProcessorId, SegmentId, SessionId, Term, Timestamp},
    erasure::{
        ChunkRecord, Copies, Erase, Erasure, Key, Object, Rules, Safeguards, Stage, Storage, StorageChange, Target,
    },
    events::{
        Criteria, Criterion, DataKind, Event,
        append::{Append, Appended},
    },
};
use proptest::{collection::vec, option, prelude::*, sample::select};
use uuid::Uuid;

use crate::{
    disk::{Disk, MemoryDisk},
    encoding::payload::encode_entry,
    format::{
        apply_result::ApplyResult,
        chunk::CHUNK_BYTES_MIN,
        frame::{Frame, FrameKind},
    },
    index::Index,
    journal::Journal,
    log::settings::JournalSettings,
};

const KINDS: [&str; 4] = ["ordered", "paid", "sent", "never-seen-before"];
const STREAMS: [&str; 3] = ["order-1", "order-2", ""];
const TAGS: [&str; 5] = ["a=1", "a=2", "b=1", "c=1", "vip"];

/// Returns a strategy for events; [`Log`] sets their ids.
pub(crate) fn event() -> impl Strategy<Value = Event> {
    let stream = option::of(select(&STREAMS[..]));
    (select(&KINDS[..3]), stream, vec(select(&TAGS[..4]), 0..4), vec(any::<u8>(), 0..40)).prop_map(
        |(kind, stream, tags, data)| Event {
            kind: kind.into(),
            stream: stream.map(String::from),
            tags: tags.into_iter().map(String::from).collect(),
            source: "test".into(),
            data_kind: DataKind::Binary,
            data,
            ..Event::default()
        },
    )
}

/// Returns a strategy for criteria with up to three items.
pub(crate) fn criteria() -> impl Strategy<Value = Criteria> {
    vec(criterion(), 0..4).prop_map(Criteria)
}

/// Returns a strategy for items; one in nine matches every event.
pub(crate) fn criterion() -> impl Strategy<Value = Criterion> {
    (vec(select(&KINDS[..]), 0..3), vec(select(&TAGS[..]), 0..3)).prop_map(|(types, tags)| Criterion {
        types: types.into_iter().map(String::from).collect(),
        tags: tags.into_iter().map(String::from).collect(),
    })
}

/// Returns a strategy for an optional stream.
pub(crate) fn stream() -> impl Strategy<Value = Option<&'static str>> {
    option::weighted(0.3, select(&["order-1", "order-2", "", "order-3"][..]))
}

/// A command of a random entry and its outcome.
#[derive(Clone, Debug)]
pub(crate) enum SampleCommand {
    Stored(Vec<Event>),
    Refused(Vec<Event>),
    Repeated(Vec<Event>),
    NotAnAppend,
}

/// Returns a strategy for entries: the context of each and its commands.
pub(crate) fn entries() -> impl Strategy<Value = Vec<(u32, Vec<SampleCommand>)>> {
    let events = || vec(event(), 1..5);
    let sample = prop_oneof![
        6 => events().prop_map(SampleCommand::Stored),
        1 => events().prop_map(SampleCommand::Refused),
        1 => events().prop_map(SampleCommand::Repeated),
        1 => Just(SampleCommand::NotAnAppend),
    ];
    vec((0..2_u32, vec(sample, 0..5)), 0..40)
}

/// A stored event in a naive log.
#[derive(Clone, Debug)]
pub(crate) struct LoggedEvent {
    pub index: LogIndex,
    pub recorded: Timestamp,
    pub event: Event,
}

/// A naive log of two contexts, with all events in lists.
#[derive(Debug, Default)]
pub(crate) struct Log {
    pub entries: Vec<(LogIndex, Timestamp, Entry, Vec<Outcome>)>,
    pub history: [Vec<LoggedEvent>; 2],
}

impl Log {
    /// Creates the log of these entries. Every third log index has no entry.
    pub(crate) fn new(entries: Vec<(u32, Vec<SampleCommand>)>) -> Self {
        let mut log = Self::default();
        let mut ids = 0;
        for (number, (context, samples)) in (1..).zip(entries) {
            let (index, recorded) = (LogIndex(number * 3 / 2), Timestamp(1_000 + number / 4));
            let history = &mut log.history[context as usize];
            let (mut commands, mut outcomes) = (Vec::new(), Vec::new());
            for sample in samples {
                let head = Position(history.len() as u64);
                let (mut events, stored, outcome) = match sample {
                    SampleCommand::Stored(events) => {
                        let next = Position(head.0 + events.len() as u64);
                        (events, true, Outcome::Appended(Appended { first: head, next, repeated: false }))
                    }
                    SampleCommand::Refused(events) => {
                        (events, false, Outcome::AppendRefused(evener_core::events::append::Refusal::Retry))
                    }
                    SampleCommand::Repeated(events) => {
                        let first = Position(0);
                        let next = Position(events.len() as u64);
                        (events, false, Outcome::Appended(Appended { first, next, repeated: true }))
                    }
                    SampleCommand::NotAnAppend => {
                        commands.push(Command::Remove(NodeId(7)));
                        outcomes.push(Outcome::Done);
                        continue;
                    }
                };
                for event in &mut events {
                    ids += 1;
                    event.id = Uuid::from_u128(ids << 64 | ids);
                    if stored {
                        history.push(LoggedEvent { index, recorded, event: event.clone() });
                    }
                }
                let append = Append { events, ..Append::default() };
                // Every other command was emitted by a handler.
                commands.push(if commands.len() % 2 == 0 { Command::Append(append) } else { emitted(append) });
                outcomes.push(outcome);
            }
            let entry = Entry { proposed: Timestamp(number), context: ContextId(context), commands };
            log.entries.push((index, recorded, entry, outcomes));
        }
        log
    }

    /// Returns its index, built by `apply`.
    pub(crate) fn index(&self) -> Index {
        let built = Index::default();
        for (index, recorded, entry, outcomes) in &self.entries {
            built.apply(*index, *recorded, entry, &encode_entry(entry), outcomes);
        }
        built
    }

    /// Returns its journal: partly sealed, partly in memory, with blank frames between the entries.
    pub(crate) fn journal(&self) -> Journal {
        self.journal_on(Arc::new(MemoryDisk::new()))
    }

    /// Returns its journal on this disk.
    pub(crate) fn journal_on(&self, disk: Arc<dyn Disk>) -> Journal {
        let settings = JournalSettings { chunk_bytes: CHUNK_BYTES_MIN, recent_bytes_max: 4_096 };
        let (journal, _) = Journal::open(disk, settings).unwrap();
        let mut next = LogIndex(1);
        for (index, recorded, entry, outcomes) in &self.entries {
            let (mut frames, mut apply_results) = (Vec::new(), Vec::new());
            while next <= *index {
                let blank = Frame {
                    index: next,
                    term: Term(1),
                    kind: FrameKind::Blank,
                    context: ContextId(0),
                    count: 0,
                    payload: Bytes::new(),
                };
                apply_results.push(ApplyResult { index: next, recorded: *recorded, ..ApplyResult::default() });
                frames.push(if next == *index {
                    Frame { kind: FrameKind::Commands, context: entry.context, payload: self.payload(next), ..blank }
                } else {
                    blank
                });
                next = next.next();
            }
            let (first, accepted, events) = accepted(outcomes);
            let last = apply_results.last_mut().unwrap();
            *last = ApplyResult { context: entry.context, first, accepted, events, ..last.clone() };
            let (done, synced) = std::sync::mpsc::channel();
            journal.append(frames, Box::new(move |result| done.send(result).unwrap())).unwrap();
            synced.recv().unwrap().unwrap();
            journal.applied(apply_results);
        }
        journal
    }

    /// Returns the payload of an entry.
    pub(crate) fn payload(&self, index: LogIndex) -> Bytes {
        let found = self.entries.iter().find(|(at, ..)| *at == index);
        encode_entry(&found.expect("the entry exists").2)
    }

    /// Returns the revision of the event at a position of a context.
    pub(crate) fn revision(&self, context: u32, position: usize) -> Option<u64> {
        let history = &self.history[context as usize];
        let stream = history[position].event.stream.as_ref()?;
        Some(history[..position].iter().filter(|other| other.event.stream.as_ref() == Some(stream)).count() as u64)
    }
}

/// Returns the command that stores what a handler emitted.
pub(crate) fn emitted(append: Append) -> Command {
    let (segment, epoch, position, next) = (SegmentId(5), Epoch(6), Position(7), Position(9));
    let handled = Handled::InOrder { segment, epoch, position, after: Position(3), next };
    Command::Emit(Emit { node: NodeId(1), session: SessionId(2), processor: ProcessorId(4), handled, append })
}

/// Returns the apply result of these outcomes: the first position, the accepted commands, and the number of events.
pub(crate) fn accepted(outcomes: &[Outcome]) -> (Position, Vec<u32>, u32) {
    let (mut first, mut accepted, mut events) = (None, Vec::new(), 0);
    for (number, outcome) in (0..).zip(outcomes) {
        if let Outcome::Appended(Appended { first: at, next, repeated: false }) = outcome {
            first = first.or(Some(*at));
            accepted.push(number);
            events += u32::try_from(next.0 - at.0).unwrap();
        }
    }
    (first.unwrap_or_default(), accepted, events)
}

/// Returns an erasure for each kind of target.
fn erasures() -> [Erase; 7] {
    let targets = [
        Target::Context,
        Target::Before(Timestamp(3), LogIndex(4)),
        Target::Expired(LogIndex(5)),
        Target::SupersededSnapshots,
        Target::Stream("s".into()),
        Target::Tag("t=1".into()),
        Target::Event(Position(1), Uuid::from_u128(2)),
    ];
    targets.map(|target| {
        let (context, principal, reason) = ("c".into(), Some("p".into()), "r".into());
        Erase { id: Uuid::from_u128(6), context, target, events: 7, principal, reason }
    })
}

fn chunk_record() -> ChunkRecord {
    let object = Some(Object { upload: 1, bytes: 2, head_bytes: 3, head_hash: u128::MAX });
    ChunkRecord {
        round: LogIndex(4),
        hash: 5,
        has_blanks: true,
        has_copies: true,
        quotes: Some((LogIndex(6), LogIndex(7))),
        object,
    }
}

/// Returns each kind of change of storage.
pub(crate) fn storage_changes() -> Vec<StorageChange> {
    let (context, node, [one, two, three]) = (ContextId(7), NodeId(8), [1, 2, 3].map(LogIndex));
    let keys = vec![(context, Key::snapshots("s")), (context, Key::event(Uuid::from_u128(2)))];
    let others = [
        StorageChange::Retain(context, Some(9)),
        StorageChange::DeliverStubs("p".into(), true),
        StorageChange::Hidden(node, one),
        StorageChange::EraseCopies(keys, one),
        StorageChange::Forget(vec![(context, Position(4))]),
        StorageChange::BeginRound { previous: one, through: two, as_of: three, chunks: vec![LogIndex(0)] },
        StorageChange::Examined(one, two, Some(chunk_record())),
        StorageChange::Reexamine(one, two),
        StorageChange::Swept(node, one),
        StorageChange::Complete(one),
        StorageChange::Archive("s3://b/p".into()),
        StorageChange::Pad("\0\0".into()),
    ];
    erasures()
        .map(StorageChange::Erase)
        .into_iter()
        .chain(others)
        .chain(retention::changes().into_iter().map(StorageChange::Retention))
        .chain(requests::changes())
        .chain(ownership::changes().into_iter().map(StorageChange::Ownership))
        .chain(compaction::changes().into_iter().map(StorageChange::Compaction))
        .collect()
}

/// Returns safeguards with every field set.
pub(crate) fn safeguards() -> Safeguards {
    Safeguards {
        retention: retention::state(),
        requests: requests::state(),
        ownership: ownership::state(),
        compaction: compaction::state(),
    }
}

/// Returns a state of storage with every field set.
pub(crate) fn storage() -> Storage {
    let (node, processor) = (NodeId(1), ProcessorId(2));
    let (context, entry, position, recorded) = (ContextId(3), LogIndex(4), Position(5), Timestamp(6));
    let stages = [Stage::Hiding, Stage::Examining(entry), Stage::Rewriting(entry), Stage::Complete(recorded)];
    let erasures = erasures().into_iter().zip(stages.into_iter().cycle()).zip((7..).map(LogIndex));
    let erasures: Vec<_> =
        erasures.map(|((request, stage), index)| Erasure { request, index, recorded, stage }).collect();
    let mut rules = Rules::default();
    erasures.iter().for_each(|erasure| rules.add(erasure, entry));
    let copies = Copies {
        as_of: entry,
        contexts: [(processor, context)].into(),
        edits: [(entry, vec![(processor, position, 1)])].into(),
        searches: [("t".into(), [position].into())].into(),
        contested: [Uuid::from_u128(1)].into(),
    };
    Storage {
        erasures,
        rules,
        copies,
        round: entry,
        unexamined: [(entry, entry)].into(),
        chunks: [(entry, (entry, chunk_record()))].into(),
        sweep_due: entry,
        hidden: [(node, entry)].into(),
        swept: [(node, entry)].into(),
        retention: [(context, 1)].into(),
        deleted: [(context, position)].into(),
        stub_readers: [processor].into(),
        archive: Some("s3://b/p".into()),
    }
}

/// Returns timers in which every field is set.
#[cfg(test)]
pub(crate) fn timers() -> evener_core::events::timer::Timers {
    use evener_core::events::timer::{Pending, Schedule, Timers};
    let mut schedule = Schedule::default();
    schedule.set("a", Some(Pending { due: Timestamp(9), record: Position(1), entry: LogIndex(2) }));
    schedule.set("b", Some(Pending { due: Timestamp(8), record: Position(3), entry: LogIndex(4) }));
    schedule.renewed = LogIndex(4);
    Timers { contexts: [(ContextId::DEFAULT, schedule)].into(), is_paused: true }
}
