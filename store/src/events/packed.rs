//! Events that were read from the log and not decoded, in one buffer. Clients get the same bytes.
//!
//! ```text
//! [position u64][revision + 1, or 0 for none u64][recorded u64][len u32]  len bytes: the event
//! ```
//!
//! Numbers are little-endian; [`codec`](crate::encoding::codec) documents the event.

use std::{fmt, io, iter};

use bytes::Bytes;
use evener_core::common::{ContextId, Position, Revision, Timestamp};

use super::Stored;
use crate::{
    encoding::codec::{DecodeError, EncodedEvent, borrow_event, is_stub, put_event, stream_of},
    index::Index,
};

/// Bytes before each event.
const HEAD_BYTES: usize = 28;

/// Events in the encoding of the log. Reading them copies neither texts nor payloads.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PackedEvents {
    bytes: Bytes,
    len: usize,
}

impl PackedEvents {
    /// Returns the events in bytes that [`into_bytes`](Self::into_bytes) has returned.
    ///
    /// # Errors
    ///
    /// The bytes end within an event.
    pub fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        let (len, used) = extent(records(&bytes));
        match bytes.len() - used {
            0 => Ok(Self { bytes, len }),
            extra => Err(DecodeError::Trailing { what: "a page of events", extra }),
        }
    }

    /// Returns the bytes of all events.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Returns the number of events.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there are no events.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the events, which borrow their texts and payloads. An item is an error if a newer build wrote the event,
    /// or if the bytes are not from a log.
    pub fn iter(&self) -> impl Iterator<Item = Result<Stored<EncodedEvent<'_>>, DecodeError>> {
        records(&self.bytes).map(|Stored { position, revision, recorded, event }| {
            borrow_event(event).map(|event| Stored { position, revision, recorded, event })
        })
    }

    /// Returns a copy of each event.
    ///
    /// # Errors
    ///
    /// As for [`iter`](Self::iter).
    pub fn unpack(&self) -> Result<Vec<Stored>, DecodeError> {
        let mut events = Vec::with_capacity(self.len);
        for stored in self.iter() {
            let Stored { position, revision, recorded, event } = stored?;
            events.push(Stored { position, revision, recorded, event: event.into() });
        }
        Ok(events)
    }

    /// Returns the position of the first stub.
    #[must_use]
    pub fn first_erased(&self) -> Option<Position> {
        records(&self.bytes).find(|record| is_stub(record.event)).map(|record| record.position)
    }

    /// Returns them without the stubs.
    #[must_use]
    pub fn without_erased(&self) -> Self {
        let mut packer = Packer::default();
        records(&self.bytes).filter(|record| !is_stub(record.event)).for_each(|record| packer.push(&record));
        packer.finish()
    }

    /// Returns them from the first one that was recorded at this time or later.
    #[must_use]
    pub fn since(&self, time: Timestamp) -> Self {
        let (earlier, bytes) = extent(records(&self.bytes).take_while(|record| record.recorded < time));
        Self { bytes: self.bytes.slice(bytes..), len: self.len - earlier }
    }
}

impl fmt::Debug for PackedEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl From<Vec<Stored>> for PackedEvents {
    fn from(events: Vec<Stored>) -> Self {
        let (mut packer, mut bytes) = (Packer::default(), Vec::new());
        for Stored { position, revision, recorded, event } in events {
            bytes.clear();
            put_event(&mut bytes, &event);
            packer.push(&Stored { position, revision, recorded, event: &bytes });
        }
        packer.finish()
    }
}

/// Returns the whole records at the start of `bytes`.
fn records(mut bytes: &[u8]) -> impl Iterator<Item = Stored<&[u8]>> + Clone {
    iter::from_fn(move || {
        let (head, rest) = bytes.split_first_chunk::<HEAD_BYTES>()?;
        let (event, rest) = rest.split_at_checked(u32::from_le_bytes(*head.last_chunk()?) as usize)?;
        bytes = rest;
        let number = |nth: usize| u64::from_le_bytes(head.as_chunks().0[nth]);
        let revision = number(1).checked_sub(1).map(Revision);
        Some(Stored { position: Position(number(0)), revision, recorded: Timestamp(number(2)), event })
    })
}

/// Returns the number of records, and their bytes.
fn extent<'b>(records: impl Iterator<Item = Stored<&'b [u8]>>) -> (usize, usize) {
    records.fold((0, 0), |(count, bytes), record| (count + 1, bytes + HEAD_BYTES + record.event.len()))
}

