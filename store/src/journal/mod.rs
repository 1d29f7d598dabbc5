//! The journal: the Raft log, the vote and the checkpoint of one node. The Raft log *is* the event log, so every event
//! is written once.
//!
//! A [`Journal`] is a handle; clones refer to the same journal. Appended frames can be read at once; they are durable
//! when `done` is called. `crate::log::writer` documents the order of writes, [`crate::recovery`] the recovery at a
//! start.

mod baselines;
mod damage;
mod part;
mod read;
mod rewrite;
mod seal;
mod small_files;

use std::{
    collections::BTreeSet,
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use evener_core::common::{LogIndex, Term};
use parking_lot::Mutex;

use crate::{
    disk::{Disk, Done, Space},
    error::{Damage, OpenError},
    format::{
        apply_result::ApplyResult,
        chunk::{chunk_file, damaged_frame, read_written},
        frame::{Frame, FrameLocation, STEP_BYTES},
        sealed::SealedChunk,
    },
    log::{
        Chunk, Extent, Phase,
        offsets::SealedOffsets,
        settings::JournalSettings,
        writer::{Effects, Input, Writer},
    },
    recovery::{self, AcceptCheckpoint, Recovered},
    state::checkpoint::{CHECKPOINT_BYTES_MAX, Checkpoint, SavedCheckpoint},
};

use self::seal::full_chunk;
pub use part::ChunkPart;
pub use rewrite::Rewritten;

/// A description of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkInfo {
    /// The index of its first frame.
    pub first: LogIndex,
    /// The index of its last frame.
    pub last: LogIndex,
    /// The length of its file if it is sealed, otherwise of its header and frames.
    pub bytes: u64,
    /// Its hash, the same on every node; `None` until it is sealed.
    pub hash: Option<u128>,
}

/// The Raft log, the vote and the checkpoint of one node.
#[derive(Clone)]
pub struct Journal {
    inner: Arc<Inner>,
}

struct Inner {
    disk: Arc<dyn Disk>,
    chunk_bytes: u64,
    writer: Mutex<Writer>,
    offsets: SealedOffsets,
    /// The apply results of the sealed chunk that was read last, by its first index.
    footer: Mutex<Option<(LogIndex, Arc<Vec<ApplyResult>>)>>,
    /// The chunks in which a read has found damage.
    damaged: Mutex<BTreeSet<LogIndex>>,
    on_damage: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// A checkpoint is being saved. All are written to the same temporary file.
    saving: Arc<AtomicBool>,
    /// Held while chunks are sealed: one after the other.
    sealing: Mutex<()>,
    /// Held for writing while a sealed chunk gets another hash.
    versions: parking_lot::RecursiveRwLock<()>,
}

impl Journal {
    /// Opens the journal in a data directory: creates it if the directory is empty, otherwise checks and recovers it.
    pub fn open(disk: Arc<dyn Disk>, settings: JournalSettings) -> Result<(Self, Recovered), OpenError> {
        Self::open_with(disk, settings, &mut |_| Ok(()))
    }

    /// Opens the journal, and uses the first checkpoint that `accept` accepts. A rejected checkpoint is skipped, as is
    /// one whose file is invalid.
    pub fn open_with(
        disk: Arc<dyn Disk>,
        settings: JournalSettings,
        accept: &mut AcceptCheckpoint<'_>,
    ) -> Result<(Self, Recovered), OpenError> {
        let (writer, recovered) = recovery::recover(&*disk, settings, accept)?;
        let inner = Inner {
            disk,
            chunk_bytes: settings.chunk_bytes,
            writer: Mutex::new(writer),
            offsets: SealedOffsets::default(),
            footer: Mutex::default(),
            damaged: Mutex::default(),
            on_damage: OnceLock::new(),
            saving: Arc::default(),
            sealing: Mutex::default(),
            versions: Default::default(),
        };
        Ok((Self { inner: Arc::new(inner) }, recovered))
    }

    /// Appends frames. They can be read when this returns, and are durable when `done` is called. An error means that
    /// nothing was appended, and `done` will not be called.
    pub fn append(&self, frames: Vec<Frame>, done: Done) -> io::Result<()> {
        let mut writer = self.inner.writer.lock();
        writer.check_append(&frames)?;
        let completions = self.inner.step_locked(&mut writer, Input::Append(frames, done));
        drop(writer);
        completions.call_all();
        Ok(())
    }

    /// Removes every frame after `last`, or all frames for `None`. Applied frames cannot be removed: the journal stops
    /// on such a request.
    pub fn truncate_after(&self, last: Option<LogIndex>, done: Done) {
        self.step(Input::Truncate(last, done));
    }

    /// Replaces the vote.
    pub fn save_vote(&self, vote: Bytes, done: Done) {
        self.step(Input::Vote(vote, done));
    }

