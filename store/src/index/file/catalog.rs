//! Catalogs: the names of the streams and types in an index file, which itself has only their hashes.
//!
//! A catalog is a file beside its index file, and consists of blocks of two [pages](crate::index::tables::pages), of
//! which the last may have one. Its entries are sorted, so a search bisects the blocks. All numbers are little-endian.
//!
//! | part of a block | content |
//! |---|---|
//! | head | `EVNRNAME`, the version (4 bytes), the cluster (16), and the term of the index file (8) |
//! | count | the number of entries (2) |
//! | each entry | varints: the bytes shared with the previous key, the others, the position; then those others |
//!
//! A catalog may be missing, and is then [built from the log](crate::index::files::catalogs) when it is needed.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, binary_heap::PeekMut},
    io,
    sync::{Arc, atomic::AtomicBool},
};

use evener_core::common::{ContextId, Position};

use super::FileRange;
use crate::{
    disk::{Disk, Op},
    encoding::varint,
    error::Damage,
    index::{
        name::NameKind,
        tables::pages::{CONTENT_BYTES, PageFile, PageWriter, UNFINISHED, number},
    },
};

const MAGIC: &[u8; 8] = b"EVNRNAME";
/// The version of the format. A catalog of another version is built again.
const VERSION: u32 = 1;
/// The bytes of a block, in which the longest name fits.
const BLOCK_BYTES: usize = 2 * CONTENT_BYTES;
const COUNT_BYTES: usize = 2;
/// More than the bytes of the numbers of an entry.
const NUMBERS_BYTES: usize = 16;
/// The bytes of a key before its name: the context, big-endian, and the kind.
const KEY_HEAD_BYTES: usize = 5;

/// The key of a name, and the position of its last event.
pub(in crate::index) type Entry = (Vec<u8>, Position);

/// Entries in ascending order.
pub(in crate::index) type Entries<'e> = Box<dyn Iterator<Item = io::Result<Entry>> + 'e>;

/// Returns the key of a name. Keys are ordered by context, kind and name.
pub(in crate::index) fn key(context: ContextId, kind: NameKind, name: &[u8]) -> Vec<u8> {
    [&context.0.to_be_bytes()[..], &[kind as u8], name].concat()
}

/// Returns the context and the name in a key.
pub(in crate::index) fn parts(key: &[u8]) -> (ContextId, &[u8]) {
    (ContextId(u32::from_be_bytes([key[0], key[1], key[2], key[3]])), &key[KEY_HEAD_BYTES..])
}

fn head(range: &FileRange) -> Vec<u8> {
    [&MAGIC[..], &VERSION.to_le_bytes(), range.cluster.0.as_bytes(), &range.term.0.to_le_bytes()].concat()
}

/// Writes a catalog, or leaves nothing of it.
pub(in crate::index) fn write(
    disk: &dyn Disk,
    stopped: &AtomicBool,
    (file, range): (String, &FileRange),
    entries: impl Iterator<Item = io::Result<Entry>>,
) -> io::Result<()> {
    let unfinished = format!("{file}{UNFINISHED}");
    let written = PageWriter::create(disk, stopped, file).and_then(|out| write_blocks(out, &head(range), entries));
    written.inspect_err(|_| drop(disk.perform(vec![Op::Remove { file: unfinished }])))
}

fn write_blocks(
    mut out: PageWriter<'_>,
    head: &[u8],
    entries: impl Iterator<Item = io::Result<Entry>>,
) -> io::Result<()> {
    let room = BLOCK_BYTES - head.len() - COUNT_BYTES;
    let put = |out: &mut PageWriter<'_>, count: u16, body: &[u8]| out.put(&[head, &count.to_le_bytes(), body].concat());
    let (mut body, mut count, mut previous) = (Vec::with_capacity(room), 0, Vec::new());
    for entry in entries {
        let (key, last) = entry?;
        assert!(previous < key && key.len() + NUMBERS_BYTES <= room, "keys ascend, and each fits into a block");
        let mut shared = previous.iter().zip(&key).take_while(|(one, other)| one == other).count();
        if body.len() + NUMBERS_BYTES + key.len() - shared > room {
            body.resize(room, 0);
            put(&mut out, count, &body)?;
            body.clear();
            (count, shared) = (0, 0);
        }
        for number in [shared as u64, (key.len() - shared) as u64, last.0] {
            varint::encode(number, &mut body);
        }
        body.extend_from_slice(&key[shared..]);
        (count, previous) = (count + 1, key);
    }
    put(&mut out, count, &body)?;
    out.finish()
}

/// Reads the entries of a catalog in order.
pub(in crate::index) struct Cursor {
    file: PageFile,
    head: Vec<u8>,
    next_block: u64,
    entries: std::vec::IntoIter<Entry>,
}

impl Cursor {
    /// Opens a catalog at the first key that is not less than `from`.
    pub(in crate::index) fn open(
        disk: &Arc<dyn Disk>,
        (file, range): (String, &FileRange),
        from: &[u8],
    ) -> io::Result<Self> {
        let file = PageFile::open(disk.clone(), file)?;
        let mut cursor = Self { file, head: head(range), next_block: 0, entries: Vec::new().into_iter() };
        let (mut low, mut high) = (0, cursor.blocks());
        while high - low > 1 {
            let middle = low.midpoint(high);
            match cursor.block(middle, 1)?.first() {
                Some((first, _)) if **first <= *from => low = middle,
                _ => high = middle,
            }
        }
        let mut entries = cursor.block(low, u64::MAX)?;
        entries.retain(|(key, _)| **key >= *from);
        (cursor.next_block, cursor.entries) = (low + 1, entries.into_iter());
        Ok(cursor)
    }

