//! A baseline: a copy of the replicated state after one entry, stored in later entries of the same log, so every copy
//! of the log has it. A replay begins with the latest baseline, and takes the results of earlier entries from the
//! footers.
//!
//! ```text
//! "EVNRBASE" · version of the format (2), 7 · the image of a `Baseline` whose causes and edited payloads are empty
//! ```
//!
//! Unlike a checkpoint, a baseline cannot be computed again. Every later build has to read every version of it.

use std::{collections::BTreeMap, io, ops::RangeBounds};

use evener_core::{
    command::Command,
    common::{ContextId, LogIndex, Position, Term},
    erasure::{
        StorageChange,
        compaction::{BASELINE_END, BASELINE_PART, BaselineLocation, Compacted, CompactionChange, Quote, Quoted},
    },
    state::State,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    disk::{Disk, Op},
    encoding::{codec, payload::decode_entry},
    error::Damage,
    format::{
        apply_result::ApplyResult,
        chunk::{CHUNK_DIR, chunk_file, chunk_first},
        footer,
        frame::Frame,
        scan::{Scan, ScanStep},
        sealed::SealedChunk,
        small::SmallFile,
    },
    state::checkpoint::{self, Checkpoint},
};

const MAGIC_AND_VERSION: &[u8; 10] = b"EVNRBASE\x07\0";
/// The starts of older baselines, each with the version of the checkpoints that have the same state.
const OLDER: [(&[u8; 10], u16); 6] = [
    (b"EVNRBASE\x01\0", 20),
    (b"EVNRBASE\x02\0", 21),
    (b"EVNRBASE\x03\0", 22),
    (b"EVNRBASE\x04\0", 23),
    (b"EVNRBASE\x05\0", 24),
    (b"EVNRBASE\x06\0", 25),
];

const _: () = assert!(checkpoint::VERSION == 26, "the state has changed: add a baseline version; convert this one");

/// The bytes of a baseline in one entry, which appends may have to wait for.
pub const PART_BYTES: usize = 128 << 10;
/// More than the bytes of a quote beside its content.
const QUOTE_BYTES: usize = 32;

/// The revision of each event that is the first of its stream above the floor, unless that is 0.
pub type Revisions = BTreeMap<(ContextId, Position), u64>;

/// All that follows from the entries up to one, except for the index of the events that remain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Baseline {
    /// That entry, which ends its chunk.
    pub at: LogIndex,
    /// Its term.
    pub term: Term,
    /// The membership, as in a checkpoint.
    pub membership: Vec<u8>,
    /// Where the streams continue that have lost their first events.
    pub revisions: Revisions,
    /// The state.
    pub state: State,
}

impl Baseline {
    /// Removes the quotes from its state, and returns the commands that store them.
    pub fn take_quotes(&mut self) -> Vec<CompactionChange> {
        let (mut groups, mut bytes) = (Vec::<Vec<Quote>>::new(), 0);
        for quote in self.state.take_quotes() {
            let own = match &quote.content {
                Quoted::Cause(cause) => QUOTE_BYTES + cause.len(),
                Quoted::Edit(edit) => QUOTE_BYTES + edit.data.len(),
            };
            bytes += own;
            if let Some(group) = groups.last_mut().filter(|_| bytes <= PART_BYTES) {
                group.push(quote);
            } else {
                groups.push(vec![quote]);
                bytes = own;
            }
        }
        groups.into_iter().map(|quotes| CompactionChange::Quotes(self.at, quotes)).collect()
    }

    /// Returns its bytes, once it has checked that they decode to the same baseline.
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        let mut bytes = MAGIC_AND_VERSION.to_vec();
        codec::put(&mut bytes, self);
        if Self::decode(&bytes)? != *self {
            return Err(io::Error::other("a baseline does not decode to the same state; please report this bug"));
        }
        Ok(bytes)
    }

    /// Decodes what [`encode`](Self::encode) has returned.
    pub fn decode(bytes: &[u8]) -> io::Result<Self> {
        if let Some((image, version)) = OLDER.iter().find_map(|(start, it)| Some((bytes.strip_prefix(*start)?, *it))) {
            let mut image = image.to_vec();
            checkpoint::extend_image(&mut image, version);
            return codec::decode_image(&image).map_err(io::Error::other);
        }
        let newer =
            || io::Error::other("the format of the log's baseline is unknown to this build; start a newer build");
        codec::decode_image(bytes.strip_prefix(MAGIC_AND_VERSION).ok_or_else(newer)?).map_err(io::Error::other)
    }

    /// Returns a checkpoint with its state.
    #[must_use]
    pub fn checkpoint(&self) -> Checkpoint {
        let (membership, image) = (self.membership.clone().into(), codec::encode_image(&self.state));
        Checkpoint { index: self.at, term: self.term, membership, image }
    }

    /// Returns the entries that it replaces.
    #[must_use]
    pub fn replaced(&self) -> Compacted {
        self.state.safeguards.compaction.with_baseline(BaselineLocation { at: self.at, end: self.at })
    }

    /// Reads the latest baseline of a log at rest that is complete before any entry with an apply result that
    /// `is_late`.
    pub fn find(disk: &dyn Disk, chunk_bytes: u64, is_late: impl Fn(&ApplyResult) -> bool) -> io::Result<Option<Self>> {
        let mut chunks = sealed_chunks(disk, chunk_bytes)?;
        for (nth, chunk) in chunks.iter().enumerate() {
            if chunk.read_footer(disk)?.0.apply_results.iter().any(&is_late) {
                chunks.truncate(nth);
                break;
            }
        }
        Self::latest(disk, &chunks, ..)
    }

    /// Reads the latest baseline of one of these entries in consecutive chunks. Returns `None` if there is none, or if
    /// it is compacted because a later one has replaced it.
    pub(crate) fn latest(
        disk: &dyn Disk,
        chunks: &[SealedChunk],
        of: impl RangeBounds<LogIndex>,
    ) -> io::Result<Option<Self>> {
        for (nth, chunk) in chunks.iter().enumerate().rev() {
            if !footer::has_context(&chunk.read_summary(disk)?.1, BASELINE_END) {
                continue;
            }
            let Some(CompactionChange::Written(at, hash)) = changes(disk, chunk, BASELINE_END)?.pop() else { continue };
            if of.contains(&at) {
                return Self::read(disk, &chunks[..=nth], at, hash);
            }
        }
        Ok(None)
    }

    fn read(disk: &dyn Disk, chunks: &[SealedChunk], at: LogIndex, hash: u128) -> io::Result<Option<Self>> {
        let (mut bytes, mut quotes) = (Vec::new(), Vec::new());
        for chunk in chunks.iter().filter(|chunk| chunk.first > at) {
            for change in changes(disk, chunk, BASELINE_PART)? {
                match change {
                    CompactionChange::Part(of, part) if of == at => bytes.extend(part),
                    CompactionChange::Quotes(of, more) if of == at => quotes.extend(more),
                    _ => {}
                }
            }
        }
        if xxh3_128(&bytes) != hash {
            return Ok(None);
        }
        let mut baseline = Self::decode(&bytes)?;
        Ok(baseline.state.put_quotes(quotes).then_some(baseline))
    }
}

