//! The state machine: the replicated state decides on each committed entry, its events enter the index, its apply
//! result is recorded in the journal, the mark moves, and its proposer is answered, in this order.
//!
//! openraft only announces how far the log is committed, and which entries have a waiting proposer. The entries are
//! read here, one part at a time, so memory does not depend on how many are committed at once.
//!
//! Raft snapshots are never taken: the log is kept whole, and a restart begins with our checkpoint. Their methods are
//! implemented all the same, because openraft calls them when it starts.

use std::{collections::VecDeque, io, sync::Arc};

use bytes::Bytes;
use evener_core::{
    command::{Entry, Outcome},
    common::{LogIndex, Term},
    erasure::compaction::COMPACTED,
};
use evener_store::{
    ApplyResult, Checkpoint,
    encoding::{codec::EncodedEvent, payload},
};
use futures::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    entry::RaftEntry,
    storage::{ApplyResponder, EntryResponder, RaftLogStorage, RaftStateMachine},
    type_config::alias::{SnapshotMetaOf, SnapshotOf},
};
use parking_lot::Mutex;

use super::{
    layout::{Layout, check_membership},
    log::Log,
    types::{self, LogId, Membership, Payload, StoredMembership, Types, log_id},
};
use crate::applied::recovery::AppliedState;

/// The maximum entries that are applied before the mark moves and their proposers are answered.
const BATCH_ENTRIES_MAX: usize = 64;
/// The bytes of entries after which this happens in any case: a few milliseconds.
const BATCH_BYTES: usize = 512 << 10;

/// The commands with a waiting proposer after which it happens as well: their writers go on while the next entry is
/// applied.
const BATCH_ANSWERS: usize = 48;

/// The replicated state, as openraft uses it.
#[derive(Clone)]
pub(super) struct Machine {
    applied_state: AppliedState,
    /// `None` in openraft's test suite for state machines, which passes whole entries that are in no log.
    log: Option<Log>,
    /// The latest snapshot requested in this process.
    snapshot: Arc<Mutex<Option<Snapshot>>>,
}

type Snapshot = SnapshotOf<Types, SnapshotData>;

/// None for a state to which nothing was applied.
pub(super) type SnapshotData = Option<Checkpoint>;

/// The waiting proposers, each with the index of its entry, in the order of the log.
type Responders = VecDeque<(u64, ApplyResponder<Types>)>;

/// Applied entries whose results are not published yet.
#[derive(Default)]
struct Batch {
    apply_results: Vec<ApplyResult>,
    bytes: usize,
    answers: Vec<(ApplyResponder<Types>, Vec<Outcome>)>,
}

impl Machine {
    pub(super) fn new(applied_state: AppliedState, log: Option<Log>) -> Self {
        Self { applied_state, log, snapshot: Arc::default() }
    }

    /// Applies the entries that are known to be committed at a start. openraft would read 64 of them at a time.
    pub(super) async fn apply_committed(&self) -> io::Result<()> {
        let Some(mut log) = self.log.clone() else { return Ok(()) };
        let Some(committed) = log.read_committed().await? else { return Ok(()) };
        self.apply_log(&log, committed.index, Responders::new()).await
    }

    /// Applies the log up to the entry `last`.
    async fn apply_log(&self, log: &Log, last: u64, mut responders: Responders) -> io::Result<()> {
        let mut next = self.last().map_or(0, |applied| applied.index + 1);
        while next <= last {
            let part = log.read_part(next, last + 1).await?;
            if part.first().map(RaftEntry::index) != Some(next) {
                return Err(io::Error::other(format!("failed to apply entry {next}: it is not in the log")));
            }
            next += part.len() as u64;
            self.apply_part(part, &mut responders).await?;
        }
        Ok(())
    }

