//! The heads of archived chunks in an older copy of a directory, which may name objects that were replaced since.
//!
//! Another object may stand in for a chunk only if it has the same header, and the same footer but for its hash. The
//! footer has the length, term, millisecond and outcome of every entry. An erasure changes none of these, while a clone
//! of the cluster that has written its own entries differs in them.

use std::{collections::BTreeMap, io, time::Duration};

use bytes::Bytes;
use evener_core::common::LogIndex;

use crate::{
    archive::{Bucket, wait_for_reply},
    disk::{Disk, Form},
    format::{
        chunk::{CHUNK_HEADER_BYTES, chunk_file},
        compacted_frames::Restored,
        footer::{self, Footer},
        packed::{FIXED_BYTES, Layout, head_bytes, object_in},
    },
    index::entries_in,
    rebuild::derived::index_files,
    recovery::chunk_files,
    state::checkpoint::SavedCheckpoint,
};

/// The blocks of an object that are checked at a time.
const CHECKED_BLOCKS: usize = 128;

/// The head of an object that stands in for the one that a directory names.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LaterHead {
    /// The first entry of the chunk.
    pub chunk: LogIndex,
    /// The form of the file that it replaces.
    pub replaces: Form,
    /// The new file.
    pub bytes: Bytes,
    /// The hash in its footer.
    pub hash: u128,
}

/// A search for later versions of archived chunks. It blocks, and changes nothing.
pub struct Search<'b> {
    bucket: &'b dyn Bucket,
    wait: Duration,
    reads_objects: bool,
}

struct Head {
    bytes: Bytes,
    layout: Layout,
    footer: Footer,
}

impl<'b> Search<'b> {
    /// Creates a search that replaces missing objects, and waits at most this long for each reply.
    #[must_use]
    pub fn of_missing(bucket: &'b dyn Bucket, wait: Duration) -> Self {
        Self { bucket, wait, reads_objects: false }
    }

    /// Creates a search that also reads the objects of every chunk that has several, and passes over damaged ones.
    #[must_use]
    pub fn of_unreadable(bucket: &'b dyn Bucket) -> Self {
        Self { bucket, wait: Duration::MAX, reads_objects: true }
    }

    /// Returns the later heads for the chunks on a [`ChunkDisk`](crate::ChunkDisk).
    pub fn run(&self, disk: &dyn Disk) -> io::Result<Vec<LaterHead>> {
        // Before the listing, so that each of these objects is older than that.
        let chunks = chunk_files(disk).map_err(io::Error::other)?.into_iter();
        let named: Vec<_> = chunks.filter_map(|chunk| Some((chunk, object_in(disk, &chunk_file(chunk))?))).collect();
        let Some((directory, _)) = named.iter().find_map(|(_, name)| name.rsplit_once('/')) else {
            return Ok(Vec::new());
        };
        let objects = wait_for_reply(self.wait, |reply| self.bucket.list(directory, reply))?.into_iter().collect();
        named.iter().filter_map(|(chunk, name)| self.later_head(disk, *chunk, name, &objects).transpose()).collect()
    }

