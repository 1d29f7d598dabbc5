//! Fetches events from the journal by their locations: adjacent frames together, and long entries in parts.

use bytes::Bytes;
use evener_core::common::{ContextId, LogIndex};

use super::{
    EventReader, FETCH_BYTES_MAX, FETCH_GAP_MAX, PageBuilder, ReadError, Stored, archived::Downloads,
    long_entry::LongEntry,
};
use crate::{
    cache::load_cache,
    encoding::{
        codec::{DecodeError, take_event},
        payload::Payload,
    },
    index::EventLocation,
};

/// A fetch of this many events is likely to be followed by one of the next events.
const LONG_FETCH_EVENTS: usize = 64;

impl EventReader {
    /// Fetches and decodes the events at `locations` until the page has `bytes_max`; returns how many are left.
    pub(super) fn fetch(
        &self,
        locations: &[EventLocation],
        page: &mut PageBuilder,
        bytes_max: usize,
    ) -> Result<usize, ReadError> {
        self.fetch_each(locations, FETCH_BYTES_MAX, |location, _, bytes| {
            let (position, recorded) = (location.position, location.recorded);
            page.events.push(Stored { position, revision: None, recorded, event: take_event(bytes)? });
            page.bytes += bytes.len();
            Ok(page.bytes >= bytes_max)
        })
    }

    /// Fetches as [`fetch_stored`](Self::fetch_stored) does, with stubs in place of erased events.
    pub(super) fn fetch_each(
        &self,
        locations: &[EventLocation],
        bytes_max: usize,
        mut take: impl FnMut(&EventLocation, ContextId, &[u8]) -> Result<bool, DecodeError>,
    ) -> Result<usize, ReadError> {
        let take = |location: &EventLocation, context, event: &[u8]| {
            let stub = self.index.stub(context, location.index, event, self.names);
            take(location, context, stub.as_deref().unwrap_or(event))
        };
        if load_cache::is_loading() {
            return self.fetch_cached(locations, bytes_max, take);
        }
        self.fetch_stored(locations, bytes_max, take)
    }

    /// Passes the events at `locations` to `take`, each with the context of its entry, until `take` returns that it has
    /// enough; returns how many are left. Fetches about `bytes_max` at a time.
    pub(crate) fn fetch_stored(
        &self,
        locations: &[EventLocation],
        bytes_max: usize,
        mut take: impl FnMut(&EventLocation, ContextId, &[u8]) -> Result<bool, DecodeError>,
    ) -> Result<usize, ReadError> {
        let (mut rest, mut downloads) = (locations, Downloads::of(locations));
        while let Some(first) = rest.first() {
            let together = downloads.advance(self, rest);
            if let Some((context, events)) = self.read_few(rest) {
                for event in events {
                    let EventLocation { position, index, .. } = rest[0];
                    let taken = take(&rest[0], context, &event);
                    rest = &rest[1..];
                    if taken.map_err(|source| ReadError::Decode { position, index, source })? {
                        return Ok(rest.len());
                    }
                }
                continue;
            }
            for (index, entry) in self.read_payloads(together, bytes_max)? {
                let broken = |position, source| ReadError::Decode { position, index, source };
                let here = rest.iter().take_while(|location| location.index == index).count();
                let (wanted, others) = rest.split_at(here);
                let Some(some) = wanted.first() else { continue };
                let payload = Payload::parse(&entry).map_err(|source| broken(some.position, source))?;
                let mut events = None;
                for (nth, location) in wanted.iter().enumerate() {
                    let mut read = || -> Result<bool, DecodeError> {
                        let number = location.command as usize;
                        let of_command = match events {
                            Some((known, events)) if known == number => events,
                            _ => payload.events(number)?.ok_or(DecodeError::Missing {
                                what: "append",
                                number,
                                count: 0,
                            })?,
                        };
                        events = Some((number, of_command));
                        take(location, payload.context, of_command.bytes(location.nth as usize)?)
                    };
                    let left = rest.len() - nth - 1;
                    if read().map_err(|source| broken(location.position, source))? || left == 0 {
                        if locations.len() >= LONG_FETCH_EVENTS {
                            self.last_entries.put(index, entry.clone());
                        }
                        return Ok(left);
                    }
                }
                rest = others;
            }
            if rest.first().map(|location| location.index) == Some(first.index) {
                return Err(ReadError::Missing { position: first.position, index: first.index });
            }
        }
        Ok(0)
    }

    /// Reads the events of the first location's entry one by one, if they are a small part of it.
    fn read_few(&self, locations: &[EventLocation]) -> Option<(ContextId, Vec<Bytes>)> {
        let index = locations.first().filter(|_| !load_cache::is_from_memory())?.index;
        let wanted = locations.iter().take_while(|location| location.index == index);
        let mut entry = LongEntry::open(&self.journal, &self.index, index, wanted.clone().count())?;
        entry.context().zip(wanted.map(|location| entry.event(location)).collect())
    }

    /// Reads the payload of the first location's entry, and those of the following locations that are close.
    fn read_payloads(
        &self,
        locations: &[EventLocation],
        bytes_max: usize,
    ) -> Result<Vec<(LogIndex, Bytes)>, ReadError> {
        let Some(first) = locations.first() else { return Ok(Vec::new()) };
        if load_cache::is_from_memory()
            && let Some(frame) = self.journal.get_recent(first.index)
        {
            return Ok(vec![(frame.index, frame.payload)]);
        }
        load_cache::may_block()?;
        // These entries may be older than a rewrite, so they must not enter the cache.
        if !load_cache::is_loading()
            && let Some(entry) = self.last_entries.take(first.index)
        {
            return Ok(vec![entry]);
        }
        let mut last = first.index;
        // Backwards, each entry is read alone.
        for location in locations {
            if location.index < last || location.index.0 - last.0 > FETCH_GAP_MAX {
                break;
            }
            last = location.index;
        }
        let failed = |source| ReadError::Io { index: first.index, source };
        let frames = self.journal.read_some(first.index, last.next(), bytes_max).map_err(failed)?;
        Ok(frames.into_iter().map(|frame| (frame.index, frame.payload)).collect())
    }
}