    async fn apply_part(&self, entries: Vec<types::Entry>, responders: &mut Responders) -> io::Result<()> {
        let mut batch = Batch::default();
        for entry in entries {
            let id = entry.log_id();
            let (term, index) = (Term(id.leader_id.term), LogIndex(id.index));
            let (outcomes, apply_result) = match &entry.payload {
                EntryPayload::Normal(payload) => {
                    batch.bytes += payload.bytes.len();
                    self.apply_entry(term, index, payload)?
                }
                EntryPayload::Membership(membership) => (
                    Vec::new(),
                    self.applied_state.view.apply_without_commands(term, index, Some(membership.to_bytes())),
                ),
                EntryPayload::Blank => (Vec::new(), self.applied_state.view.apply_without_commands(term, index, None)),
            };
            assert_eq!(apply_result.index, index, "each entry gets its own apply result");
            batch.apply_results.push(apply_result);
            let responder = responders.pop_front_if(|(of, _)| *of == index.0);
            batch.answers.extend(responder.map(|(_, responder)| (responder, outcomes)));
            let answers: usize = batch.answers.iter().map(|(_, outcomes)| outcomes.len()).sum();
            if batch.apply_results.len() >= BATCH_ENTRIES_MAX || batch.bytes >= BATCH_BYTES || answers >= BATCH_ANSWERS
            {
                self.settle(&mut batch);
                // Yields from time to time, so that a long replay does not block its thread.
                tokio::task::yield_now().await;
            }
        }
        self.settle(&mut batch);
        Ok(())
    }

    fn apply_entry(&self, term: Term, index: LogIndex, payload: &Payload) -> io::Result<(Vec<Outcome>, ApplyResult)> {
        if let (COMPACTED, 0, Some(journal)) = (payload.context, payload.count, &self.applied_state.journal) {
            return Err(journal.lacks_baseline());
        }
        let entry: Entry<EncodedEvent<'_>> = payload::read_entry(&payload.bytes)
            .map_err(|error| io::Error::other(format!("failed to apply entry {index} of the log: {error}")))?;
        let (outcomes, apply_result) = self.applied_state.view.apply(term, index, &entry);
        debug_assert_eq!(outcomes.len(), entry.commands.len(), "each command has one outcome");
        self.applied_state.index_events(index, apply_result.recorded, &entry, &payload.bytes, &outcomes);
        Ok((outcomes, apply_result))
    }

    fn membership(&self) -> io::Result<StoredMembership> {
        let applied = self.applied_state.view.membership();
        let Some((term, index)) = applied.at else { return Ok(StoredMembership::default()) };
        let membership = Membership::from_bytes(Bytes::from(applied.layout)).map_err(io::Error::other)?;
        Ok(StoredMembership::new(Some(log_id(term, index)), membership))
    }

    fn last(&self) -> Option<LogId> {
        self.applied_state.view.last().map(|(term, index)| log_id(term, index))
    }

    /// Moves the mark and then answers the waiting proposers, so that their reads see their writes.
    fn settle(&self, batch: &mut Batch) {
        let Batch { apply_results, bytes, answers } = std::mem::take(batch);
        self.applied_state.applied(apply_results, bytes);
        for (responder, outcomes) in answers {
            responder.send(outcomes);
        }
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last(), self.membership()?))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let (mut announced, mut responders) = (Vec::new(), Responders::new());
        while let Some((entry, responder)) = entries.try_next().await? {
            responders.extend(responder.map(|responder| (entry.index(), responder)));
            announced.push(entry);
        }
        match (&self.log, announced.last()) {
            (Some(log), Some(last)) => self.apply_log(log, last.index(), responders).await,
            _ => self.apply_part(announced, &mut responders).await,
        }
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, snapshot: SnapshotData) -> io::Result<()> {
        if let Some(checkpoint) = &snapshot {
            self.applied_state.view.install(checkpoint, check_membership)?;
        }
        *self.snapshot.lock() = Some(Snapshot { meta: meta.clone(), snapshot });
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshot.lock().clone())
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let meta = SnapshotMetaOf::<Types> { last_log_id: self.last(), last_membership: self.membership()? };
        let snapshot = Snapshot { meta, snapshot: self.applied_state.view.image().map(|(_, encode)| encode()) };
        *self.snapshot.lock() = Some(snapshot.clone());
        Ok(snapshot)
    }
}
