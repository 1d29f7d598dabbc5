//! Recovery of the applied state at a start, and the checkpoints that it starts from: the replicated state, the index
//! of all events, and the entries after the checkpoint.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_core::{
    command::{Change, Command, Entry, Operate, Outcome},
    common::{ClusterId, ContextId, LogIndex, NodeId, Timestamp},
    erasure::{StorageChange, loss::LossChange},
    events::EventContent,
};
use evener_store::{
    ApplyResult, Checkpoint, Disk, Identity, Journal, OpenError, Recovered,
    index::{Index, PART_NAMES},
    recovery::{UnusableCheckpoint, verify::verify_checkpoints},
};
use tokio::{
    sync::{Mutex, Notify, oneshot},
    time::{Instant, sleep, timeout},
};

use super::{view::StateView, watchers::Watchers};
use crate::{background::Background, blocking, config::Checkpoint as Settings};

/// How many nodes in a row write their checkpoints at different times.
const CHECKPOINT_PHASES: u64 = 8;
/// The time after the last read of the checkpoint in which another new node is assumed to copy it still.
const COPY_PAUSE_MAX: Duration = Duration::from_secs(10);
/// How long a new node waits for a new checkpoint: well below the time limit of its request.
const RENEWAL_WAIT: Duration = Duration::from_secs(5);

/// The data that applying an entry changes.
#[derive(Clone)]
pub(crate) struct AppliedState {
    /// The replicated state.
    pub view: Arc<StateView>,
    /// The index of all events.
    pub index: Index,
    /// The processors and tails that wait for entries.
    pub watchers: Arc<Watchers>,
    /// Notified after an entry that may have changed timers.
    pub timers_changed: Arc<Notify>,
    /// `None` in openraft's test suite for state machines, which has no log.
    pub journal: Option<Journal>,
    pace: Arc<Pace>,
    /// The work on the data directory for which a stop waits.
    pub background: Arc<Background>,
}

/// Determines when the next checkpoint is due.
struct Pace {
    settings: Settings,
    entries: AtomicU64,
    bytes: AtomicU64,
    /// The names in the newest part of the index with which one is due in any case.
    names: AtomicUsize,
    writing: AtomicBool,
    /// Held while a checkpoint is written: one at a time.
    checkpoint: Mutex<()>,
    /// Whether no more are written.
    stopped: AtomicBool,
    /// When a new node has last read a part of the checkpoint.
    copied: parking_lot::Mutex<Option<Instant>>,
}

