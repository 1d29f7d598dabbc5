//! Restores a copy of a log into an empty directory, as the log of a new cluster.
//!
//! The log stays as it is, up to the point to restore. Two entries follow: a membership of the Raft group with a single
//! node, and the command by which the state is that of a new cluster without members. The node is admitted when it is
//! first started, because its name and addresses are known only then. A node that joins later replays the same log, and
//! so has the same state; there is no second source of it.

mod add_baseline;
mod plan;
mod upload;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, mpsc::channel},
};

use evener_core::{
    command::{Change, Command, Entry, Operate, Outcome},
    common::{ClusterId, ContextId, FeatureLevel, Incarnation, LogIndex, Position, SegmentId, Term, Timestamp},
    erasure::{StorageChange, retention::RetentionChange},
    events::append::Appended,
    processor::{Handler, Processor},
    state::State,
};
use evener_store::{
    ApplyResult, Disk, Done, Frame, FrameKind, Identity, Journal, JournalSettings, OpenError,
    archive::chunk_disk::pack,
    disk::{Form, Op},
    encoding::payload::{Payload, encode_entry, read_entry},
    format::{
        chunk::{CHUNK_DIR, CHUNK_HEADER_BYTES, chunk_file, chunk_first},
        frame::FrameLocation,
    },
    index::{FILTER_BYTES_MAX, Index},
    recovery::{
        adopt_chunks,
        repair::is_sealed,
        verify::{LogReport, verify_log},
    },
    state::baseline::Baseline,
};

use uuid::Uuid;

use self::upload::Uploads;
pub use self::{
    add_baseline::add_baseline,
    plan::{Losses, Plan},
};
use super::replay::Replay;
use crate::raft::group_of_one;

/// Bytes that are copied or applied at a time.
const STEP_BYTES: usize = 4 << 20;

/// The point of the log to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePoint {
    /// The end of the copy.
    End,
    /// The moment before the event at this position of a context was stored.
    Position(ContextId, Position),
    /// The moment after the last entry that was recorded at this time or before.
    Time(Timestamp),
}

/// The identity of the new cluster and of its first node, both chosen at random by the caller.
#[derive(Clone, Copy, Debug)]
pub struct NewCluster {
    /// The id of the cluster. If it is a UUID of version 7, epochs continue from its time.
    pub cluster: ClusterId,
    /// The incarnation of the node's directory.
    pub incarnation: Incarnation,
    /// Whether its processors and its retention are paused until an operator resumes them.
    pub paused: bool,
}

/// What was restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The last entry of the old cluster.
    pub last: LogIndex,
    /// The time of the log after it.
    pub recorded: Timestamp,
    /// The positions of the next events, by the names of their contexts.
    pub heads: BTreeMap<String, Position>,
    /// The processors.
    pub processors: Vec<RestoredProcessor>,
    /// Whether the new cluster runs only with TLS.
    pub is_secure: bool,
    /// Whether a processor has a handler program.
    pub runs_programs: bool,
    /// The webhooks of the processors, as their definitions store them. They may contain secrets.
    pub webhooks: Vec<String>,
}

/// The progress of a processor as of the restored moment.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct RestoredProcessor {
    /// The name by which commands address this version of it.
    pub name: String,
    /// The position from which each segment continues.
    pub tokens: BTreeMap<SegmentId, Position>,
    /// The number of sequences that are set aside.
    pub set_aside: u64,
}

/// Why a log was not restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The copy cannot be read or is damaged, or the directory cannot be written.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The copy ends before the point to restore. Nothing was written.
    #[error("the log ends at position {head}, and its last entry was recorded at {} ms", recorded.0)]
    AfterEnd {
        /// The position of the next event.
        head: Position,
        /// The time of the last entry.
        recorded: Timestamp,
    },
    /// The cluster was created after the point to restore. Nothing was written.
    #[error("the cluster was created later")]
    BeforeCreation,
    /// Entries before the point to restore are compacted. Nothing was written.
    #[error("the log was compacted beyond that point, because a context drops its stubs or an object was abandoned")]
    Compacted,
    /// The position is of a context that does not exist or is a merged one. Nothing was written.
    #[error("only these contexts have events of their own: {}", .0.join(", "))]
    Context(Vec<String>),
}

