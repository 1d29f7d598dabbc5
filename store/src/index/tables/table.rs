//! Tables of records in files. A record is a few numbers, its columns.
//!
//! A table consists of blocks. A block contains for each column its least number and the bits that are needed for what
//! the others have beyond it, and then that much of each record. So records within a block have the same length and are
//! found by their number, and a number takes only as many bits as it needs among its neighbours. A search finds its
//! block by the [fences], and reads only that one.

mod fences;

use std::{io, marker::PhantomData, mem, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::fences::{Fence, Fences, Search};
use super::{
    pages::{CONTENT_BYTES, PAGE_BYTES, PageFile, PageWriter, number},
    records::Records,
};
use crate::error::Damage;

/// The most columns of a record.
const COLUMNS_MAX: usize = 4;
/// The bytes of the number of records at the start of a block.
const COUNT_BYTES: usize = 2;
/// The bytes for each column after it: the least number, and the bits of the others.
const COLUMN_BYTES: usize = 9;
/// The most records in a block. It matters only for equal ones, which take no bits.
const RECORDS_MAX: usize = 1 << 15;
/// The blocks that are read at a time when a whole table is read.
const SEQUENTIAL: usize = 32;
/// The bytes that are read for a number, which may begin within a byte.
const WORD_BYTES: usize = 16;
/// The records beside the last result in which a search looks first.
const NEAR: u64 = 8;

/// The least number of scattered reads that are started at the same time.
pub(crate) const PREFETCH_READS_MIN: usize = 3;

/// The numbers of a record, with zeros after the last column.
pub(in crate::index) type Columns = [u64; COLUMNS_MAX];

/// A value that is a few numbers.
pub(in crate::index) trait Record: Copy {
    /// How many numbers it has.
    const COLUMNS: usize;
    /// Returns its numbers. Tables are sorted by the first one, if they are sorted.
    fn columns(&self) -> Columns;
    fn from_columns(columns: Columns) -> Self;
}

impl Record for u32 {
    const COLUMNS: usize = 1;

    fn columns(&self) -> Columns {
        [u64::from(*self), 0, 0, 0]
    }

    fn from_columns([number, ..]: Columns) -> Self {
        number as Self
    }
}

/// The extent of a table in a file.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::index) struct TableExtent {
    pub records: u64,
    /// The offset of the first block. If it is full, it begins with a page.
    offset: u64,
    /// The bytes of all blocks. Their fences follow.
    bytes: u64,
}

/// The records of a block that is not written yet.
struct Pending<R> {
    records: Vec<R>,
    least: Columns,
    greatest: Columns,
    /// For each column the greatest difference that fits into its present bits.
    ranges: Columns,
    /// The records that fit into a page with these bits.
    records_max: usize,
}

impl<R: Record> Pending<R> {
    const fn new() -> Self {
        let (least, zeros) = ([u64::MAX; COLUMNS_MAX], [0; COLUMNS_MAX]);
        Self { records: Vec::new(), least, greatest: zeros, ranges: zeros, records_max: RECORDS_MAX }
    }

    /// Adds a record, unless the block would be longer than a page.
    #[inline(always)]
    fn add(&mut self, record: R) -> bool {
        let (mut least, mut greatest, mut is_wider) = (self.least, self.greatest, false);
        for (nth, number) in record.columns().into_iter().enumerate().take(R::COLUMNS) {
            (least[nth], greatest[nth]) = (least[nth].min(number), greatest[nth].max(number));
            is_wider |= greatest[nth] - least[nth] > self.ranges[nth];
        }
        if is_wider {
            self.widen(least, greatest);
        }
        let fits = self.records.len() < self.records_max;
        if fits {
            self.least[..R::COLUMNS].copy_from_slice(&least[..R::COLUMNS]);
            self.greatest[..R::COLUMNS].copy_from_slice(&greatest[..R::COLUMNS]);
            self.records.push(record);
        }
        fits
    }

