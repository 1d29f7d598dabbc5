//! The events and snapshots of one aggregate, by sequence number.

use evener::{Position, engine::Read, event::Stored, integration::ask};
use futures::{StreamExt, TryStreamExt, future::ok, stream};
use prost::Message;
use tonic::{Code, Status};

use super::log::{Log, local};
use crate::{
    error::coded,
    mapping::{event::from_stored, snapshot, text},
    proto::event::Event,
    service::Items,
};

/// An event this close to the end of its stream is found by reading backwards, and others by bisection.
const NEAR_EVENTS: i64 = 256;

#[derive(Clone)]
pub(super) struct Aggregate {
    log: Log,
    stream: String,
}

impl Aggregate {
    pub(super) fn new(log: Log, identifier: &str) -> Self {
        Self { log, stream: text::name(identifier) }
    }

    /// Returns its last sequence number, or -1.
    pub(super) async fn highest(&self) -> Result<i64, Status> {
        Ok(self.last().await?.as_ref().map_or(-1, sequence_of))
    }

    /// Returns the events from `first` to `last` (inclusive), or a snapshot of one of them and the events after it.
    pub(super) async fn load(self, first: i64, last: i64, allows_snapshot: bool) -> Result<Items<Event>, Status> {
        let to = self.end_of(last).await?;
        let found = if allows_snapshot { self.snapshot_before(to).await? } else { None };
        let (snapshot, read) = match found.filter(|(snapshot, _)| snapshot.aggregate_sequence_number >= first) {
            Some((snapshot, at)) => (Some(Ok(snapshot)), local(Read { from: at.next(), ..self.read() })),
            None if first <= 0 => (None, self.read()),
            None => match self.position_of(first).await? {
                Some(from) => (None, local(Read { from, ..self.read() })),
                None => return Ok(stream::empty().boxed()),
            },
        };
        let events = self.log.events(read).await?.try_take_while(move |stored| ok(sequence_of(stored) <= last));
        Ok(stream::iter(snapshot).chain(events.map_ok(from_stored)).boxed())
    }

    /// Returns the snapshots from `last` down to `first` (inclusive).
    pub(super) async fn snapshots(self, first: i64, last: i64) -> Result<Items<Event>, Status> {
        let snapshots = stream::try_unfold((self.end_of(last).await?, self), move |(to, aggregate)| async move {
            let found = aggregate.snapshot_before(to).await?;
            let found = found.filter(|(snapshot, _)| snapshot.aggregate_sequence_number >= first);
            Ok(found.map(|(snapshot, at)| (snapshot, (Some(at), aggregate))))
        });
        Ok(snapshots.boxed())
    }

    pub(super) async fn save(self, snapshot: Event) -> Result<(), Status> {
        let sequence = snapshot.aggregate_sequence_number;
        let Some(position) = self.position_of(sequence).await? else {
            // Clients compare this text.
            let message = format!(
                "Invalid sequence number while storing snapshot. Highest aggregate {} sequence number: {}, snapshot \
                 sequence {sequence}.",
                snapshot.aggregate_identifier,
                self.highest().await?
            );
            return Err(coded(Code::OutOfRange, "AXONIQ-2000", message));
        };
        let Self { log: Log(session), stream } = self;
        let save = snapshot::to_stored(session.context(), stream, position, &snapshot);
        session.caller().get(ask::SaveSnapshot(save)).await.map(drop).map_err(|error| session.status(error))
    }

    /// Returns the highest snapshot of events before `to`, and the position of its last event.
    async fn snapshot_before(&self, to: Option<Position>) -> Result<Option<(Event, Position)>, Status> {
        let page = self.log.empty_page(Read { to, snapshot: Some(snapshot::NAME.into()), ..self.read() }).await?;
        Ok(page.snapshot.and_then(|found| {
            let sent = Event::decode(&found.data[..]).ok()?;
            Some((Event { snapshot: true, ..sent }, found.position))
        }))
    }

    /// Returns the end of a read up to this sequence number; `None` if it has no limit.
    async fn end_of(&self, last: i64) -> Result<Option<Position>, Status> {
        Ok(match last {
            ..0 => Some(Position(0)),
            i64::MAX => None,
            _ => {
                let head = self.log.head().await?;
                Some(self.position_of(last).await?.map_or(head, Position::next))
            }
        })
    }

    async fn position_of(&self, sequence: i64) -> Result<Option<Position>, Status> {
        let last = self.last().await?.filter(|last| (0..=sequence_of(last)).contains(&sequence));
        let Some(mut known) = last else { return Ok(None) };
        // The event is at or after `from`, and at or before `known`.
        let mut from = 0;
        while sequence_of(&known) - sequence > NEAR_EVENTS && from < known.position.0 {
            let middle = Position(u64::midpoint(from, known.position.0)).next();
            match self.log.first(self.back_from(middle)).await? {
                Some(found) if sequence_of(&found) >= sequence => known = found,
                _ => from = middle.0,
            }
        }
        let distance = sequence_of(&known).abs_diff(sequence);
        if distance == 0 {
            return Ok(Some(known.position));
        }
        let between = self.log.with_stubs(Read { limit: Some(distance), ..self.back_from(known.position) }).await?;
        between.try_fold(None, |_, stored| ok(Some(stored.position))).await
    }

    async fn last(&self) -> Result<Option<Stored>, Status> {
        self.log.first(Read { backwards: true, ..self.read() }).await
    }

    fn back_from(&self, to: Position) -> Read {
        local(Read { to: Some(to), backwards: true, ..self.read() })
    }

    fn read(&self) -> Read {
        Read { stream: Some(self.stream.clone()), ..Read::default() }
    }
}

fn sequence_of(stored: &Stored) -> i64 {
    stored.revision.map_or(-1, |revision| revision.0.cast_signed())
}
