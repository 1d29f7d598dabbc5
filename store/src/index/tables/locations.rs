//! Finds the entry, command and event of a position, with one short record per append, one per entry and none per
//! event.

use evener_core::common::{LogIndex, Position, Timestamp};

use super::postings::{Ordinal, ordinal};

/// The location of an event in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventLocation {
    /// Its position.
    pub position: Position,
    /// The entry that holds it.
    pub index: LogIndex,
    /// The command of the entry that appended it.
    pub command: u32,
    /// Its number in that append.
    pub nth: u32,
    /// When the log recorded it.
    pub recorded: Timestamp,
}

/// An append in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::index) struct AppendLocation {
    /// Its first event.
    pub first: Ordinal,
    /// The entry that holds it.
    pub index: LogIndex,
    /// Its command in the entry.
    pub command: u32,
    /// When the log recorded it.
    pub recorded: Timestamp,
}

impl AppendLocation {
    /// Returns the location of one of its events, in a part that starts at `part`.
    pub(in crate::index) fn event(&self, part: Position, at: Ordinal) -> EventLocation {
        let Self { first, index, command, recorded } = *self;
        EventLocation { position: Position(part.0 + u64::from(at)), index, command, nth: at - first, recorded }
    }
}

#[derive(Clone, Copy, Debug)]
struct EntryAt {
    index: LogIndex,
    recorded: Timestamp,
    /// The number of its first append.
    append: u32,
    first: Ordinal,
}

#[derive(Clone, Copy, Debug)]
struct AppendAt {
    first: Ordinal,
    command: u32,
}

/// The locations of the events of one context in memory.
#[derive(Debug, Default)]
pub(in crate::index) struct EventLocations {
    entries: Vec<EntryAt>,
    appends: Vec<AppendAt>,
}

impl EventLocations {
    /// Adds an entry with its appends: for each, the number of its first event and its command.
    pub(in crate::index) fn add(
        &mut self,
        index: LogIndex,
        recorded: Timestamp,
        appends: impl Iterator<Item = (u64, u32)>,
    ) {
        let append = u32::try_from(self.appends.len()).expect("there are not more appends than events");
        self.appends.extend(appends.map(|(first, command)| AppendAt { first: ordinal(first), command }));
        let first = self.appends[append as usize].first;
        debug_assert!(self.entries.last().is_none_or(|last| last.index < index));
        self.entries.push(EntryAt { index, recorded, append, first });
    }

    /// Returns the appends of existing events in the given order. Adjacent events are found without a search.
    pub(in crate::index) fn of(
        &self,
        ordinals: impl Iterator<Item = Ordinal>,
    ) -> impl Iterator<Item = (Ordinal, AppendLocation)> {
        let mut near = None;
        ordinals.map(move |at| {
            let (entry, append) = self.find(at, near);
            near = Some((entry, append));
            (at, Self::location(&self.entries[entry], &self.appends[append]))
        })
    }

    /// Returns all appends in order.
    pub(in crate::index) fn appends(&self) -> impl Iterator<Item = AppendLocation> {
        let ends = self.entries.iter().skip(1).map(|next| next.append as usize).chain([self.appends.len()]);
        self.entries.iter().zip(ends).flat_map(|(entry, end)| {
            self.appends[entry.append as usize..end].iter().map(|append| Self::location(entry, append))
        })
    }

    const fn location(entry: &EntryAt, append: &AppendAt) -> AppendLocation {
        let (index, recorded) = (entry.index, entry.recorded);
        AppendLocation { first: append.first, index, command: append.command, recorded }
    }

    fn find(&self, at: Ordinal, near: Option<(usize, usize)>) -> (usize, usize) {
        let append = near
            .and_then(|(_, append)| (append..append + 2).find(|append| holds(&self.appends, *append, at, |a| a.first)))
            .unwrap_or_else(|| self.appends.partition_point(|append| append.first <= at) - 1);
        let entry = near
            .and_then(|(entry, _)| (entry..entry + 2).find(|entry| holds(&self.entries, *entry, at, |e| e.first)))
            .unwrap_or_else(|| self.entries.partition_point(|entry| entry.first <= at) - 1);
        debug_assert!(self.entries[entry].append as usize <= append, "an append belongs to its entry");
        (entry, append)
    }
}

fn holds<T>(items: &[T], nth: usize, at: Ordinal, first: impl Fn(&T) -> Ordinal) -> bool {
    items.get(nth).is_some_and(|item| first(item) <= at) && items.get(nth + 1).is_none_or(|next| at < first(next))
}