    /// Gives the columns enough bits for these numbers.
    #[cold]
    fn widen(&mut self, least: Columns, greatest: Columns) {
        let mut bits = 0;
        for nth in 0..R::COLUMNS {
            let width = width(greatest[nth] - least[nth]);
            (self.ranges[nth], bits) = (((1_u128 << width) - 1) as u64, bits + width);
        }
        self.records_max = RECORDS_MAX.min((CONTENT_BYTES - block_bytes(R::COLUMNS, 0, 0)) * 8 / bits);
    }

    /// Returns the bytes of the block, and starts another one.
    fn take(&mut self) -> Vec<u8> {
        let widths: [usize; COLUMNS_MAX] =
            std::array::from_fn(|column| width(self.greatest[column].saturating_sub(self.least[column])));
        let mut bytes = Vec::with_capacity(CONTENT_BYTES);
        bytes.extend_from_slice(&(self.records.len() as u16).to_le_bytes());
        for (least, width) in self.least.iter().zip(widths).take(R::COLUMNS) {
            bytes.extend_from_slice(&least.to_le_bytes());
            bytes.push(width as u8);
        }
        // The bits that do not fill eight bytes yet.
        let (mut word, mut bits) = (0_u128, 0_usize);
        for numbers in self.records.drain(..).map(|record| record.columns()) {
            for column in 0..R::COLUMNS {
                word |= u128::from(numbers[column] - self.least[column]) << (bits % 64);
                bits += widths[column];
                if bits >= 64 {
                    bytes.extend_from_slice(&(word as u64).to_le_bytes());
                    (word, bits) = (word >> 64, bits - 64);
                }
            }
        }
        bytes.extend_from_slice(&word.to_le_bytes()[..bits.div_ceil(8)]);
        *self = Self { records: mem::take(&mut self.records), ..Self::new() };
        bytes
    }
}

/// Returns the bits of a number.
const fn width(number: u64) -> usize {
    (u64::BITS - number.leading_zeros()) as usize
}

/// Returns the bytes of a block with records of this many bits.
const fn block_bytes(columns: usize, bits: usize, records: usize) -> usize {
    COUNT_BYTES + columns * COLUMN_BYTES + (bits * records).div_ceil(8)
}

/// Writes a table.
pub(in crate::index) struct TableWriter<'o, 'd, R> {
    out: &'o mut PageWriter<'d>,
    pending: Pending<R>,
    fences: Vec<Fence>,
    /// The records of the blocks that are written.
    written: u64,
    /// The offset of the first block, once it is written.
    offset: Option<u64>,
}

impl<'o, 'd, R: Record> TableWriter<'o, 'd, R> {
    pub(in crate::index) const fn new(out: &'o mut PageWriter<'d>) -> Self {
        Self { out, pending: Pending::new(), fences: Vec::new(), written: 0, offset: None }
    }

    #[inline(always)]
    pub(in crate::index) fn push(&mut self, record: R) -> io::Result<()> {
        if self.pending.add(record) { Ok(()) } else { self.begin_block(record) }
    }

    /// Writes the full block, and begins the next one with this record.
    #[cold]
    fn begin_block(&mut self, record: R) -> io::Result<()> {
        if self.offset.is_none() {
            self.out.pad()?;
            self.offset = Some(self.out.offset());
        }
        let mut block = self.take_block();
        block.resize(CONTENT_BYTES, 0);
        let fits = self.pending.add(record);
        debug_assert!(fits, "a record is shorter than a page");
        self.out.put(&block)
    }

    fn take_block(&mut self) -> Vec<u8> {
        let Some([key, ..]) = self.pending.records.first().map(R::columns) else { return Vec::new() };
        self.fences.push(Fence { nth: self.written, key });
        self.written += self.pending.records.len() as u64;
        self.pending.take()
    }

    /// Writes the last block and the fences.
    pub(in crate::index) fn finish(mut self) -> io::Result<TableExtent> {
        let (offset, block) = (self.offset.unwrap_or_else(|| self.out.offset()), self.take_block());
        self.out.put(&block)?;
        let bytes = self.out.offset() - offset;
        for Fence { nth, key } in self.fences {
            self.out.put(&nth.to_le_bytes())?;
            self.out.put(&key.to_le_bytes())?;
        }
        Ok(TableExtent { records: self.written, offset, bytes })
    }
}