    /// Returns the vote saved last.
    pub fn vote(&self) -> Option<Bytes> {
        self.inner.writer.lock().vote_record.vote.clone()
    }

    /// Records the committed index. It is not synced: after a crash an earlier index may be found.
    pub fn save_committed(&self, index: LogIndex) {
        self.step(Input::Committed(index));
    }

    /// Syncs the watermark if it has moved since the last sync; to be called once a second. If a later start cannot
    /// read a frame appended before that, it is damage and not a torn write, even after a power cut.
    pub fn sync_watermark(&self) {
        self.step(Input::SyncWatermark);
    }

    /// Returns the last recorded committed index.
    pub fn committed(&self) -> Option<LogIndex> {
        self.inner.writer.lock().committed()
    }

    /// Hides all frames up to this one. They stay on disk; but if the log ends before this frame, it is removed and
    /// starts over after it.
    pub fn hide_below(&self, hidden: Option<(LogIndex, Term)>, done: Done) {
        self.step(Input::Hide(hidden, done));
    }

    /// Returns the last hidden frame.
    pub fn hidden(&self) -> Option<(LogIndex, Term)> {
        self.inner.writer.lock().log.hidden
    }

    /// Returns the first visible frame.
    pub fn first(&self) -> Option<(LogIndex, Term)> {
        self.inner.writer.lock().log.first()
    }

    /// Returns the last frame; if there is none, the last hidden frame.
    pub fn last(&self) -> Option<(LogIndex, Term)> {
        self.inner.writer.lock().log.last()
    }

    /// Returns the last durable frame.
    pub fn durable(&self) -> Option<LogIndex> {
        self.inner.writer.lock().log.durable
    }

    /// Returns the bytes of the frames that wait to be written and synced. They are in memory.
    pub fn unsynced_bytes(&self) -> usize {
        self.inner.writer.lock().unsynced_bytes()
    }

