//! Raft's log, stored in the journal: the Raft log *is* the event log, and a payload is written once.
//!
//! Votes, entries and truncations go through the journal's single ordered writer. An entry is readable when `append`
//! returns, and reported as durable when it is synced; several groups may be in flight.
//!
//! openraft keeps all that it reads in memory, and limits that only by the number of entries, if at all. So it gets
//! whole entries only for messages to followers, and the [state machine](super::machine) reads the log itself. This
//! relies on what the pinned version does with each kind of read.

use std::{
    collections::BTreeMap,
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds, RangeInclusive},
    sync::Arc,
    time::Duration,
};

use evener_core::common::{ContextId, LogIndex, NodeId, Term};
use evener_store::{Frame, FrameKind, Journal};
use futures::{Stream, stream};
use openraft::{
    EntryPayload, OptionalSend, RaftLogReader,
    entry::RaftEntry,
    storage::{IOFlushed, LogState, RaftLogStorage},
};
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use super::{
    acknowledged::AcknowledgedEntries,
    layout::Layout,
    sync_times::SyncTimes,
    types::{Entry, LogId, Membership, Payload, Types, Vote, log_id},
};
use crate::blocking;

/// The maximum bytes of entries read at once: for one message to a follower, and for one step of apply. A message
/// that exceeds it by one entry still fits the peer frame of 7 MiB, as an entry has at most 5 MiB.
pub(super) const READ_BYTES_MAX: usize = 1 << 20;

/// The most entries of another leader's term that are announced to the state machine at once. It needs only the last
/// one; openraft's storage tests expect a short range to be complete.
const ANNOUNCED_ENTRIES_MAX: u64 = 16;

/// How long a read waits for the repair of a damaged chunk, and how often it tries again.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);
const REPAIR_CHECK: Duration = Duration::from_millis(100);

/// How often a read of archived entries is tried again. It waits for as long as the archive is unavailable.
const ARCHIVE_RETRY: Duration = Duration::from_secs(1);

/// The journal, as openraft uses it.
#[derive(Clone)]
pub(super) struct Log {
    me: NodeId,
    journal: Journal,
    /// The terms in which this process has been the leader. Only their entries can have a waiting proposer. Each
    /// has its memberships by index, because openraft takes the answer to a change of the membership from the entry.
    led_terms: Arc<Mutex<BTreeMap<Term, BTreeMap<u64, Membership>>>>,
    acknowledged: Arc<AcknowledgedEntries>,
    /// Where the last read of archived entries for a follower has ended.
    sent_next: Option<u64>,
    pub sync_times: Arc<SyncTimes>,
}

impl Log {
    pub(super) fn new(me: NodeId, journal: Journal, acknowledged: Arc<AcknowledgedEntries>) -> Self {
        Self { me, journal, led_terms: Arc::default(), acknowledged, sent_next: None, sync_times: Arc::default() }
    }

    /// Raises the vote to the term of the last entry. It is lower if the entries were copied as files, or if the file
    /// of the vote is an older one: the node would then follow a leader of an earlier term, or lead in one.
    pub(super) async fn raise_vote(&mut self) -> io::Result<()> {
        let voted = self.read_vote().await?.map_or(0, |vote| vote.leader_id.term);
        match self.journal.last() {
            // That term has had its leader. No member has the number 0.
            Some((_, Term(term))) if term > voted => self.save_vote(&Vote::new(term, 0)).await,
            _ => Ok(()),
        }
    }

    /// Returns stand-ins for the entries in `[from, to)` that openraft has to pass to the state machine: the last ones,
    /// and all that may have a waiting proposer. The proposer limits the number of those.
    fn announce(&self, from: u64, to: u64) -> Vec<Entry> {
        let Some(((first, _), (last, _))) = self.journal.first().zip(self.journal.last()) else { return Vec::new() };
        let (mut from, to) = (from.max(first.0), to.min(last.next().0));
        let mut entries = Vec::new();
        if from >= to {
            return entries;
        }
        for (last, term) in self.journal.last_of_terms(LogIndex(from), LogIndex(to - 1)) {
            let (end, mut led_terms) = (last.next().0, self.led_terms.lock());
            let mut memberships = led_terms.get_mut(&term);
            if memberships.is_none() {
                from = from.max(end.saturating_sub(ANNOUNCED_ENTRIES_MAX));
            }
            for index in from..end {
                let membership = memberships.as_mut().and_then(|memberships| memberships.remove(&index));
                let payload = membership.map_or(EntryPayload::Blank, EntryPayload::Membership);
                entries.push(Entry::new(log_id(term, LogIndex(index)), payload));
            }
            from = end;
        }
        entries
    }