    const fn blocks(&self) -> u64 {
        self.file.pages.div_ceil(2)
    }

    /// Returns the first `max` entries of a block.
    fn block(&self, nth: u64, max: u64) -> io::Result<Vec<Entry>> {
        let pages = (self.file.pages - 2 * nth).min(2) as usize;
        let bytes = self.file.read(nth * BLOCK_BYTES as u64, pages * CONTENT_BYTES)?;
        let entries = bytes.strip_prefix(&self.head[..]).and_then(|rest| decode(rest, max));
        entries.ok_or_else(|| Damage::new(&self.file.file, 0, "it is of another log or another format").into())
    }
}

fn decode(block: &[u8], max: u64) -> Option<Vec<Entry>> {
    let (count, mut rest) = block.split_at_checked(COUNT_BYTES)?;
    let mut entries: Vec<Entry> = Vec::new();
    for _ in 0..number(count).min(max) {
        let mut next = || varint::decode(&mut rest).ok();
        let (shared, own, last) = (next()? as usize, next()? as usize, Position(next()?));
        let previous = entries.last().map_or(&[][..], |(key, _)| key);
        let key = [previous.get(..shared)?, rest.split_off(..own)?].concat();
        entries.push((Some(key).filter(|key| key.len() >= KEY_HEAD_BYTES)?, last));
    }
    Some(entries)
}

impl Iterator for Cursor {
    type Item = io::Result<Entry>;

    fn next(&mut self) -> Option<io::Result<Entry>> {
        if self.entries.len() == 0 && self.next_block < self.blocks() {
            self.next_block += 1;
            match self.block(self.next_block - 1, u64::MAX) {
                Ok(entries) => self.entries = entries.into_iter(),
                Err(error) => return Some(Err(error)),
            }
        }
        self.entries.next().map(Ok)
    }
}

/// Returns several lists as one, which has each key once, with its last position.
pub(in crate::index) fn merged(mut lists: Vec<Entries<'_>>) -> impl Iterator<Item = io::Result<Entry>> {
    let (mut heads, mut taken) = (BinaryHeap::new(), Vec::from_iter(0..lists.len()));
    let mut next = move || {
        while let Some(nth) = taken.pop() {
            heads.extend(lists[nth].next().transpose()?.map(|entry| Reverse((entry, nth))));
        }
        let mut least = None::<Entry>;
        while let Some(head) = heads.peek_mut().filter(|head| least.as_ref().is_none_or(|it| it.0 == head.0.0.0)) {
            let Reverse((entry, nth)) = PeekMut::pop(head);
            least = Some(entry);
            taken.push(nth);
        }
        Ok(least)
    };
    std::iter::from_fn(move || next().transpose())
}

#[cfg(test)]
mod tests {
    use evener_core::common::{ClusterId, LogIndex, Term};

    use super::*;
    use crate::{
        disk::MemoryDisk,
        index::file::{catalog_entries, catalog_name},
    };

    fn written(entries: &[Entry]) -> (Arc<dyn Disk>, String, FileRange) {
        let (first, next, cluster) = (LogIndex(1), LogIndex(9), ClusterId(uuid::Uuid::from_u128(7)));
        let range = FileRange { cluster, first, next, term: Term(3), level: 0 };
        let (disk, file): (Arc<dyn Disk>, _) = (Arc::new(MemoryDisk::new()), catalog_name(first, next));
        write(&*disk, &false.into(), (file.clone(), &range), entries.iter().cloned().map(Ok)).unwrap();
        (disk, file, range)
    }

    #[test]
    fn the_format_is_stable() {
        let entry = |name: &str, last| (key(ContextId(1), NameKind::Stream, name.as_bytes()), Position(last));
        let (disk, file, _) = written(&[entry("ab", 5), entry("ac", 300)]);
        let head = b"EVNRNAME\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x07\x03\0\0\0\0\0\0\0";
        let expected = [&head[..], b"\x02\0", b"\0\x07\x05\0\0\0\x01\0ab", b"\x06\x01\xac\x02c\0"].concat();
        assert_eq!(disk.read(&file, 0, expected.len()).unwrap(), expected);
        assert_eq!(catalog_entries(&file), Some((LogIndex(1), LogIndex(9))));
    }

    #[test]
    fn a_cursor_begins_at_any_key_whatever_the_lengths_of_the_names() {
        let name = |nth: u64| format!("{nth:05}{}", "x".repeat(if nth.is_multiple_of(97) { 4_091 } else { 9 }));
        let entry = |nth| (key(ContextId(0), NameKind::Type, name(2 * nth).as_bytes()), Position(nth));
        let entries = Vec::from_iter((0..3_000).map(entry));
        let (disk, file, range) = written(&entries);
        for from in (0..6_100).step_by(7) {
            let start = key(ContextId(0), NameKind::Type, name(from).as_bytes());
            let found = Cursor::open(&disk, (file.clone(), &range), &start).unwrap().take(300).map(Result::unwrap);
            assert!(found.eq(entries.iter().skip(from.div_ceil(2) as usize).take(300).cloned()), "{from}");
        }
        assert!(Cursor::open(&disk, (file, &FileRange { term: Term(4), ..range }), &[]).is_err());
    }
}
