//! What a restore will write and leave out, found by applying the whole copy before anything is written.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evener_core::{
    command::Entry,
    common::{ContextId, LogIndex},
    erasure::Target,
    events::EventContent,
    state::State,
};
use evener_store::{
    ApplyResult, Disk, Frame,
    archive::Bucket,
    disk::{Form, Space, overlay::Overlay},
    encoding::{codec::EncodedEvent, payload::read_entry},
    format::chunk::chunk_file,
    recovery::{repair::is_sealed, verify::verify_log},
    state::baseline::for_each_until,
};

use super::{
    Cut, NewCluster, RestoreError, RestorePoint, Restored, check_applied, complete, copy, describe, upload::Uploads,
};
use crate::{liveness::disk_reserve::default_reserve, offline::replay::Replay};

/// Estimates of the bytes in the index for each event, and in a footer for each entry.
const INDEX_BYTES_PER_EVENT: u64 = 24;
const FOOTER_BYTES_PER_ENTRY: u64 = 8;

/// The most bytes that a packed chunk has of a compacted entry.
const COMPACTED_ENTRY_BYTES: u64 = 3;

/// A restore that has not begun.
pub struct Plan {
    /// The moment that it restores.
    pub restored: Restored,
    /// The number of later events, for each context but `system` that has some.
    pub left_out: BTreeMap<String, u64>,
    /// What else the new cluster lacks.
    pub losses: Losses,
    source: Arc<dyn Disk>,
    chunk_bytes: u64,
    cut: Cut,
    sizes: Sizes,
    /// The new cluster's archive, and the chunks that go there.
    bucket: Option<Arc<dyn Bucket>>,
    archived: BTreeSet<LogIndex>,
}

/// What a restored cluster lacks, apart from later events.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Losses {
    /// The number of restored events whose payloads the copy lacks, by context.
    pub erased_events: BTreeMap<String, u64>,
    /// The contexts that were created after the restored moment.
    pub later_contexts: Vec<String>,
    /// The processors that were created after it.
    pub later_processors: Vec<String>,
    /// The ids of the erasures that were requested after it, which have to be repeated.
    pub later_erasures: Vec<String>,
    /// The names of the tokens, none of which is restored.
    pub tokens: Vec<String>,
    /// The contexts with a retention period, whose restored events may expire.
    pub expiring_contexts: Vec<String>,
}

/// The sizes of the restored part of a log.
#[derive(Default)]
struct Sizes {
    chunks: BTreeMap<LogIndex, ChunkSize>,
    /// The bytes that stay on the disk for any chunk: its footer and its part of the index.
    derived: u64,
    /// The chunk with the last event. The index covers those before it.
    indexed: LogIndex,
    stubs: BTreeMap<ContextId, u64>,
    last: LogIndex,
}

struct ChunkSize {
    bytes: u64,
    is_packed: bool,
    is_sealed: bool,
}

impl Plan {
    /// Plans to restore all of a log onto the disk.
    ///
    /// # Errors
    ///
    /// The copy is damaged, or does not have the point to restore.
    pub fn new(source: Arc<dyn Disk>, chunk_bytes: u64, to: RestorePoint) -> Result<Self, RestoreError> {
        let mut cut = Cut::find(&*source, chunk_bytes, to)?;
        let (whole, mut at_cut, mut sizes) = (Replay::after(cut.baseline.take())?, None, Sizes::default());
        if let Some(replaced) = &whole.replaced {
            for_each_until(&*source, chunk_bytes, replaced.baseline.at, |chunk, frame, apply_result| {
                if frame.index == chunk {
                    sizes.begin(&*source, chunk, true);
                }
                sizes.add(frame, apply_result);
            })?;
        }
        let report = verify_log(&*source, chunk_bytes, whole.replaced.clone(), &mut |location, frame| {
            if at_cut.is_none() && frame.index == location.chunk {
                let is_sealed = is_sealed(&*source, frame.index, chunk_bytes).map_err(|error| error.to_string())?;
                sizes.begin(&*source, frame.index, is_sealed);
            }
            if cut.end == Some(location) {
                let fork = at_cut.insert(whole.fork());
                if let Some(rest) = &cut.rest {
                    sizes.add(rest, &fork.apply(rest)?);
                }
            }
            let apply_result = whole.apply(frame)?;
            if at_cut.is_none() {
                sizes.add(frame, &apply_result);
            }
            Ok(Some(apply_result))
        })?;
        check_applied(report)?;
        let at_cut = at_cut.unwrap_or_else(|| whole.fork());
        let (then, end) = (at_cut.state(), whole.state());
        let of_users = end.listed_contexts().filter(|(id, _)| **id != ContextId::SYSTEM);
        let later = of_users.map(|(id, it)| (it.name.clone(), end.head(*id).0.saturating_sub(then.head(*id).0)));
        let left_out = later.filter(|(_, events)| *events > 0).collect();
        let (restored, losses) = (describe(sizes.last, &then), Losses::between(&then, &end, &sizes));
        let (bucket, archived) = Default::default();
        Ok(Self { restored, left_out, losses, source, chunk_bytes, cut, sizes, bucket, archived })
    }