    /// Keeps the membership of an entry that this node appends as the leader, until the entry is announced.
    fn keep_own_membership(&self, entry: &Entry) {
        if let EntryPayload::Membership(membership) = &entry.payload
            && let Some(memberships) = self.led_terms.lock().get_mut(&Term(entry.log_id().leader_id.term))
        {
            memberships.insert(entry.index(), membership.clone());
        }
    }

    /// Reads the first entries of `[from, to)`: at least one if there is any, then up to [`READ_BYTES_MAX`]. Waits for
    /// the archive if it has them and is unavailable.
    pub(super) async fn read_part(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        loop {
            match self.try_read(from, to, READ_BYTES_MAX).await {
                read if is_unavailable(&read) => sleep(ARCHIVE_RETRY).await,
                read => return read,
            }
        }
    }

    /// Reads entries. If their chunk is damaged, waits until it is repaired: openraft stops the node after an error.
    async fn try_read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let Some((first, _)) = self.journal.first() else { return Ok(Vec::new()) };
        let (from, to) = (LogIndex(from).max(first), LogIndex(to));
        if let Some(recent) = self.journal.read_recent(from, to, bytes_max) {
            return recent.into_iter().map(entry_of).collect();
        }
        let begun = Instant::now();
        loop {
            let journal = self.journal.clone();
            // A slow disk must not delay heartbeats, which have the same threads.
            let read = blocking::start(move || journal.read(from, to, bytes_max)).await.map_err(io::Error::other)?;
            if read.is_ok()
                || is_unavailable(&read)
                || self.journal.damaged_chunks().is_empty()
                || begun.elapsed() > REPAIR_TIMEOUT
            {
                return read?.into_iter().map(entry_of).collect();
            }
            sleep(REPAIR_CHECK).await;
        }
    }
}

fn is_unavailable<T>(read: &io::Result<T>) -> bool {
    read.as_ref().is_err_and(|error| evener_store::archive::Unavailable::of(error).is_some())
}

/// Returns the term of a journal's vote, as [`Log::raise_vote`] leaves it, and its candidate: 0 for none.
pub(crate) fn vote_of(journal: &Journal) -> (Term, NodeId) {
    let vote = journal.vote().and_then(|bytes| Vote::from_bytes(bytes).ok());
    let voted = vote.map(|vote| (Term(vote.leader_id.term), NodeId(vote.leader_id.voted_for)));
    voted.max(journal.last().map(|(_, term)| (term, NodeId(0)))).unwrap_or_default()
}

/// Returns the frame that stores an entry.
pub(super) fn frame_of(entry: Entry) -> Frame {
    let id = entry.log_id();
    let (kind, context, count, payload) = match entry.payload {
        EntryPayload::Blank => (FrameKind::Blank, ContextId::DEFAULT, 0, bytes::Bytes::new()),
        EntryPayload::Membership(membership) => (FrameKind::Membership, ContextId::DEFAULT, 0, membership.to_bytes()),
        EntryPayload::Normal(payload) => (FrameKind::Commands, payload.context, payload.count, payload.bytes),
    };
    Frame { index: LogIndex(id.index), term: Term(id.leader_id.term), kind, context, count, payload }
}