/// An open table.
pub(in crate::index) struct Table<R> {
    file: Arc<PageFile>,
    extent: TableExtent,
    fences: Fences,
    kind: PhantomData<R>,
}

impl<R: Record> Table<R> {
    /// Opens a table and reads its fences.
    pub(in crate::index) fn open(file: &Arc<PageFile>, extent: TableExtent) -> io::Result<Self> {
        Self::with_stride(file, extent, Fences::stride_for(file.pages))
    }

    /// Opens a table, and keeps one in `stride` of its fences.
    fn with_stride(file: &Arc<PageFile>, extent: TableExtent, stride: usize) -> io::Result<Self> {
        let end = extent.offset.checked_add(extent.bytes);
        let Some(end) = end.filter(|end| *end <= file.pages * CONTENT_BYTES as u64) else {
            return Err(Damage::new(&file.file, 0, "a table ends after the end of the file").into());
        };
        let fences = Fences::open(file, end, extent.bytes.div_ceil(CONTENT_BYTES as u64) as usize, stride)?;
        if fences.kept.is_empty() && extent.records > 0 {
            return Err(Damage::new(&file.file, 0, "a table with records has no bytes").into());
        }
        Ok(Self { file: file.clone(), extent, fences, kind: PhantomData })
    }

    pub(in crate::index) const fn len(&self) -> u64 {
        self.extent.records
    }

    /// Returns its records for a few lookups.
    pub(in crate::index) fn list(&self) -> List<'_, R> {
        self.part(0, self.len())
    }

    /// Returns the records `[from, to)` for a few lookups.
    pub(in crate::index) fn part(&self, from: u64, to: u64) -> List<'_, R> {
        List {
            table: self,
            fences: self.fences(),
            first: from,
            len: to - from,
            step: 1,
            window: Bytes::new(),
            loaded: 0,
            block: Block::default(),
        }
    }

    fn fences(&self) -> Search<'_> {
        self.fences.search(&self.file)
    }

    /// Starts to load the block that has this record. Like the other hints, it leaves errors to the read that follows.
    pub(in crate::index) fn prefetch(&self, nth: u64) {
        self.prefetch_block(self.fences().before_record(nth + 1).unwrap_or_default());
    }

    /// Starts to load the block in which a search for this key begins.
    pub(in crate::index) fn prefetch_key(&self, key: u64) {
        let mut fences = self.fences();
        self.prefetch_block(fences.before_key(0..fences.len(), key).unwrap_or_default());
    }

    /// Starts to load the blocks in which searches for these keys begin, unless they are few or seem to be cached.
    pub(in crate::index) fn prefetch_scattered(&self, keys: impl Iterator<Item = u64>) {
        if crate::cache::load_cache::is_from_memory() {
            return;
        }
        let (mut fences, mut blocks, mut keys_of_last) = (self.fences(), Vec::new(), 0..0);
        for key in keys {
            if !keys_of_last.contains(&key) {
                let Ok(after) = fences.before_key(0..fences.len(), key) else { return };
                let mut first_key =
                    |nth| fences.get(nth).ok().flatten().map_or(u64::MAX, |it| it.key.saturating_add(1));
                keys_of_last = first_key(after.saturating_sub(1))..first_key(after);
                blocks.push(after);
            }
        }
        let is_cached = |after: usize| self.file.is_cached(self.offset_before(after));
        if blocks.len() >= PREFETCH_READS_MIN && !is_cached(blocks[blocks.len() / 2]) {
            blocks.into_iter().for_each(|after| self.prefetch_block(after));
        }
    }

    /// Starts to load the block before the one with this number.
    fn prefetch_block(&self, after: usize) {
        self.file.disk.prefetch(&self.file.file, self.offset_before(after), PAGE_BYTES as u64);
    }

    /// Returns the offset in the file of the block before the one with this number.
    const fn offset_before(&self, after: usize) -> u64 {
        (self.extent.offset / CONTENT_BYTES as u64 + after.saturating_sub(1) as u64) * PAGE_BYTES as u64
    }

    /// Returns all records in order.
    pub(in crate::index) fn records(&self) -> Records<'_, R> {
        let mut list = List { step: SEQUENTIAL, ..self.list() };
        Records::new(move |batch| {
            if list.block.to < list.len {
                list.enter(list.block.to)?;
                batch.extend((list.block.from..list.block.to).map(|nth| list.record(nth)));
            }
            Ok(())
        })
    }
}

