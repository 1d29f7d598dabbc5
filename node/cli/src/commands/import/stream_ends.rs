//! Compares the events of a file with the ends of their streams, so that none is stored after a later one, or after
//! missing ones.

use std::{
    cmp::Ordering,
    collections::{HashMap, HashSet},
    hash::{BuildHasher, RandomState},
};

use evener_core::events::append::{Expect, Expected};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;

use super::{
    entry::Entry,
    order::{ALLOW, Exported, ImportOrigin},
    stores,
};
use crate::commands::output::some;
use evener::{
    ContextId, Erased, Position, Revision,
    client::Client,
    cloudevent, codes,
    engine::{Consistency, Read},
    error::ApiError,
    event::Stored,
};

/// The most streams that are remembered, in about 100 MB.
const STREAMS_MAX: usize = 900_000;
/// The most streams that are read at a time.
const READS_MAX: usize = 8;

/// What speaks against appending a batch. It counts only if the events turn out to be new.
pub(super) enum Objection {
    /// An event would follow a later one, or missing ones. The expectation fails for its stream.
    Misplaced { expect: Expect, error: ApiError },
    /// An event may be out of order. The text is the rest of a sentence that begins with the line.
    Doubt { line: u64, text: String },
}

/// The ends of the streams of one import.
pub(super) struct StreamEnds {
    client: Client,
    context: ContextId,
    /// The head of the context before the first event with an origin.
    head: Option<Position>,
    /// Whether the file is an export of a log that has diverged from this one. What the log lacks then follows its
    /// newer events, because there is no other place for it.
    is_diverged: bool,
    ends: HashMap<u64, End>,
    has_forgotten: bool,
    hasher: RandomState,
}

/// The end of a stream.
#[derive(Clone, Copy, Default)]
struct End {
    /// The number of events before the import.
    events: u64,
    /// The `time` of the last of these, and the hash of its source.
    time: Option<Timestamp>,
    source: u64,
    /// The latest number from another store.
    number: Option<u64>,
    /// Whether this import has appended to the stream.
    is_continued: bool,
}

impl StreamEnds {
    pub(super) fn new(client: Client, context: ContextId) -> Self {
        let (ends, hasher) = (HashMap::new(), RandomState::new());
        Self { client, context, head: None, is_diverged: false, ends, has_forgotten: false, hasher }
    }

    /// Returns how many events of a batch come before the first whose number goes back. [`Self::check`] can judge that
    /// event only once the others are stored.
    pub(super) fn ascending(&self, batch: &[Entry]) -> usize {
        let mut numbers = HashMap::new();
        let goes_back = |entry: &Entry| match (self.key(entry), &entry.origin) {
            (Some(key), Some(ImportOrigin::Numbered(number))) => numbers.insert(key, *number) > Some(*number),
            _ => false,
        };
        batch.iter().position(goes_back).unwrap_or(batch.len())
    }

    /// Returns the strongest objection to a batch of the file with this name.
    pub(super) async fn check(&mut self, batch: &[Entry], name: &str) -> Result<Option<Objection>, ApiError> {
        let mut keys = HashSet::new();
        let firsts = batch.iter().filter_map(|entry| Some((self.key(entry).filter(|key| keys.insert(*key))?, entry)));
        let firsts: Vec<_> = firsts.collect();
        if let Some(entry) = batch.iter().find(|entry| entry.origin.is_some() && self.head.is_none()) {
            self.head = Some(self.client.head(self.context, Consistency::Linearizable).await?);
            self.is_diverged = self.has_original(entry).await?;
        }
        self.load(&firsts).await?;
        let mut doubt = None;
        for (key, entry) in firsts {
            match self.judge(entry, self.ends[&key], name) {
                misplaced @ Some(Objection::Misplaced { .. }) => return Ok(misplaced),
                other => doubt = doubt.or(other),
            }
        }
        Ok(doubt)
    }

    /// Returns whether this import has stored a position. An append that was sent twice is answered as a repetition.
    pub(super) fn is_new(&self, position: Position) -> bool {
        self.head.is_some_and(|head| position >= head)
    }

    /// Records a batch that was checked, and then stored.
    pub(super) fn appended(&mut self, batch: &[Entry]) {
        for entry in batch {
            let Some(end) = self.key(entry).and_then(|key| self.ends.get_mut(&key)) else { continue };
            end.is_continued = true;
            if let Some(ImportOrigin::Numbered(number)) = entry.origin {
                end.number = Some(number);
            }
        }
    }

    /// Returns the key of an event's stream. Each source from another store has its own numbers.
    fn key(&self, Entry { event, origin, .. }: &Entry) -> Option<u64> {
        let source = (!matches!(origin.as_ref()?, ImportOrigin::Exported(_))).then_some(&event.source);
        Some(self.hasher.hash_one((event.stream.as_ref()?, source)))
    }