impl AppliedState {
    /// Opens the journal of a node of `cluster`. The applied state is that of the newest usable checkpoint, with an
    /// index of all events whose positions are known. Later entries are applied again when Raft reports them as
    /// committed; if no checkpoint is usable, these are all entries after the latest baseline. For `check_layout` see
    /// [`StateView::recover`].
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        journal: evener_store::JournalSettings,
        settings: Settings,
        cluster: ClusterId,
        check_layout: impl Fn(&[u8]) -> io::Result<()>,
    ) -> Result<(Self, Journal, Recovered), OpenError> {
        let mut view = None;
        let mut accept = |checkpoint: &Checkpoint| {
            view = Some(state_of(cluster, checkpoint, &check_layout)?);
            Ok(())
        };
        let (journal, recovered) = Journal::open_with(disk.clone(), journal, &mut accept)?;
        let action = || OpenError::io("read the baseline of the log");
        let view = match journal.skip_to_baseline().map_err(action())? {
            Some(baseline) => StateView::recover(&baseline.checkpoint(), &check_layout).map_err(action())?,
            None => view.unwrap_or_default(),
        };
        let index = Index::open_for(&disk, cluster, &journal, &view.state(), settings.index_filter_bytes);
        let index = index.map_err(OpenError::io("index the events of the log"))?;
        index.cache().set_budget(settings.cache_bytes);
        let pace = Pace {
            settings,
            entries: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            names: AtomicUsize::new(PART_NAMES),
            writing: AtomicBool::new(false),
            checkpoint: Mutex::new(()),
            stopped: AtomicBool::new(false),
            copied: parking_lot::Mutex::new(None),
        };
        let (view, pace, background) = (Arc::new(view), Arc::new(pace), Arc::default());
        let watchers = Arc::new(Watchers::new(index.clone()));
        let timers_changed = Arc::default();
        let applied_state =
            Self { view, index, watchers, timers_changed, journal: Some(journal.clone()), pace, background };
        applied_state.update_merged();
        applied_state.update_erased();
        applied_state.watchers.on_contexts_changed(&applied_state.view.state());
        Ok((applied_state, journal, recovered))
    }

    /// Makes the first checkpoint due earlier, on each node by another part of the time between two. All nodes apply
    /// the same entries together, and the log waits for the disk while a checkpoint is written: so a majority always
    /// goes on.
    pub(crate) fn stagger_checkpoints(&self, node: NodeId) {
        let Pace { settings, entries, bytes, names, .. } = &*self.pace;
        let part = |all: u64| all / CHECKPOINT_PHASES * (node.0 % CHECKPOINT_PHASES);
        entries.fetch_add(part(settings.entries), Relaxed);
        bytes.fetch_add(part(settings.bytes), Relaxed);
        names.fetch_add(part(PART_NAMES as u64 / 4) as usize, Relaxed);
    }

    /// Starts to write the complete parts of the index.
    pub(crate) fn write_index_files(&self) {
        let index = self.index.clone();
        self.background.start(move || match index.write_files() {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => {
                tracing::warn!(%error, "failed to write an index file; trying again after the next checkpoint");
            }
            _ => {}
        });
    }

    /// Logs what a start found on disk.
    pub(crate) fn log_recovery(&self, identity: &Identity, recovered: &Recovered, took: Duration) {
        let ends = self.journal.as_ref().and_then(|journal| Some((journal.first()?.0, journal.last()?.0)));
        tracing::info!(
            cluster = %identity.cluster,
            member = %identity.node,
            fresh = recovered.fresh,
            frames = ends.map_or(0, |(first, last)| last.0.saturating_sub(first.0) + 1),
            last_frame = ends.map(|(_, last)| last.0),
            events_in_checkpoint = self.index.head(ContextId::DEFAULT).0,
            checkpoint = recovered.checkpoint.as_ref().map(|checkpoint| checkpoint.index.0),
            torn_bytes = recovered.torn.as_ref().map(|torn| torn.bytes),
            took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
            "recovered the log"
        );
    }

    #[cfg(test)]
    pub(crate) fn without_log(self) -> Self {
        Self { journal: None, ..self }
    }

    /// Adds the events of an applied entry to the index, and notes whom the entry concerns.
    pub(crate) fn index_events(
        &self,
        index: LogIndex,
        recorded: Timestamp,
        entry: &Entry<impl EventContent>,
        payload: &[u8],
        outcomes: &[Outcome],
    ) {
        // First, since a merged context does not have later events of a context that was removed from it.
        if entry.commands.iter().any(changes_merged) {
            self.update_merged();
        }
        if entry.commands.iter().any(erases) {
            self.update_erased();
        } else if entry.commands.iter().any(|command| matches!(command, Command::Storage(StorageChange::Retention(_))))
        {
            self.index.set_time_resets(self.view.with_state(|state, _| state.time_resets()));
        }
        if entry.commands.iter().any(|command| matches!(command, Command::Storage(StorageChange::Compaction(_)))) {
            self.index.set_compaction(self.view.with_state(|state, _| state.safeguards.compaction.clone()));
        }
        self.index.apply(index, recorded, entry, payload, outcomes);
        let state = self.view.state();
        if entry.commands.iter().any(|command| changes_merged(command) || erases(command)) {
            self.watchers.on_contexts_changed(&state);
        }
        self.watchers.on_entry(&state, index, entry, outcomes);
        if entry.commands.iter().filter_map(Command::append).any(|append| append.timers.is_some()) {
            self.timers_changed.notify_one();
        }
    }

    /// Starts to seal the full chunks on another thread, since that may read them.
    pub(crate) fn seal_full_chunks(&self) {
        if let Some(journal) = self.journal.clone() {
            self.background.start(move || journal.seal_full_chunks());
        }
    }

    /// Records that entries were applied: the journal may seal their chunks, and the applied mark advances. Starts a
    /// checkpoint if one is due.
    pub(crate) fn applied(&self, apply_results: Vec<ApplyResult>, bytes: usize) {
        if apply_results.is_empty() {
            return;
        }
        let entries = self.pace.entries.fetch_add(apply_results.len() as u64, Relaxed) + apply_results.len() as u64;
        let bytes = self.pace.bytes.fetch_add(bytes as u64, Relaxed) + bytes as u64;
        if self.journal.as_ref().is_some_and(|journal| journal.record(apply_results)) {
            self.seal_full_chunks();
        }
        self.view.publish();
        self.watchers.wake();
        let due = entries >= self.pace.settings.entries || bytes >= self.pace.settings.bytes;
        if (due || self.index.recent_names() >= self.pace.names.load(Relaxed)) && !self.pace.writing.swap(true, Relaxed)
        {
            let applied_state = self.clone();
            // In a task of its own, so that apply continues while the image is encoded and written.
            tokio::spawn(async move {
                if let Err(error) = applied_state.checkpoint().await {
                    tracing::warn!(%error, "failed to write a checkpoint; trying again later");
                    // A failed checkpoint costs as much work as a written one, so do not retry at once.
                    sleep(RETRY_AFTER).await;
                }
                applied_state.pace.writing.store(false, Relaxed);
            });
        }
    }

    /// Informs the index of the merged contexts.
    fn update_merged(&self) {
        self.index.set_merged(self.view.with_state(|state, _| state.merged_contexts()));
    }

    fn update_erased(&self) {
        self.index.set_time_resets(self.view.with_state(|state, _| state.time_resets()));
        self.index.set_starts(self.view.with_state(|state, _| state.safeguards.requests.starts()));
        self.index.set_erased(self.view.with_state(|state, _| state.storage.rules_for_reads()));
    }

    /// Replaces both checkpoints, so that neither has what the state has forgotten, and no start has to apply earlier
    /// entries. With `indexes`, no start has to index them either.
    pub(crate) async fn renew_checkpoints(&self, indexes: bool) -> io::Result<()> {
        let own = self.clone();
        // In a task of its own, so that a stop waits for a checkpoint instead of cancelling it.
        let renewal = tokio::spawn(async move {
            let _one = own.pace.checkpoint.lock().await;
            if indexes {
                own.index.complete_recent_part(1);
            }
            own.write_checkpoint().await?;
            own.write_checkpoint().await
        });
        renewal.await.map_err(io::Error::other)??;
        if indexes {
            let index = self.index.clone();
            self.background.run(move || index.write_complete_parts()).await?;
            self.write_index_files();
        }
        Ok(())
    }

    /// Writes a checkpoint of the current state.
    pub(crate) async fn checkpoint(&self) -> io::Result<()> {
        let _one = self.pace.checkpoint.lock().await;
        let (entries, bytes) = (self.pace.entries.load(Relaxed), self.pace.bytes.load(Relaxed));
        self.write_checkpoint().await?;
        // Subtracted only after success, so that a failed checkpoint is due again.
        self.pace.entries.fetch_sub(entries, Relaxed);
        self.pace.bytes.fetch_sub(bytes, Relaxed);
        Ok(())
    }

    /// Prepares the checkpoint for a new node that reads it from this offset on. That has to apply all later entries,
    /// so it gets a new one, unless this would replace the file that another node is copying. The next regular
    /// checkpoint stays due at the same time.
    pub(crate) async fn prepare_checkpoint_copy(&self, offset: u64) {
        let copied = self.pace.copied.lock().replace(Instant::now());
        if offset > 0 || copied.is_some_and(|copied| copied.elapsed() < COPY_PAUSE_MAX) {
            return;
        }
        let applied_state = self.clone();
        // In a task of its own, so that it is not cancelled.
        let renewal = tokio::spawn(async move {
            let _one = applied_state.pace.checkpoint.lock().await;
            if let Err(error) = applied_state.write_checkpoint().await {
                tracing::warn!(%error, "failed to write a checkpoint for a new node; it gets the last one");
            }
        });
        let _ = timeout(RENEWAL_WAIT, renewal).await;
    }

    /// Checks the files of the checkpoints, and replaces them if one is damaged. Returns the bytes of the intact ones,
    /// and the name of a damaged one.
    pub(crate) async fn scrub_checkpoints(&self, disk: Arc<dyn Disk>) -> io::Result<(u64, Option<String>)> {
        let _one = self.pace.checkpoint.lock().await;
        let (intact, damaged) = blocking::run(move || Ok(verify_checkpoints(&*disk))).await?;
        let bytes = intact.into_iter().map(|(_, checkpoint)| checkpoint.image.len() as u64).sum();
        if let Some(damage) = damaged.first() {
            tracing::warn!(file = damage.file, found = damage.found, "a checkpoint is damaged; writing a new one");
            // Twice, because each checkpoint keeps the one before it.
            self.write_checkpoint().await?;
            self.write_checkpoint().await?;
        }
        Ok((bytes, damaged.into_iter().next().map(|damage| damage.file)))
    }

    /// Writes a checkpoint; the caller holds the lock for that.
    async fn write_checkpoint(&self) -> io::Result<()> {
        if self.pace.stopped.load(Relaxed) {
            return Ok(());
        }
        // Before the image is taken, so that the checkpoint covers the part.
        let has_part = self.index.complete_recent_part(self.pace.settings.index_events);
        let (Some(journal), Some((index, encode))) = (&self.journal, self.view.image()) else { return Ok(()) };
        // The image may be of the middle of a batch: the journal accepts it once it has the apply results of the whole
        // batch.
        if timeout(SETTLE_WAIT, self.view.wait_applied(index)).await.is_err() {
            return Err(io::Error::other(format!("the batch that contains entry {index} was not applied in time")));
        }
        let (done, wait) = oneshot::channel();
        let to = journal.clone();
        let save = move || {
            let checkpoint = encode();
            has_space_for(&to, &checkpoint)?;
            to.save_checkpoint(
                checkpoint,
                Box::new(move |result| {
                    let _ = done.send(result);
                }),
            );
            Ok::<_, io::Error>(())
        };
        blocking::start(save).await.map_err(io::Error::other)??;
        wait.await.map_err(|_| io::Error::other("the journal's writer has stopped"))??;
        if has_part {
            self.write_index_files();
        }
        Ok(())
    }

    /// Ends the writing of index files, footers and checkpoints. When this returns, no thread uses the data directory
    /// for them any more. Call it when no more entries are applied.
    pub(crate) async fn stop_writing(&self) {
        self.index.stop_writing();
        self.background.finished().await;
        let _last = self.pace.checkpoint.lock().await;
        self.pace.stopped.store(true, Relaxed);
    }
}