/// Consecutive records of a table, and the block read last, because the next record is usually near.
pub(in crate::index) struct List<'t, R> {
    table: &'t Table<R>,
    fences: Search<'t>,
    first: u64,
    len: u64,
    /// The blocks that are read at a time.
    step: usize,
    /// Their bytes.
    window: Bytes,
    /// The number of the first block in the window.
    loaded: usize,
    block: Block,
}

/// A block in the window.
#[derive(Clone, Copy, Debug, Default)]
struct Block {
    nth: usize,
    /// Its first record, and the one after its last.
    from: u64,
    to: u64,
    /// The bit of the window with which its records begin.
    bit: usize,
    /// The bits of a record.
    bits: usize,
    least: Columns,
    widths: [usize; COLUMNS_MAX],
}

impl<R: Record> List<'_, R> {
    pub(in crate::index) const fn len(&self) -> u64 {
        self.len
    }

    /// Returns a record that exists.
    #[inline]
    pub(in crate::index) fn get(&mut self, nth: u64) -> io::Result<R> {
        debug_assert!(nth < self.len);
        self.enter(self.first + nth)?;
        Ok(self.record(self.first + nth))
    }

    /// Returns a record of this block.
    #[inline(always)]
    fn record(&self, nth: u64) -> R {
        let mut bit = self.block.bit + (nth - self.block.from) as usize * self.block.bits;
        let mut columns = Columns::default();
        for (column, number) in columns.iter_mut().enumerate().take(R::COLUMNS) {
            *number = self.number(column, bit);
            bit += self.block.widths[column];
        }
        R::from_columns(columns)
    }

    /// Returns the first record in `[low, high)` whose key is not before `key`, or `high`. The records are sorted.
    pub(in crate::index) fn lower_bound(&mut self, low: u64, high: u64, key: u64) -> io::Result<u64> {
        if low >= high {
            return Ok(high);
        }
        let (mut from, mut to) = (self.first + low, self.first + high);
        let known = from.max(self.block.from)..to.min(self.block.to);
        let is_known = !known.is_empty()
            && (known.start == from || self.key(known.start) < key)
            && (known.end == to || self.key(known.end - 1) >= key);
        if is_known {
            (from, to) = (known.start, known.end);
        } else {
            let fences = &mut self.fences;
            let after = if from == 0 { 1 } else { fences.before_record(from + 1)? };
            let end = if to == self.table.len() { fences.len() } else { fences.before_record(to)?.max(after) };
            let next = fences.before_key(after..end, key)?;
            if next < end {
                to = fences.get(next)?.map_or(to, |fence| fence.nth);
            }
            if next > after {
                from = fences.get(next - 1)?.map_or(from, |fence| fence.nth);
            }
            self.enter_block(next.saturating_sub(1), from)?;
        }
        Ok(search(from, to, |nth| self.key(nth) < key) - self.first)
    }

    /// Returns the key of a record of this block.
    fn key(&self, nth: u64) -> u64 {
        self.number(0, self.block.bit + (nth - self.block.from) as usize * self.block.bits)
    }

    /// Returns the number of a column that begins with this bit of the window.
    #[inline(always)]
    fn number(&self, column: usize, bit: usize) -> u64 {
        let (Block { least, widths, .. }, rest) = (&self.block, &self.window[bit / 8..]);
        let word = rest.first_chunk().copied().unwrap_or_else(|| padded(rest));
        let more = u128::from_le_bytes(word) >> (bit % 8) & ((1 << widths[column]) - 1);
        least[column].wrapping_add(more as u64)
    }

    /// Goes to the block of a record.
    #[inline]
    fn enter(&mut self, record: u64) -> io::Result<()> {
        if (self.block.from..self.block.to).contains(&record) { Ok(()) } else { self.enter_other(record) }
    }

    #[inline(never)]
    fn enter_other(&mut self, record: u64) -> io::Result<()> {
        let (fences, next) = (&mut self.fences, self.block.nth + 1);
        let mut starts_before = |nth| fences.get(nth).map(|fence| fence.is_some_and(|fence| fence.nth <= record));
        // Without a current block, checking the next one would only cost a read.
        let is_next = self.block.to > 0 && starts_before(next)? && !starts_before(next + 1)?;
        let nth = if is_next { next } else { fences.before_record(record + 1)?.saturating_sub(1) };
        self.enter_block(nth, record)
    }

    /// Goes to a block, which should have this record.
    fn enter_block(&mut self, nth: usize, record: u64) -> io::Result<()> {
        let Table { extent, file, .. } = self.table;
        let (fence, to) = (self.fences.get(nth)?, self.fences.get(nth + 1)?.map_or(extent.records, |next| next.nth));
        let held = self.window.len().div_ceil(CONTENT_BYTES);
        if !(self.loaded..self.loaded + held).contains(&nth) {
            let from = (nth * CONTENT_BYTES) as u64;
            let len = extent.bytes.saturating_sub(from).min((self.step * CONTENT_BYTES) as u64) as usize;
            self.window = file.look_up(extent.offset + from, len)?;
            self.loaded = nth;
        }
        let at = (nth - self.loaded) * CONTENT_BYTES;
        let block = Block::parse(&self.window[at..self.window.len().min(at + CONTENT_BYTES)], R::COLUMNS).filter(
            |(_, records)| fence.is_some_and(|fence| fence.nth + records == to && (fence.nth..to).contains(&record)),
        );
        if let Some((block, records)) = block {
            self.block = Block { nth, from: to - records, to, bit: at * 8 + block.bit, ..block };
            // The checksums would not show that the file was replaced by one whose tables are elsewhere.
            if fence.is_some_and(|fence| fence.key == self.key(self.block.from)) {
                return Ok(());
            }
        }
        self.block = Block::default();
        let page = self.table.offset_before(nth + 1);
        Err(Damage::new(&file.file, page, "a block of a table does not match its recorded location").into())
    }
}