    fn judge(&self, Entry { line, event, origin, .. }: &Entry, end: End, name: &str) -> Option<Objection> {
        let stream = event.stream.as_ref()?;
        let misplaced = |what: String, remedy: &str| {
            let error = ApiError::new(&codes::OUT_OF_ORDER, format!("line {line} of {name} has {what}"));
            let is_empty = end.events == 0 && !end.is_continued;
            let at = if is_empty { Expected::At(Revision(u64::MAX >> 1)) } else { Expected::NoStream };
            let error = error.hint(format!("a stream grows only at its end: {remedy}; {ALLOW}"));
            Some(Objection::Misplaced { expect: Expect { stream: stream.clone(), at }, error })
        };
        let late = |what| misplaced(what, "import all files into a new context, the oldest first");
        let early = |word: &str, number: u64, next: u64| {
            let what = format!("{word} {number} of {stream:?}, but {word} {next} is missing in that stream");
            misplaced(what, "import the missing events first")
        };
        let events = || some(end.events, "event");
        let (word, number) = match (origin.as_ref()?, end.number) {
            (ImportOrigin::Numbered(number), Some(last)) if *number < last => {
                return late(format!("event {number} of {stream:?}, but that stream already has event {last}"));
            }
            _ if end.is_continued => return None,
            (ImportOrigin::Numbered(number), last)
                if *number > last.map_or(0, |last| last + 1) && !self.has_forgotten =>
            {
                return early("event", *number, last.map_or(0, |last| last + 1));
            }
            (ImportOrigin::Numbered(number) | ImportOrigin::Mapped(number), Some(last)) if *number >= last => {
                return None;
            }
            (ImportOrigin::Numbered(number) | ImportOrigin::Mapped(number), _) => ("event", *number),
            (ImportOrigin::Exported(Exported { revision, .. }), _) => {
                let revision = (*revision)?;
                let times = end.time.zip(time_of(&event.time)).filter(|(last, own)| last != own);
                let is_taken = revision < end.events && end.source == self.hasher.hash_one(&event.source);
                let is_earlier = times.map_or(is_taken, |(last, own)| own < last);
                // The revision outweighs the times, which producers choose.
                match (revision.cmp(&end.events), is_earlier) {
                    (Ordering::Equal, false) => return None,
                    (Ordering::Greater, false) if end.events > 0 && !self.is_diverged && !self.has_forgotten => {
                        return early("revision", revision, end.events);
                    }
                    (Ordering::Greater, false) if times.is_some() => return None,
                    (Ordering::Less | Ordering::Greater, true) if !self.is_diverged => {
                        let later = if times.is_some() { ", the last with a later time" } else { "" };
                        let has = format!("that stream already has {}{later}", events());
                        return late(format!("revision {revision} of {stream:?}, but {has}"));
                    }
                    _ => ("revision", revision),
                }
            }
        };
        let text = match end.events {
            0 if number == 0 || self.has_forgotten => return None,
            0 => format!("begins {stream:?} with {word} {number}: earlier events cannot be put before it afterwards"),
            _ => format!("has {word} {number} of {stream:?}, and is stored after {} that may be later", events()),
        };
        Some(Objection::Doubt { line: *line, text })
    }

    /// Returns whether this log has an exported event itself, and not a copy of it.
    async fn has_original(&self, entry: &Entry) -> Result<bool, ApiError> {
        let Some(ImportOrigin::Exported(Exported { position, recorded, .. })) = &entry.origin else { return Ok(false) };
        let from = Position(*position);
        if Some(from) >= self.head {
            return Ok(false);
        }
        let read = Read { context: self.context, from, to: Some(from.next()), ..Read::default() };
        let stored = self.find(read, |stored| cloudevent::rfc3339(stored.recorded) == *recorded).await?;
        Ok(stored.is_some_and(|stored| stored.event.given_id.is_none() || stored.event.id == entry.event.id))
    }

    /// Reads the ends of the streams of these events, unless they are known.
    async fn load(&mut self, entries: &[(u64, &Entry)]) -> Result<(), ApiError> {
        if self.ends.len() + entries.len() > STREAMS_MAX {
            self.ends.clear();
            self.has_forgotten = true;
        }
        let unknown = stream::iter(entries.iter().filter(|(key, _)| !self.ends.contains_key(key)));
        let reads = unknown.map(async |(key, entry)| self.read_end(entry).await.map(|end| (*key, end)));
        let ends: Vec<_> = reads.buffer_unordered(READS_MAX).try_collect().await?;
        self.ends.extend(ends);
        Ok(())
    }

    async fn read_end(&self, Entry { event, origin, .. }: &Entry) -> Result<End, ApiError> {
        if self.head == Some(Position(0)) {
            return Ok(End::default());
        }
        let (context, stream) = (self.context, event.stream.clone());
        let read = Read { context, stream, to: self.head, backwards: true, ..Read::default() };
        let Some(last) = self.find(Read { limit: Some(1), ..read.clone() }, |_| true).await? else {
            return Ok(End::default());
        };
        let number_of = |stored: &Stored| stores::number(&stored.event).filter(|_| stored.event.source == event.source);
        let mut number = number_of(&last);
        if number.is_none() && !matches!(origin, Some(ImportOrigin::Exported(_))) {
            number = self.find(read, |stored| number_of(stored).is_some()).await?.as_ref().and_then(number_of);
        }
        let events = last.revision.map_or(0, |revision| revision.0 + 1);
        let (time, source) = (time_of(&last.event.time), self.hasher.hash_one(&last.event.source));
        Ok(End { events, time, source, number, is_continued: false })
    }

    /// Returns the first event of a read for which `is` holds.
    async fn find(&self, read: Read, is: impl Fn(&Stored) -> bool) -> Result<Option<Stored>, ApiError> {
        let mut reading = self.client.read(read).erased(Erased::Stubs);
        while let Some(page) = reading.page().await? {
            let is_last = page.end;
            if let Some(found) = page.unpack()?.events.into_iter().find(&is) {
                // Only a read that has ended keeps its connection for the next one.
                while is_last && reading.page().await?.is_some() {}
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

fn time_of(time: &Option<String>) -> Option<Timestamp> {
    time.as_ref()?.parse().ok()
}