    /// Sends old chunks to the new cluster's archive instead of the disk. The newest ones stay, up to `local_bytes` or
    /// half of the space that is left beside the disk reserve.
    pub fn archive_to(&mut self, bucket: Arc<dyn Bucket>, local_bytes: u64, space: Space) {
        // Every start reads the first chunk, and those that the index does not cover.
        let chunks = self.sizes.chunks.range(..self.sizes.indexed).skip(1);
        self.archived = chunks.filter(|(_, size)| size.is_sealed).map(|(first, _)| *first).collect();
        let spare = space.free.saturating_sub(self.disk_bytes() + default_reserve(space.total, self.chunk_bytes));
        let mut room = local_bytes.min(spare / 2);
        while let Some(left) = self.archived.last().and_then(|last| room.checked_sub(self.sizes.chunks[last].bytes)) {
            room = left;
            self.archived.pop_last();
        }
        self.bucket = (!self.archived.is_empty()).then_some(bucket);
    }

    /// Returns about how many bytes the new node needs on its disk. The last chunk is allocated as a whole.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        let earlier: u64 = self.sizes.chunks.values().rev().skip(1).map(|size| size.bytes).sum();
        earlier - self.archived_bytes() + self.chunk_bytes + self.sizes.derived
    }

    /// Returns about how many bytes are uploaded.
    #[must_use]
    pub fn archived_bytes(&self) -> u64 {
        self.archived.iter().map(|first| self.sizes.chunks[first].bytes).sum()
    }

    /// Restores the log into the empty directory `target`.
    ///
    /// # Errors
    ///
    /// A disk or the bucket fails. The directory stays incomplete, and the uploads are deleted if that is possible.
    pub fn run(self, target: &Arc<dyn Disk>, new: NewCluster) -> Result<Restored, RestoreError> {
        let Self { source, chunk_bytes, cut, bucket, archived, .. } = self;
        copy(&*source, &**target, chunk_bytes, cut.end, &archived)?;
        let Some(bucket) = bucket else { return complete(target, chunk_bytes, cut, new, None) };
        let borrowed = archived.iter().map(|first| (chunk_file(*first), source.clone()));
        let log: Arc<dyn Disk> = Arc::new(Overlay::new(target.clone(), borrowed));
        let mut uploads = Uploads::new(&*bucket, &archived, new);
        complete(&log, chunk_bytes, cut, new, Some(&mut uploads)).inspect_err(|_| uploads.discard())
    }
}

impl Sizes {
    fn begin(&mut self, source: &dyn Disk, chunk: LogIndex, is_sealed: bool) {
        let is_packed = source.form(&chunk_file(chunk)).is_ok_and(|form| form != Form::Plain);
        self.chunks.insert(chunk, ChunkSize { bytes: 0, is_packed, is_sealed });
    }

    fn add(&mut self, frame: &Frame, apply_result: &ApplyResult) {
        let (first, chunk) = self.chunks.iter_mut().next_back().expect("a chunk's first frame has added it");
        self.last = frame.index;
        if frame.needs_baseline() {
            *self.stubs.entry(apply_result.context).or_default() += u64::from(apply_result.events);
        }
        if frame.is_compacted() && chunk.is_packed {
            return chunk.bytes += COMPACTED_ENTRY_BYTES;
        }
        let words = if chunk.is_packed { frame.payload.as_chunks::<8>().0 } else { &[] };
        chunk.bytes += (frame.bytes() - 8 * words.iter().filter(|word| **word == [0; 8]).count()) as u64;
        self.derived += FOOTER_BYTES_PER_ENTRY + INDEX_BYTES_PER_EVENT * u64::from(apply_result.events);
        if apply_result.events == 0 || frame.is_compacted() {
            return;
        }
        self.indexed = *first;
        if frame.is_lost() {
            return;
        }
        let entry: Entry<EncodedEvent<'_>> = read_entry(&frame.payload).expect("it was applied");
        let appends = apply_result.accepted.iter().filter_map(|command| entry.commands[*command as usize].append());
        let stubs = appends.flat_map(|append| &append.events).filter(|event| event.is_erased());
        *self.stubs.entry(apply_result.context).or_default() += stubs.count() as u64;
    }
}

impl Losses {
    fn between(then: &State, end: &State, sizes: &Sizes) -> Self {
        let name = |id: &ContextId| Some(then.contexts.get(id).filter(|_| *id != ContextId::TIMERS)?.name.clone());
        let stubs = sizes.stubs.iter().filter(|(_, stubs)| **stubs > 0);
        let contexts = end.listed_contexts().filter(|(id, _)| !then.contexts.contains_key(id));
        let processors = end.processors.values().filter(|processor| !then.processors.contains_key(&processor.id));
        let erasures = end.storage.erasures.iter().map(|erasure| &erasure.request);
        let erasures = erasures.filter(|it| !matches!(it.target, Target::Expired(_)));
        Self {
            erased_events: stubs.filter_map(|(id, stubs)| Some((name(id)?, *stubs))).collect(),
            later_contexts: contexts.map(|(_, context)| context.name.clone()).collect(),
            later_processors: processors.map(|processor| end.address(processor)).collect(),
            later_erasures: erasures
                .filter(|it| then.storage.erasure(it.id).is_none())
                .map(|it| it.id.to_string())
                .collect(),
            tokens: end.access.tokens.values().map(|token| token.name.clone()).collect(),
            expiring_contexts: then.storage.retention.keys().filter_map(name).collect(),
        }
    }
}