/// Returns the last bytes of a window as a word.
#[cold]
fn padded(rest: &[u8]) -> [u8; WORD_BYTES] {
    let mut word = [0; WORD_BYTES];
    word[..rest.len()].copy_from_slice(rest);
    word
}

impl Block {
    /// Reads the start of a block; returns it with the number of its records, or `None` if they do not fit.
    fn parse(bytes: &[u8], columns: usize) -> Option<(Self, u64)> {
        let (count, rest) = bytes.split_at_checked(COUNT_BYTES)?;
        let records = number(count);
        let mut block = Self { bit: (COUNT_BYTES + columns * COLUMN_BYTES) * 8, ..Self::default() };
        for (nth, column) in rest.as_chunks::<COLUMN_BYTES>().0.iter().take(columns).enumerate() {
            block.least[nth] = number(&column[..8]);
            block.widths[nth] = usize::from(column[8]);
        }
        block.bits = block.widths.iter().sum();
        let fits = block.widths.iter().all(|width| *width <= u64::BITS as usize)
            && block_bytes(columns, block.bits, records as usize) <= bytes.len();
        fits.then_some((block, records))
    }
}

/// Returns the first number in `[from, to)` that `is_before` is false for, or `to`. It is usually near one of the ends.
pub(in crate::index) fn search(mut from: u64, mut to: u64, is_before: impl Fn(u64) -> bool) -> u64 {
    if to - from > 2 * NEAR {
        if !is_before(from + NEAR - 1) {
            to = from + NEAR - 1;
        } else if is_before(to - NEAR) {
            from = to - NEAR + 1;
        } else {
            (from, to) = (from + NEAR, to - NEAR);
        }
    }
    while from < to {
        let middle = from + (to - from) / 2;
        if is_before(middle) {
            from = middle + 1;
        } else {
            to = middle;
        }
    }
    from
}

#[cfg(test)]
mod tests;