const fn erases<E>(command: &Command<E>) -> bool {
    matches!(
        command,
        Command::Storage(StorageChange::Erase(_) | StorageChange::EraseCopies(..) | StorageChange::BeginRound { .. })
            | Command::Storage(StorageChange::Loss(LossChange::BeginRound { .. } | LossChange::Replaced(..)))
            | Command::RaiseLevel(_)
    )
}

/// Returns whether a command may change the merged contexts.
const fn changes_merged<E>(command: &Command<E>) -> bool {
    let (Command::Operate(Operate { change, .. }) | Command::Previewed(Operate { change, .. }, _)) = command else {
        return false;
    };
    matches!(change, Change::MergeContexts(..) | Change::DeleteContext(..))
}

/// Decodes a checkpoint, which must be of this cluster: files may be copied by hand, and the state of another cluster
/// would be used until the log contradicts it.
pub(crate) fn state_of(
    cluster: ClusterId,
    checkpoint: &Checkpoint,
    check_layout: impl Fn(&[u8]) -> io::Result<()>,
) -> Result<StateView, UnusableCheckpoint> {
    let view = StateView::recover(checkpoint, check_layout).map_err(UnusableCheckpoint::Unreadable)?;
    let found = view.state().cluster;
    if found == cluster {
        Ok(view)
    } else if found == ClusterId::default() {
        Err(UnusableCheckpoint::Unreadable(io::Error::other("its state is older than the cluster")))
    } else {
        Err(UnusableCheckpoint::Foreign(format!(
            "it belongs to cluster {found}, but this node belongs to cluster {cluster}"
        )))
    }
}