/// Returns the entry stored in a frame.
fn entry_of(frame: Frame) -> io::Result<Entry> {
    let payload = match frame.kind {
        FrameKind::Blank => EntryPayload::Blank,
        FrameKind::Membership => {
            EntryPayload::Membership(Membership::from_bytes(frame.payload).map_err(|error| {
                io::Error::other(format!("failed to read entry {} of the log: {error}", frame.index))
            })?)
        }
        FrameKind::Commands => {
            EntryPayload::Normal(Payload { context: frame.context, count: frame.count, bytes: frame.payload })
        }
    };
    Ok(Entry::new(log_id(frame.term, frame.index), payload))
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

/// Starts work that ends with a call of its `done`, and waits for that.
async fn finished(start: impl FnOnce(evener_store::disk::Done)) -> io::Result<()> {
    let (done, wait) = oneshot::channel();
    start(Box::new(move |result| {
        let _ = done.send(result);
    }));
    wait.await.map_err(|_| io::Error::other("the journal's writer has stopped"))?
}

impl RaftLogReader<Types> for Log {
    /// Returns the first part of the range, and after that only memberships: a start searches the log for them.
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (mut from, to) = bounds(&range);
        let mut entries = Vec::new();
        loop {
            let mut more = self.read_part(from, to).await?;
            let Some(last) = more.last() else { return Ok(entries) };
            from = last.index() + 1;
            more.retain(|entry| entries.is_empty() || matches!(entry.payload, EntryPayload::Membership(_)));
            entries.extend(more);
        }
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        // A new leader finds the end of each follower's log by bisection, which must not wait for the archive. Although
        // openraft asks for at least one entry, it sends an empty request, and that answers the question too.
        if !self.journal.is_archived(LogIndex(start)) {
            // The next chunk may be archived.
            let end = self.journal.end_of_sealed(LogIndex(start)).map_or(end, |next| end.min(next.0));
            return self.read_part(start, end).await;
        }
        if self.sent_next.take() != Some(start) && !self.acknowledged.is_awaited(LogIndex(start)) {
            return Ok(Vec::new());
        }
        // The download continues after a timeout.
        let read = timeout(ARCHIVE_RETRY, self.read_part(start, end)).await.unwrap_or(Ok(Vec::new()));
        read.inspect(|entries| self.sent_next = Some(start + entries.len() as u64))
    }

    /// Announces committed entries to the state machine, without their commands.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        stream::iter(self.announce(from, to).into_iter().map(Ok))
    }

    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        let (first, last) = (LogIndex(range.start().index), LogIndex(range.end().index));
        Ok(self.journal.last_of_terms(first, last).into_iter().map(|(index, term)| log_id(term, index)).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.journal.vote().map(|bytes| Vote::from_bytes(bytes).map_err(io::Error::other)).transpose()
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let id = |(index, term)| log_id(term, index);
        // Hidden entries are purged for openraft. This happens only in its own storage tests.
        Ok(LogState { last_purged_log_id: self.journal.hidden().map(id), last_log_id: self.journal.last().map(id) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        debug_assert!(self.read_vote().await?.is_none_or(|saved| saved <= *vote), "a vote is never taken back");
        if vote.committed && vote.leader_id.voted_for == self.me.0 {
            self.led_terms.lock().entry(Term(vote.leader_id.term)).or_default();
        }
        let bytes = vote.to_bytes();
        finished(|done| self.journal.save_vote(bytes, done)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(id) = committed {
            let own = || self.journal.term_at(LogIndex(id.index));
            debug_assert!(
                own().is_none_or(|own| own.0 == id.leader_id.term),
                "the committed entry is the one in the log"
            );
            self.journal.save_committed(LogIndex(id.index));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let Some(index) = self.journal.committed() else { return Ok(None) };
        // The commit mark is not synced with the log: after a crash it may point past the log's end. Such entries are
        // committed, so a majority still has them and sends them again.
        let index = self.journal.last().map_or(index, |(last, _)| index.min(last));
        Ok(self.journal.term_at(index).map(|term| log_id(term, index)))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let frames: Vec<_> =
            entries.into_iter().inspect(|entry| self.keep_own_membership(entry)).map(frame_of).collect();
        debug_assert!(frames.is_sorted_by_key(|frame| frame.term), "terms never decrease along the log");
        // Their results are only in the footers, which Raft does not send.
        if frames.iter().any(Frame::needs_baseline) {
            return Err(self.journal.lacks_baseline());
        }
        let (sync_times, begun) = (self.sync_times.clone(), Instant::now());
        let done = move |result| {
            callback.io_completed(result);
            sync_times.record(begun);
        };
        self.journal.append(frames, Box::new(done))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        finished(|done| self.journal.truncate_after(last.map(|id| LogIndex(id.index)), done)).await
    }

    #[cfg(not(test))]
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        // The log is kept whole. A purge means that openraft does not use our settings.
        Err(io::Error::other(format!(
            "refused to purge the log up to {log_id}: the log is kept whole; this is a bug in evener, \
             please report it"
        )))
    }

    #[cfg(test)]
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let place = (LogIndex(log_id.index), Term(log_id.leader_id.term));
        finished(|done| self.journal.hide_below(Some(place), done)).await
    }
}
