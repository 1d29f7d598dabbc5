//! Records that are read in order, from memory or from a file, and several such lists merged into one.

use std::io;

/// The records that are fetched from memory at a time.
const BATCH_RECORDS: usize = 1_024;

/// Adds the next records to a batch; none at the end.
type Fill<'s, R> = Box<dyn FnMut(&mut Vec<R>) -> io::Result<()> + 's>;

/// Records in order. They are fetched in batches: a call through a pointer for each would take most of the time.
pub(in crate::index) struct Records<'s, R> {
    batch: Vec<R>,
    /// The first unread record of the batch.
    next: usize,
    fill: Fill<'s, R>,
}

impl<'s, R: Copy> Records<'s, R> {
    pub(in crate::index) fn new(fill: impl FnMut(&mut Vec<R>) -> io::Result<()> + 's) -> Self {
        Self { batch: Vec::new(), next: 0, fill: Box::new(fill) }
    }

    pub(in crate::index) fn of(mut records: impl Iterator<Item = R> + 's) -> Self {
        Self::new(move |batch| {
            batch.extend(records.by_ref().take(BATCH_RECORDS));
            Ok(())
        })
    }

    /// Returns the next records: at most `max`, and none only at the end.
    #[inline]
    pub(in crate::index) fn take(&mut self, max: usize) -> io::Result<&[R]> {
        if self.next == self.batch.len() {
            self.batch.clear();
            self.next = 0;
            (self.fill)(&mut self.batch)?;
        }
        let from = self.next;
        self.next += max.min(self.batch.len() - from);
        Ok(&self.batch[from..self.next])
    }

    /// Returns the next record without taking it.
    pub(in crate::index) fn peek(&mut self) -> io::Result<Option<R>> {
        self.take(0)?;
        Ok(self.batch.get(self.next).copied())
    }

    /// Returns the records that `map` makes of these.
    pub(in crate::index) fn filter_map(mut self, mut map: impl FnMut(R) -> Option<R> + 's) -> Self
    where
        R: 's,
    {
        Self::new(move |batch| {
            while batch.is_empty() && self.peek()?.is_some() {
                batch.extend(self.take(usize::MAX)?.iter().copied().filter_map(&mut map));
            }
            Ok(())
        })
    }

    /// Passes all remaining records to `put`.
    #[inline]
    pub(in crate::index) fn try_for_each(mut self, mut put: impl FnMut(R) -> io::Result<()>) -> io::Result<()> {
        loop {
            match self.take(usize::MAX)? {
                [] => return Ok(()),
                batch => batch.iter().try_for_each(|record| put(*record))?,
            }
        }
    }
}

/// A record of a sorted list.
pub(in crate::index) trait Sorted: Copy {
    /// Returns the number by which it is sorted, which has at most 96 bits.
    fn order(&self) -> u128;
}

/// Sorted lists as one. Equal records come in the order of their lists.
pub(in crate::index) struct Merge<'s, R> {
    lists: Vec<Records<'s, R>>,
    /// The next record of each list.
    heads: Vec<Option<R>>,
    /// The order of each of these, followed by the number of its list. The least of such numbers is found without
    /// branches, which the processor could not predict.
    ranks: Vec<u128>,
}

impl<'s, R: Sorted> Merge<'s, R> {
    pub(in crate::index) fn new(lists: impl Iterator<Item = Records<'s, R>>) -> io::Result<Self> {
        let lists: Vec<_> = lists.collect();
        let mut merge = Self { heads: vec![None; lists.len()], ranks: vec![u128::MAX; lists.len()], lists };
        (0..merge.lists.len()).try_for_each(|list| merge.advance(list))?;
        Ok(merge)
    }

    /// Returns the next record with the number of its list.
    #[inline]
    pub(in crate::index) fn next(&mut self) -> io::Result<Option<(usize, R)>> {
        let list = self.ranks.iter().fold(u128::MAX, |least, rank| least.min(*rank)) as u32 as usize;
        let Some(&Some(record)) = self.heads.get(list) else { return Ok(None) };
        self.advance(list)?;
        Ok(Some((list, record)))
    }

    /// Returns the next record of one list.
    #[inline]
    pub(in crate::index) fn peek(&self, list: usize) -> Option<R> {
        self.heads[list]
    }

    #[inline]
    fn advance(&mut self, list: usize) -> io::Result<()> {
        let head = self.lists[list].take(1)?.first().copied();
        self.ranks[list] = head.map_or(u128::MAX, |record| record.order() << u32::BITS | list as u128);
        self.heads[list] = head;
        Ok(())
    }
}