    /// Returns the term of a frame without reading it.
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.inner.writer.lock().log.term_at(index)
    }

    /// Returns the last frame of each term from `first` to `last`, both of which exist, without reading any.
    pub fn last_of_terms(&self, first: LogIndex, last: LogIndex) -> Vec<(LogIndex, Term)> {
        let terms = self.inner.writer.lock().log.terms_in(first, last.next());
        let ends = terms.iter().skip(1).map(|(next, _)| LogIndex(next.0 - 1)).chain([last]);
        ends.zip(&terms).map(|(end, (_, term))| (end, *term)).collect()
    }

    /// Returns the chunks in order.
    pub fn chunks(&self) -> Vec<ChunkInfo> {
        let writer = self.inner.writer.lock();
        let info = |chunk: &Chunk| {
            let (bytes, hash) = match chunk.phase {
                Phase::Sealed(SealedChunk { hash, bytes, .. }) => (bytes, Some(hash)),
                Phase::Open | Phase::Sealing => (chunk.end(), None),
            };
            ChunkInfo { first: chunk.first, last: LogIndex(chunk.next().0 - 1), bytes, hash }
        };
        writer.log.chunks.iter().map(info).collect()
    }

    /// Returns how many bytes the chunks of the log take on disk, footers included.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        let bytes = |chunk: &Chunk| chunk.sealed().map_or(chunk.end(), |sealed| sealed.bytes);
        self.inner.writer.lock().log.chunks.iter().map(bytes).sum()
    }

    /// Returns the apply result of a frame, or `None` if it is not applied.
    pub fn apply_result(&self, index: LogIndex) -> io::Result<Option<ApplyResult>> {
        let chunk = {
            let writer = self.inner.writer.lock();
            let Some(chunk) = writer.log.chunk_of(index) else { return Ok(None) };
            let Some(sealed) = chunk.sealed() else {
                let first = writer.apply_results.front().map_or(LogIndex(u64::MAX), |apply_result| apply_result.index);
                let number = index.0.checked_sub(first.0);
                return Ok(number.and_then(|number| writer.apply_results.get(number as usize).cloned()));
            };
            sealed
        };
        let apply_results = self.inner.sealed_apply_results(&chunk)?;
        Ok(apply_results.get((index.0 - chunk.first.0) as usize).cloned())
    }

    /// Records the results of applied frames, and seals the chunks that are full: see [`record`](Self::record).
    pub fn applied(&self, apply_results: Vec<ApplyResult>) {
        if self.record(apply_results) {
            self.seal_full_chunks();
        }
    }

    /// Records the results of applied frames, one per frame, in order. Returns whether a chunk is full, applied and
    /// synced: the caller then calls [`seal_full_chunks`](Self::seal_full_chunks), at any time and on any thread.
    ///
    /// The apply results of frames that a start replays must equal those in the footers: otherwise the footers or the
    /// state are damaged, and the journal stops.
    #[must_use]
    pub fn record(&self, apply_results: Vec<ApplyResult>) -> bool {
        if let Err(error) = self.check_replayed(&apply_results) {
            self.step(Input::Failed(error.to_string()));
            return false;
        }
        let mut writer = self.inner.writer.lock();
        let Err(reason) = record_apply_results(&mut writer, apply_results) else {
            return full_chunk(&writer).is_some();
        };
        let completions = self.inner.step_locked(&mut writer, Input::Failed(reason));
        drop(writer);
        completions.call_all();
        false
    }

    /// Returns whether a chunk is full, applied and synced, but not sealed. A frame that a quorum has may be applied
    /// before this disk has synced it, so this can become true after the last [`record`](Self::record).
    pub fn has_full_chunk(&self) -> bool {
        full_chunk(&self.inner.writer.lock()).is_some()
    }

    /// Returns whether the last chunk accepts more frames.
    pub fn has_open_chunk(&self) -> bool {
        self.inner.writer.lock().log.chunks.last().is_some_and(|chunk| !chunk.is_full)
    }

    /// Compares the apply results of frames in sealed chunks, which are the first ones, with those in the footers.
    fn check_replayed(&self, apply_results: &[ApplyResult]) -> io::Result<()> {
        let mut rest = apply_results;
        while let Some(first) = rest.first() {
            let Some(chunk) = self.sealed_chunk_of(first.index) else { return Ok(()) };
            let sealed = self.inner.sealed_apply_results(&chunk)?;
            let (here, later) = rest.split_at(rest.partition_point(|apply_result| apply_result.index < chunk.next));
            let recorded = |apply_result: &ApplyResult| sealed.get((apply_result.index.0 - chunk.first.0) as usize);
            let differs = |apply_result: &&ApplyResult| {
                !recorded(apply_result).is_some_and(|sealed| sealed.agrees_with(apply_result))
            };
            if let Some(apply_result) = here.iter().find(differs) {
                let found = "its footer records another result of applying the frame";
                return Err(Damage::new(chunk_file(chunk.first), chunk.end, found)
                    .with_frame(apply_result.index)
                    .into());
            }
            rest = later;
        }
        Ok(())
    }

    /// Returns the next frame to apply, or `None` if the log was always empty.
    pub fn applied_next(&self) -> Option<LogIndex> {
        self.inner.writer.lock().applied_next
    }

    /// Saves an image of the replicated state. It must not be newer than the apply results passed to
    /// [`Journal::applied`]. Blocks while the image is written; appends do not wait for that. The checkpoint takes
    /// effect once all frames appended before it are synced, so it is never newer than the synced log. A second one is
    /// refused until then.
    pub fn save_checkpoint(&self, checkpoint: Checkpoint, done: Done) {
        let writer = self.inner.writer.lock();
        let index = checkpoint.index;
        let open: Vec<_> =
            writer.apply_results.iter().take_while(|apply_result| apply_result.index <= index).cloned().collect();
        let saved = SavedCheckpoint { checkpoint, open };
        let refused = if writer.applied_next.is_none_or(|next| index >= next) {
            Some(format!("a checkpoint of frame {index} cannot be saved before the frame is applied"))
        } else if saved.bytes() > CHECKPOINT_BYTES_MAX {
            Some(format!("the checkpoint exceeds the limit of {CHECKPOINT_BYTES_MAX} bytes"))
        } else {
            None
        };
        drop(writer);
        if let Some(reason) = refused {
            return done(Err(io::Error::new(io::ErrorKind::InvalidInput, reason)));
        }
        if self.inner.saving.swap(true, Relaxed) {
            return done(Err(io::Error::new(io::ErrorKind::ResourceBusy, "another checkpoint is being saved")));
        }
        let saving = self.inner.saving.clone();
        let done: Done = Box::new(move |result| {
            saving.store(false, Relaxed);
            done(result);
        });
        match self.inner.disk.perform(saved.write()) {
            Ok(()) => self.step(Input::Checkpoint(done)),
            Err(error) => {
                // The disk may be full: what was written must not take the space of the next one.
                let _ = self.inner.disk.perform(vec![SavedCheckpoint::remove_written()]);
                done(Err(error));
            }
        }
    }

    /// Reads and checks every byte of the chunks, and returns the first damage as an error.
    pub fn verify(&self) -> io::Result<()> {
        let chunks = self.inner.writer.lock().log.chunks.clone();
        for chunk in chunks {
            match chunk.phase {
                Phase::Sealed(sealed) => self.inner.verify_sealed(&sealed)?,
                Phase::Open | Phase::Sealing => {
                    let mut from = chunk.first;
                    while let Some(last) = self.read(from, chunk.next(), STEP_BYTES)?.last() {
                        from = last.index.next();
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the space of its file system.
    pub fn space(&self) -> io::Result<Space> {
        self.inner.disk.space()
    }

    /// Sets how long the disk polls for the next write, see [`Disk::set_poll_time`].
    pub fn set_poll_time(&self, time: std::time::Duration) {
        self.inner.disk.set_poll_time(time);
    }

    /// Returns the size of chunks.
    #[must_use]
    pub fn chunk_bytes(&self) -> u64 {
        self.inner.chunk_bytes
    }

    /// Returns why the journal has stopped, or `None` while it runs.
    pub fn stopped(&self) -> Option<String> {
        self.inner.writer.lock().failed.clone()
    }

    /// Returns the number of frame offsets for which the log has memory.
    #[cfg(test)]
    pub(crate) fn offsets_in_log(&self) -> usize {
        self.inner.writer.lock().log.chunks.iter().map(|chunk| chunk.ends.capacity()).sum()
    }

    fn step(&self, input: Input) {
        Inner::step(self.inner.clone(), input);
    }
}

/// Records apply results in memory, except those of frames in sealed chunks, whose footers hold them.
fn record_apply_results(writer: &mut Writer, apply_results: Vec<ApplyResult>) -> Result<(), String> {
    for apply_result in apply_results {
        let next = writer.applied_next.or_else(|| writer.log.base()).unwrap_or_default();
        if apply_result.index < next {
            continue;
        }
        if apply_result.index > next {
            return Err(format!("frame {} was applied, but the next frame is {next}", apply_result.index));
        }
        let Some(chunk) = writer.log.chunk_of(apply_result.index) else {
            return Err(format!("frame {next} was applied, but is not in the log"));
        };
        let sealed = chunk.is_sealed();
        writer.applied_next = Some(next.next());
        // They have no gap, although a repair may have put a sealed chunk after an unsealed one.
        if !sealed || !writer.apply_results.is_empty() {
            writer.apply_results.push_back(apply_result);
        }
    }
    Ok(())
}

/// Callbacks with their results, to be called once the writer is unlocked.
#[must_use]
struct Completions(Vec<(Done, io::Result<()>)>);

impl Completions {
    fn call_all(self) {
        self.0.into_iter().for_each(|(done, result)| done(result));
    }
}

impl Inner {
    /// Processes one input. Drops its own handle before it calls the callbacks, so that a caller that drops the last
    /// handle in a callback unlocks the directory at once.
    fn step(inner: Arc<Self>, input: Input) {
        let completions = inner.step_locked(&mut inner.writer.lock(), input);
        drop(inner);
        completions.call_all();
    }

    /// Processes one input. Submits to the disk while the writer is locked, to keep the order.
    fn step_locked(self: &Arc<Self>, writer: &mut Writer, input: Input) -> Completions {
        let Effects { watermark, group, completions } = writer.step(input);
        if let Some(watermark) = watermark {
            let journal = Arc::downgrade(self);
            let report = move |result: io::Result<()>| {
                if let (Err(error), Some(journal)) = (result, journal.upgrade()) {
                    Self::step(journal, Input::Failed(error.to_string()));
                }
            };
            self.disk.submit(vec![watermark], Box::new(report));
        }
        if let Some(group) = group {
            let journal = self.clone();
            self.disk.submit(group, Box::new(move |result| Self::step(journal, Input::Finished(result))));
        }
        Completions(completions)
    }

    /// Reads adjacent frames from a chunk and checks each.
    fn read_frames(&self, Extent { location, len, first }: Extent) -> io::Result<Vec<Frame>> {
        let bytes = Bytes::from(read_written(&*self.disk, location.chunk, location.offset, len)?);
        let mut frames = Vec::new();
        let (mut at, mut index) = (0, first);
        while at < bytes.len() {
            let here = FrameLocation { offset: location.offset + at as u64, ..location };
            let frame = Frame::decode(here, &bytes.slice(at..))
                .map_err(|error| damaged_frame(location.chunk, here.offset, index, &error))?;
            crate::format::chunk::check_index(location.chunk, here.offset, index, &frame)?;
            at += frame.bytes();
            index = index.next();
            frames.push(frame);
        }
        Ok(frames)
    }

    fn sealed_apply_results(&self, chunk: &SealedChunk) -> io::Result<Arc<Vec<ApplyResult>>> {
        if let Some((_, apply_results)) = self.footer.lock().as_ref().filter(|(first, _)| *first == chunk.first) {
            return Ok(apply_results.clone());
        }
        let (_held, chunk) = self.current(chunk);
        let (footer, _) = self.noting_damage(chunk.first, chunk.read_footer(&*self.disk))?;
        let apply_results = Arc::new(footer.apply_results);
        *self.footer.lock() = Some((chunk.first, apply_results.clone()));
        Ok(apply_results)
    }
}