/// Refuses a checkpoint that would leave the log without space for its next chunk: the writer would wait for space, and
/// the log with it.
fn has_space_for(journal: &Journal, checkpoint: &Checkpoint) -> io::Result<()> {
    let free = journal.space()?.free;
    let bytes = (checkpoint.image.len() + checkpoint.membership.len()) as u64;
    if free >= bytes.saturating_add(journal.chunk_bytes()) {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::StorageFull,
        format!("the checkpoint has {bytes} bytes; {free} bytes are free, and the log needs a chunk of them"),
    ))
}

/// The delay before a failed checkpoint is retried.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The longest time that applying a batch takes, unless the node is stopping.
const SETTLE_WAIT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use evener_core::{
        command::{Admit, Bootstrap},
        common::{FeatureLevel, Position, Term},
        events::{
            Event,
            append::{Append, Request, Stamp},
            context,
        },
    };
    use evener_store::disk::MemoryDisk;
    use uuid::Uuid;

    use super::*;

    fn open() -> AppliedState {
        let disk = Arc::new(MemoryDisk::new());
        AppliedState::open(disk, Default::default(), Settings::default(), ClusterId::default(), |_| Ok(())).unwrap().0
    }

    fn operate(change: Change) -> Command {
        Command::Operate(Operate { operation: Uuid::new_v4(), principal: None, reason: None, change })
    }

    fn append(state: &AppliedState, context: ContextId) -> Command {
        let event = Event { id: Uuid::new_v4(), kind: "t".into(), ..Event::default() };
        let stamp = Stamp { checked_to: state.index.head(context), heads: vec![] };
        Command::Append(Append::new(Request { events: vec![event], ..Request::default() }, stamp))
    }

    #[test]
    fn nodes_write_their_checkpoints_at_different_times() {
        let left = |node| {
            let state = open();
            state.stagger_checkpoints(NodeId(node));
            let Pace { settings, entries, bytes, names, .. } = &*state.pace;
            let left = (settings.entries - entries.load(Relaxed), settings.bytes - bytes.load(Relaxed));
            assert!(left.0 >= settings.entries / CHECKPOINT_PHASES, "not at once");
            [left.0, left.1, names.load(Relaxed) as u64]
        };
        for trigger in 0..3 {
            let all: std::collections::BTreeSet<_> = (1..=CHECKPOINT_PHASES).map(|node| left(node)[trigger]).collect();
            assert_eq!(all.len() as u64, CHECKPOINT_PHASES);
        }
    }

    #[test]
    fn p5_the_index_has_the_events_of_a_merged_context_within_a_batch() {
        let state = open();
        let merge = |sources: &[&str]| {
            operate(Change::MergeContexts("all".into(), sources.iter().map(|name| (*name).into()).collect()))
        };
        let (default, a, all) = (ContextId::DEFAULT, context::of("a"), context::of("all"));
        let first = Admit {
            name: "n1".into(),
            incarnation: Default::default(),
            peer: "n1:1".into(),
            http: "n1:2".into(),
            level: FeatureLevel::CURRENT,
        };
        let bootstrap = Bootstrap { cluster: ClusterId(Uuid::new_v4()), limits: Default::default(), first };
        let steps = [
            (default, Some(Command::Bootstrap(bootstrap))),
            (default, Some(operate(Change::CreateContext("a".into())))),
            (default, Some(merge(&["default", "a"]))),
            (a, None),
            (default, Some(merge(&["default"]))),
            (a, None),
            (default, None),
            (default, Some(merge(&["default", "a"]))),
            (a, None),
        ];
        let mut heads = Vec::new();
        for (index, (context, command)) in (1..).zip(steps) {
            let command = command.unwrap_or_else(|| append(&state, context));
            let entry = Entry { proposed: Timestamp(index), context, commands: vec![command] };
            let (outcomes, apply_result) = state.view.apply(Term(1), LogIndex(index), &entry);
            assert!(!matches!(outcomes[0], Outcome::Refused(_)), "{outcomes:?}");
            state.index_events(LogIndex(index), apply_result.recorded, &entry, &[], &outcomes);
            heads.push(state.index.head(all));
            assert_eq!(heads.last(), Some(&state.view.with_state(|state, _| state.head(all))), "after entry {index}");
        }
        assert_eq!(heads, [0, 0, 0, 1, 1, 1, 2, 2, 3].map(Position));
    }
}