impl From<io::Error> for RestoreError {
    fn from(error: io::Error) -> Self {
        Self::Open(OpenError::io("restore the log")(error))
    }
}

/// Restores the log on `source`, whose bytes were verified, into the empty directory `target`.
///
/// # Errors
///
/// The copy does not have the point to restore, or a disk fails. In the latter case the directory stays incomplete: no
/// node starts with it.
pub fn restore(
    source: &dyn Disk,
    chunk_bytes: u64,
    to: RestorePoint,
    target: &Arc<dyn Disk>,
    new: NewCluster,
) -> Result<Restored, RestoreError> {
    let cut = Cut::find(source, chunk_bytes, to)?;
    copy(source, &**target, chunk_bytes, cut.end, &BTreeSet::new())?;
    complete(target, chunk_bytes, cut, new, None)
}

/// Makes the copied log on `target` that of a new cluster.
fn complete(
    target: &Arc<dyn Disk>,
    chunk_bytes: u64,
    cut: Cut,
    new: NewCluster,
    uploads: Option<&mut Uploads<'_>>,
) -> Result<Restored, RestoreError> {
    let settings = JournalSettings { chunk_bytes, ..JournalSettings::default() };
    adopt_chunks(&**target, settings)?;
    let (journal, _) = Journal::open(target.clone(), settings)?;
    let replay = Replay::after(journal.skip_to_baseline()?)?;
    // Otherwise the first start would download the archive to build it.
    let index = uploads
        .is_some()
        .then(|| Index::open_for(target, new.cluster, &journal, &replay.state(), FILTER_BYTES_MAX))
        .transpose()?;
    let log = RestoredLog { journal, replay, index };
    log.replay()?;
    if let Some(rest) = cut.rest {
        log.append(vec![rest])?;
    }
    let restored = log.describe()?;
    let identity = log.create_cluster(chunk_bytes, new)?;
    if let Some(uploads) = uploads {
        uploads.run(&log, &**target)?;
    }
    // Without it no node starts, so it is written last.
    identity.replace(&**target)?;
    Ok(restored)
}

/// The end of the old cluster's log.
#[derive(Default)]
struct Cut {
    /// The first frame that is not restored as it is; `None` if all are.
    end: Option<FrameLocation>,
    /// The first commands of that frame, if they are restored.
    rest: Option<Frame>,
    /// The latest baseline before it.
    baseline: Option<Baseline>,
}