    fn later_head(
        &self,
        disk: &dyn Disk,
        chunk: LogIndex,
        name: &str,
        objects: &BTreeMap<String, u64>,
    ) -> io::Result<Option<LaterHead>> {
        let Some((prefix, own_round)) = split_name(name) else { return Ok(None) };
        let uploads = objects.range(prefix.to_owned()..).take_while(|(other, _)| other.starts_with(prefix));
        let mut others: Vec<_> = uploads.filter_map(|(other, len)| Some((split_name(other)?.1, other, *len))).collect();
        others.retain(|(round, other, _)| *round >= own_round && *other != name);
        others.sort_unstable();
        if others.is_empty() || (objects.contains_key(name) && !self.reads_objects) {
            return Ok(None);
        }
        let file = chunk_file(chunk);
        let replaces @ Form::Archived(len, _) = disk.form(&file)? else { return Ok(None) };
        let own = Head::parse(chunk, disk.read_stored(&file, 0, len as usize)?.into());
        let Some(own) = own.filter(|own| own.layout.object == name) else { return Ok(None) };
        if objects.get(name) == Some(&own.object_bytes()) && self.is_intact(&own.layout)? {
            return Ok(None);
        }
        let is_choice = others.len() > 1 && self.reads_objects;
        for (round, other, len) in others.into_iter().rev() {
            let get = |bytes: u64| wait_for_reply(self.wait, |reply| self.bucket.get(other, 0..bytes, reply));
            if len > FIXED_BYTES as u64
                && let Some(head_bytes) = head_bytes(&get(FIXED_BYTES as u64)?).map(u64::from)
                && (1..len).contains(&head_bytes)
                && let bytes = get(head_bytes)?
                && let Some(head) = Head::parse(chunk, bytes)
                && (&head.layout.object, head.object_bytes()) == (other, len)
                && head.is_version_of(&own)
                && (round > own_round || head.footer.hash == own.footer.hash)
                && (!is_choice || self.is_intact(&head.layout)?)
            {
                return Ok(Some(LaterHead { chunk, replaces, bytes: head.bytes, hash: head.footer.hash }));
            }
        }
        Ok(None)
    }

    fn is_intact(&self, layout: &Layout) -> io::Result<bool> {
        for first in (0..layout.blocks.len()).step_by(CHECKED_BLOCKS) {
            let blocks = first..layout.blocks.len().min(first + CHECKED_BLOCKS);
            let get = |reply| self.bucket.get(&layout.object, layout.place(&blocks), reply);
            if !layout.is_intact(&blocks, &wait_for_reply(self.wait, get)?) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Head {
    fn parse(chunk: LogIndex, bytes: Bytes) -> Option<Self> {
        let layout = Layout::parse(&bytes, bytes.len() as u64)?;
        let stored = &bytes[layout.header_at as usize..];
        let restored = if layout.has_compacted { Some(Restored::decode(stored)?) } else { None };
        let footer = restored.as_ref().map_or(&stored[CHUNK_HEADER_BYTES..], |restored| &restored.footer[..]);
        let footer = footer::decode(chunk, CHUNK_HEADER_BYTES as u64 + layout.frames_bytes, footer).ok()?;
        Some(Self { bytes, layout, footer })
    }

    fn header(&self) -> &[u8] {
        &self.bytes[self.layout.header_at as usize..][..CHUNK_HEADER_BYTES]
    }

    fn object_bytes(&self) -> u64 {
        self.layout.blocks.last().map_or(0, |(place, _)| place.end)
    }

    fn is_version_of(&self, other: &Self) -> bool {
        self.header() == other.header() && self.footer == Footer { hash: self.footer.hash, ..other.footer.clone() }
    }
}

/// Splits the name of an object into what all uploads of its chunk share, and its round.
fn split_name(name: &str) -> Option<(&str, u64)> {
    let (prefix, round) = name.strip_suffix(".chunk")?.rsplit_once('-')?.0.rsplit_once('-')?;
    Some((prefix, round.parse().ok()?))
}

/// Returns whether a start has to read the archive: the checkpoint or the index ends before the last archived entry.
pub fn start_needs_archive(disk: &dyn Disk) -> io::Result<bool> {
    let chunks = chunk_files(disk).map_err(io::Error::other)?;
    let is_archived = |chunk: &LogIndex| {
        let file = chunk_file(*chunk);
        object_in(disk, &file).is_some_and(|name| !name.is_empty()) && disk.form(&file).is_ok_and(Form::is_archived)
    };
    let Some(last) = chunks.iter().rposition(is_archived) else { return Ok(false) };
    let ranges = index_files(disk)?.into_iter().filter_map(|file| entries_in(&file));
    let indexed = ranges.fold(chunks[0], |end, (first, next)| if first <= end { end.max(next) } else { end });
    let saved = SavedCheckpoint::FILES.into_iter().find_map(|file| SavedCheckpoint::read_from(disk, file).ok()?);
    let applied = saved.map(|saved| saved.checkpoint.index.next()).unwrap_or_default();
    Ok(chunks.get(last + 1).is_none_or(|next| indexed.min(applied) < *next))
}