fn revision_bytes(revision: Option<Revision>) -> [u8; 8] {
    revision.map_or(0, |revision| revision.next().0).to_le_bytes()
}

/// Collects encoded events.
#[derive(Default)]
pub(super) struct Packer {
    bytes: Vec<u8>,
    /// The offset of each record.
    starts: Vec<usize>,
}

impl Packer {
    pub(super) const fn len(&self) -> usize {
        self.starts.len()
    }

    /// Returns the bytes of the events alone.
    pub(super) const fn event_bytes(&self) -> usize {
        self.bytes.len() - self.len() * HEAD_BYTES
    }

    /// Allocates memory for this many more events with these bytes together.
    pub(super) fn reserve(&mut self, events: usize, bytes: usize) {
        self.starts.reserve(events);
        self.bytes.reserve(events * HEAD_BYTES + bytes);
    }

    #[inline]
    pub(super) fn push(&mut self, stored: &Stored<&[u8]>) {
        let len = u32::try_from(stored.event.len()).expect("an event is far below 4 GiB");
        self.starts.push(self.bytes.len());
        let head = [stored.position.0.to_le_bytes(), revision_bytes(stored.revision), stored.recorded.0.to_le_bytes()];
        self.bytes.extend_from_slice(head.as_flattened());
        self.bytes.extend_from_slice(&len.to_le_bytes());
        self.bytes.extend_from_slice(stored.event);
    }

    /// Sets the revision of each event to what the index has. If they are consecutive in one stream, those between the
    /// first and the last are counted.
    pub(super) fn assign_revisions(
        &mut self,
        index: &Index,
        context: ContextId,
        is_one_stream: bool,
    ) -> io::Result<()> {
        let named = || records(&self.bytes).map(|record| Some((stream_of(record.event)?, record.position)));
        let revisions = if is_one_stream
            && self.len() > 2
            && let [Some(first), Some(last)] = index.revisions(context, named().step_by(self.len() - 1))?[..]
            && first.0 + self.len() as u64 == last.0 + 1
        {
            (first.0..=last.0).map(|revision| Some(Revision(revision))).collect()
        } else {
            index.revisions(context, named())?
        };
        for (start, revision) in self.starts.iter().zip(revisions) {
            self.bytes[start + 8..][..8].copy_from_slice(&revision_bytes(revision));
        }
        Ok(())
    }

    pub(super) fn finish(self) -> PackedEvents {
        PackedEvents { len: self.len(), bytes: self.bytes.into() }
    }
}

#[cfg(test)]
mod tests {
    use evener_core::events::Event;
    use proptest::{collection::vec, option, prelude::*};

    use super::*;

    /// Generates events whose texts have lengths of one byte and of three, and end anywhere in a word.
    fn events() -> impl Strategy<Value = Vec<Stored>> {
        let text = || "[a-z]{0,20}|[a-cé€]{0,9}|a{120,260}";
        let event = (text(), option::of(text()), vec(text(), 0..7), text(), vec(any::<u8>(), 0..30), any::<u32>());
        vec(event, 0..5).prop_map(|events| {
            let stored = |(nth, (kind, stream, tags, source, data, key_id))| {
                let event = Event { kind, stream, tags, source, data, key_id, ..Event::default() };
                let revision = event.stream.is_some().then_some(Revision(nth));
                Stored { position: Position(nth + 7), revision, recorded: Timestamp(nth), event }
            };
            (0..).zip(events).map(stored).collect()
        })
    }

    proptest! {
        #[test]
        fn events_are_unpacked_as_they_were_packed(events in events(), time in 0..6_usize) {
            let packed = PackedEvents::from_bytes(PackedEvents::from(events.clone()).into_bytes()).unwrap();
            prop_assert_eq!((packed.len(), &packed.unpack().unwrap()), (events.len(), &events));
            let later = events[time.min(events.len())..].to_vec();
            prop_assert_eq!(packed.since(Timestamp(time as u64)), later.into());
        }

        #[test]
        fn p10_changed_bytes_are_events_or_an_error(events in events(), at: prop::sample::Index, byte: u8) {
            let mut bytes = PackedEvents::from(events).into_bytes().to_vec();
            prop_assume!(!bytes.is_empty());
            prop_assert!(PackedEvents::from_bytes(Bytes::copy_from_slice(&bytes[..bytes.len() - 1])).is_err());
            *at.get_mut(&mut bytes) = byte;
            if let Ok(packed) = PackedEvents::from_bytes(bytes.into()) {
                prop_assert_eq!(packed.iter().count(), packed.len());
            }
        }
    }
}