impl Cut {
    /// Finds the longest part of the log that ends at or before the point.
    fn find(source: &dyn Disk, chunk_bytes: u64, to: RestorePoint) -> Result<Self, RestoreError> {
        let start = match to {
            RestorePoint::Time(time) => super::time_reset::search_start(source, chunk_bytes, time)?,
            RestorePoint::End | RestorePoint::Position(..) => LogIndex(0),
        };
        let baseline = Baseline::find(source, chunk_bytes, |apply_result| match to {
            RestorePoint::End => false,
            RestorePoint::Position(context, at) => apply_result.context == context && apply_result.positions().end > at,
            RestorePoint::Time(time) => apply_result.index >= start && apply_result.recorded > time,
        })?;
        if to == RestorePoint::End {
            return Ok(Self { baseline, ..Self::default() });
        }
        let (replay, mut found) = (Replay::after(baseline.clone())?, None);
        let report = verify_log(source, chunk_bytes, replay.replaced.clone(), &mut |location, frame| {
            if frame.index < start || !may_pass(&replay, frame, to) {
                return replay.apply(frame).map(Some);
            }
            let (outcomes, _) = replay.fork().apply_with_outcomes(frame)?;
            let keep = match to {
                RestorePoint::Position(_, position) => outcomes.iter().position(|outcome| passes(outcome, position)),
                RestorePoint::End | RestorePoint::Time(_) => Some(0),
            };
            // Its events are refused or were stored before.
            let Some(keep) = keep else { return replay.apply(frame).map(Some) };
            found = Some(Self { end: Some(location), rest: first_commands(frame, keep)?, baseline: None });
            Ok(None)
        })?;
        check_applied(report)?;
        let state = replay.state();
        let context = if let RestorePoint::Position(context, _) = to { context } else { ContextId::DEFAULT };
        let own = || state.listed_contexts().filter(|(_, known)| known.merges.is_empty());
        let (head, recorded) = (state.head(context), state.recorded);
        match found {
            Some(_) if state.cluster == ClusterId::default() => Err(RestoreError::BeforeCreation),
            Some(cut) => Ok(Self { baseline, ..cut }),
            None if own().all(|(id, _)| *id != context) => {
                Err(RestoreError::Context(own().map(|(_, known)| known.name.clone()).collect()))
            }
            None if [RestorePoint::Position(context, head), RestorePoint::Time(recorded)].contains(&to) => {
                Ok(Self { baseline, ..Self::default() })
            }
            None => Err(RestoreError::AfterEnd { head, recorded }),
        }
    }
}

/// Returns why not all entries of a log could be applied.
fn check_applied(report: LogReport) -> Result<(), RestoreError> {
    match report.damage.into_iter().chain(report.tail).next() {
        Some(damaged) if report.compacted.as_ref() == Some(&damaged.damage) => Err(RestoreError::Compacted),
        Some(damaged) if report.unavailable.contains(&damaged.damage) => {
            let outage = std::io::Error::other(evener_store::archive::Unavailable(damaged.damage.found));
            Err(OpenError::io(format!("read {}", damaged.damage.file))(outage).into())
        }
        Some(damaged) => Err(OpenError::Damaged(damaged.damage).into()),
        None => Ok(()),
    }
}

/// Returns whether the state may be past the point after the next frame.
fn may_pass(replay: &Replay, frame: &Frame, to: RestorePoint) -> bool {
    match to {
        RestorePoint::End => false,
        RestorePoint::Position(context, position) => {
            let head = replay.state().head(context);
            frame.context == context && head.0 + u64::from(frame.count) > position.0
        }
        RestorePoint::Time(time) => {
            frame.kind == FrameKind::Commands && Payload::parse(&frame.payload).is_ok_and(|entry| entry.proposed > time)
        }
    }
}

/// Returns whether a command stored events at or after a position.
fn passes(outcome: &Outcome, position: Position) -> bool {
    matches!(outcome, Outcome::Appended(Appended { next, repeated: false, .. }) if *next > position)
}

/// Returns the frame with its first commands only; `None` if there are none.
fn first_commands(frame: &Frame, keep: usize) -> Result<Option<Frame>, String> {
    if keep == 0 {
        return Ok(None);
    }
    let text = |error: evener_store::encoding::codec::DecodeError| error.to_string();
    let mut entry: Entry = read_entry(&frame.payload).map_err(text)?;
    entry.commands.truncate(keep);
    let payload = encode_entry(&entry);
    let appends = Payload::parse(&payload).map_err(text)?.appends();
    let count = appends.map(|append| append.map(|(_, events)| events.len())).sum::<Result<usize, _>>().map_err(text)?;
    Ok(Some(Frame {
        count: u32::try_from(count).expect("fewer events than in the whole entry"),
        payload,
        ..frame.clone()
    }))
}