/// Returns the commands in the entries of a context.
fn changes(disk: &dyn Disk, chunk: &SealedChunk, wanted: ContextId) -> io::Result<Vec<CompactionChange>> {
    let (mut scan, mut changes) = (Scan::new(disk, chunk.first, chunk.end).yielding(), Vec::new());
    while scan.next < chunk.next {
        let ScanStep::Frame(Frame { context, payload, .. }, _) = scan.step()? else {
            let damage = Damage::new(chunk_file(chunk.first), scan.location.offset, "the frame is invalid");
            return Err(damage.with_frame(scan.next).into());
        };
        if context == wanted {
            for command in decode_entry(&payload).map_err(io::Error::other)?.commands {
                if let Command::Storage(StorageChange::Compaction(change)) = command {
                    changes.push(change);
                }
            }
        }
    }
    Ok(changes)
}

/// Returns the chunks of a log at rest, up to the first one that is missing or has no valid footer.
fn sealed_chunks(disk: &dyn Disk, chunk_bytes: u64) -> io::Result<Vec<SealedChunk>> {
    let mut chunks = Vec::<SealedChunk>::new();
    for first in disk.list(CHUNK_DIR)?.iter().filter_map(|name| chunk_first(name)) {
        match SealedChunk::find(disk, first, disk.len(&chunk_file(first))?.unwrap_or(0), chunk_bytes)? {
            Some((chunk, _)) if chunks.last().map_or(LogIndex(0), |last| last.next) == first => chunks.push(chunk),
            _ => break,
        }
    }
    Ok(chunks)
}

/// Visits the entries of a log at rest up to that of a baseline, each with its chunk and apply result. Damage is passed
/// over.
pub fn for_each_until(
    disk: &dyn Disk,
    chunk_bytes: u64,
    at: LogIndex,
    mut visit: impl FnMut(LogIndex, &Frame, &ApplyResult),
) -> io::Result<()> {
    for chunk in sealed_chunks(disk, chunk_bytes)?.iter().take_while(|chunk| chunk.first <= at) {
        let mut scan = Scan::new(disk, chunk.first, chunk.end);
        for apply_result in &chunk.read_footer(disk)?.0.apply_results {
            let ScanStep::Frame(frame, _) = scan.step()? else { break };
            visit(chunk.first, &frame, apply_result);
        }
    }
    Ok(())
}

/// Returns the first entry of a log at rest that is not in a sealed chunk.
pub fn first_unsealed(disk: &dyn Disk, chunk_bytes: u64) -> io::Result<LogIndex> {
    Ok(sealed_chunks(disk, chunk_bytes)?.last().map_or(LogIndex(0), |last| last.next))
}

/// The mark of a directory whose node cannot continue before it has copied the chunks up to a baseline.
const NEEDED: SmallFile = SmallFile { file: "needs-base", magic: b"EVNRNEED", version: 1, body_bytes_max: 0 };

/// Why a node stops that has marked its directory.
pub const BEHIND: &str = "the other members have compacted entries that this node still needs; start it again: it \
    first copies their chunks";

/// Returns whether a directory is marked as needing a baseline.
pub fn is_needed(disk: &dyn Disk) -> io::Result<bool> {
    Ok(disk.len(NEEDED.file)?.is_some())
}

/// Sets or removes that mark.
pub fn set_needed(disk: &dyn Disk, is_needed: bool) -> io::Result<()> {
    let remove = || vec![Op::Remove { file: NEEDED.file.into() }, Op::SyncDir { dir: String::new() }];
    disk.perform(if is_needed { NEEDED.replace(&[]) } else { remove() })
}

#[cfg(test)]
mod tests;