/// Copies the files of the chunks up to `end`, except for those that are to be `archived`.
fn copy(
    source: &dyn Disk,
    target: &dyn Disk,
    chunk_bytes: u64,
    end: Option<FrameLocation>,
    archived: &BTreeSet<LogIndex>,
) -> io::Result<()> {
    for first in source.list(CHUNK_DIR)?.iter().filter_map(|name| chunk_first(name)) {
        let file = chunk_file(first);
        let len = match end {
            _ if archived.contains(&first) => continue,
            Some(end) if end.chunk < first => break,
            Some(end) if end.chunk == first => end.offset,
            _ => source.len(&file)?.unwrap_or(0),
        };
        if len <= CHUNK_HEADER_BYTES as u64 {
            break;
        }
        // A packed chunk is slower to read, so it has to save some space.
        if end.is_none_or(|end| end.chunk > first)
            && source.form(&file)? != Form::Plain
            && let Some(packed) = pack(source, first, chunk_bytes)?.filter(|it| it.bytes.len() as u64 <= len - len / 8)
        {
            let write = Op::Write { file: file.clone(), offset: 0, bytes: packed.bytes };
            target.perform(vec![Op::Create { file: file.clone(), preallocate: 0 }, write, Op::SyncData { file }])?;
            continue;
        }
        // As by the journal, a chunk that accepts more frames has space for them.
        let is_whole = end.is_none_or(|end| end.chunk > first) && is_sealed(source, first, chunk_bytes)?;
        let preallocate = if len < chunk_bytes && !is_whole { chunk_bytes } else { 0 };
        target.perform(vec![Op::Create { file: file.clone(), preallocate }])?;
        for offset in (0..len).step_by(STEP_BYTES) {
            let bytes = source.read(&file, offset, (len - offset).min(STEP_BYTES as u64) as usize)?.into();
            target.perform(vec![Op::Write { file: file.clone(), offset, bytes }])?;
        }
        target.perform(vec![Op::SyncData { file }])?;
    }
    Ok(())
}

/// The copied log, and the state after its entries.
struct RestoredLog {
    journal: Journal,
    replay: Replay,
    index: Option<Index>,
}

impl RestoredLog {
    /// Applies all entries, which also compares the results with the footers.
    fn replay(&self) -> io::Result<()> {
        let mut from = self.journal.applied_next().unwrap_or_default();
        loop {
            let frames = self.journal.read(from, LogIndex(u64::MAX), STEP_BYTES)?;
            let Some(last) = frames.last() else { return Ok(()) };
            from = last.index.next();
            self.apply(&frames)?;
        }
    }

    fn apply(&self, frames: &[Frame]) -> io::Result<()> {
        let mut apply_results = Vec::<ApplyResult>::with_capacity(frames.len());
        for frame in frames {
            let apply_result = self.replay.apply(frame).map_err(io::Error::other)?;
            if let Some(index) = &self.index {
                upload::add_to_index(index, &self.replay.state(), frame, &apply_result)?;
            }
            apply_results.push(apply_result);
        }
        self.journal.applied(apply_results);
        self.journal.stopped().map_or(Ok(()), |why| Err(io::Error::other(why)))
    }

    fn append(&self, frames: Vec<Frame>) -> io::Result<()> {
        wait(|done| self.journal.append(frames.clone(), done))?;
        self.apply(&frames)
    }

    /// Appends and commits an entry.
    fn commit(&self, commands: Vec<Command>) -> io::Result<()> {
        self.commit_in(ContextId::DEFAULT, commands)
    }

    fn commit_in(&self, context: ContextId, commands: Vec<Command>) -> io::Result<()> {
        let (last, term) = self.journal.last().expect("the cluster was created");
        let (index, proposed) = (last.next(), self.replay.state().recorded);
        let payload = encode_entry(&Entry { proposed, context, commands });
        self.append(vec![Frame { index, term, kind: FrameKind::Commands, context, count: 0, payload }])?;
        self.journal.save_committed(index);
        Ok(())
    }

    fn describe(&self) -> io::Result<Restored> {
        let (last, _) = self.journal.last().ok_or_else(|| io::Error::other("the copy of the log is empty"))?;
        Ok(describe(last, &self.replay.state()))
    }

    /// Returns the commands that pause all processors. Their ids follow from the incarnation, which is unique.
    fn pauses(&self, incarnation: Incarnation) -> impl Iterator<Item = Command> {
        let state = self.replay.state();
        let names: Vec<_> = state.processors.values().map(|processor| processor.definition.name.clone()).collect();
        names.into_iter().zip(1..).map(move |(name, nth)| {
            let operation = Uuid::from_u128(incarnation.0.as_u128().wrapping_add(nth));
            let (reason, change) = (Some("restored with its processors paused".into()), Change::Pause(name, true));
            Command::Operate(Operate { operation, principal: None, reason, change })
        })
    }

    /// Starts the log of the new cluster, and returns the identity of its first node, which has no name yet.
    fn create_cluster(&self, chunk_bytes: u64, new: NewCluster) -> io::Result<Identity> {
        let NewCluster { cluster, incarnation, paused } = new;
        let (last, term) = self.journal.last().ok_or_else(|| io::Error::other("the copy of the log is empty"))?;
        let (node, proposed) = (self.replay.state().issued.node.next(), self.replay.state().recorded);
        let term = Term(term.0 + 1);
        let (vote, membership) = group_of_one(node, incarnation, term);
        let context = ContextId::DEFAULT;
        // Earlier builds would derive other epochs from this restore. The version of the second command stops them.
        let commands = [Command::Restore(cluster), Command::RaiseLevel(FeatureLevel::DRAINS)];
        let commands = commands.into_iter().chain(self.pauses(incarnation).filter(|_| paused));
        let hold = Command::Storage(StorageChange::Retention(RetentionChange::Hold));
        let is_held = paused && !self.replay.state().storage.retention.is_empty();
        let commands =
            commands.chain([Command::RaiseLevel(FeatureLevel::SAFEGUARDS), hold].into_iter().filter(|_| is_held));
        let has_timers = self.replay.state().timers.count() > 0;
        let commands = commands.chain((paused && has_timers).then(|| Command::pause_timers(true)));
        let restore = encode_entry(&Entry { proposed, context, commands: commands.collect() });
        let frame = |index, kind, payload| Frame { index, term, kind, context, count: 0, payload };
        let (first, second) = (last.next(), last.next().next());
        self.append(vec![
            frame(first, FrameKind::Membership, membership),
            frame(second, FrameKind::Commands, restore),
        ])?;
        self.journal.save_committed(second);
        wait(|done| {
            self.journal.save_vote(vote, done);
            Ok(())
        })?;
        wait(|done| {
            self.journal.save_checkpoint(self.replay.checkpoint(), done);
            Ok(())
        })?;
        Ok(Identity { cluster, node, name: String::new(), incarnation, chunk_bytes })
    }
}

fn describe(last: LogIndex, state: &State) -> Restored {
    let processors = state.processors.values().map(|processor| progress(state, processor)).collect();
    let webhook = |processor: &Processor| match &processor.definition.handler {
        Handler::Webhook(target) | Handler::WebhookBatch(target, _) => Some(target.clone()),
        _ => None,
    };
    Restored {
        last,
        recorded: state.recorded,
        heads: state.heads(),
        processors,
        is_secure: state.access.is_secure_after_restore(),
        runs_programs: state.processors.values().any(|it| matches!(it.definition.handler, Handler::Exec(_))),
        webhooks: state.processors.values().filter_map(webhook).collect(),
    }
}

fn progress(state: &State, processor: &Processor) -> RestoredProcessor {
    RestoredProcessor {
        name: state.address(processor),
        tokens: processor.segments.iter().map(|(segment, record)| (*segment, record.token.low())).collect(),
        set_aside: processor.set_aside.len() as u64,
    }
}

/// Starts a write, and waits until it is durable.
fn wait(start: impl FnOnce(Done) -> io::Result<()>) -> io::Result<()> {
    let (done, result) = channel();
    start(Box::new(move |result| drop(done.send(result))))?;
    result.recv().map_err(|_| io::Error::other("the journal's writer has stopped"))?
}
