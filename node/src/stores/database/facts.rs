//! What the database says about appends, for the rules in [`evener_core::events::append`].

use std::collections::{BTreeMap, BTreeSet};

use evener_core::{
    common::{ContextId, Limits, Position, Revision},
    events::{
        Criteria, Criterion, Event, EventContent,
        append::{Condition, History, Request},
        tracking::{Tracked, Tracking},
    },
};
use uuid::Uuid;

use super::events::{Events, Found, Keys, Search, Summary};
use crate::error::ApiError;

/// The database does not count the sources whose positions it records.
pub(super) const LIMITS: Limits = Limits { tracked_sources_max: u32::MAX, ..Limits::SMALL };

/// The number of latest events with which conditions are compared in memory. If there are more, the database searches
/// them.
pub(super) const RECENT_EVENTS_MAX: u64 = 1_024;

/// An append that waits for its place in the order.
pub(super) struct Candidate {
    pub request: Request,
    /// What its conditions were compared with.
    pub compared: Option<Compared>,
}

/// What the conditions of an append were compared with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Compared {
    /// All events before this position.
    to: Position,
    /// See [`Found::timeline`].
    timeline: String,
}

/// The history before a position, as far as some appends depend on it.
pub(super) struct Facts {
    pub found: Found,
    /// The recorded positions of the sources of the appends.
    pub sources: Tracked,
    /// For items of conditions and their markers, an event that matches, with its type.
    matches: Vec<(Criterion, Position, (Position, String))>,
    /// Events with which some conditions were not compared yet, in order, with their types and tags.
    recent: Vec<Summary>,
    /// The stubs of the stored events that digests cannot compare, since they or their repetitions are erased.
    stubs: BTreeMap<Position, Event>,
    /// Whether the appends have stubs.
    appends_stubs: bool,
}

impl Facts {
    /// Reads the facts for one append. Others may append meanwhile.
    pub(super) async fn read(events: &mut dyn Events, request: &Request) -> Result<Self, ApiError> {
        let mut facts = Self::new(events.find(request.context, &keys([request])).await?);
        facts.read_stubs(events, request.context, &[request]).await?;
        facts.search(events, request, Position(0)).await?;
        Ok(facts)
    }

    /// Keeps other appends to the context out until the transaction ends, and reads the facts for these.
    pub(super) async fn lock(
        events: &mut dyn Events,
        context: ContextId,
        candidates: &[Candidate],
    ) -> Result<Self, ApiError> {
        let requests: Vec<_> = candidates.iter().map(|candidate| &candidate.request).collect();
        let keys = keys(requests.iter().copied());
        let mut facts = Self::new(events.lock(context, &keys).await?);
        facts.read_stubs(events, context, &requests).await?;
        facts.complete(events, context, candidates).await?;
        Ok(facts)
    }

    fn new(found: Found) -> Self {
        let mut sources = Tracked::default();
        for (source, position) in found.sources.clone() {
            let _ = sources.record(&Tracking { source, position }, &LIMITS);
        }
        Self { found, sources, matches: Vec::new(), recent: Vec::new(), stubs: BTreeMap::new(), appends_stubs: false }
    }

    async fn read_stubs(
        &mut self,
        events: &mut dyn Events,
        context: ContextId,
        requests: &[&Request],
    ) -> Result<(), ApiError> {
        let mut wanted = BTreeSet::new();
        for event in requests.iter().flat_map(|request| &request.events) {
            let found = self.found.ids.get(&event.id);
            let found = found.filter(|(_, digest)| *digest == Event::ERASED_DIGEST || event.is_erased());
            wanted.extend(found.map(|(position, _)| *position));
            self.appends_stubs |= event.is_erased();
        }
        while let Some(from) = wanted.pop_first() {
            let limit = 1 + wanted.iter().zip(from.0 + 1..).take_while(|(at, next)| at.0 == *next).count() as u64;
            let (to, criteria) = (Position(from.0 + limit), &Criteria::ANY);
            let run = Search { context, from, to, stream: None, criteria, backwards: false, limit };
            for stored in events.select(run).await?.0 {
                wanted.remove(&stored.position);
                self.stubs.insert(stored.position, stored.event.into_stub());
            }
        }
        Ok(())
    }

    /// Adds an event of the same transaction, unless the digests of a tail suffice to compare it.
    pub(super) fn add(&mut self, position: Position, event: &Event) {
        if self.appends_stubs {
            self.found.ids.insert(event.id, (position, event.digest()));
            self.stubs.insert(position, event.clone().into_stub());
        }
    }

    /// Compares conditions with the events since they were compared before.
    async fn complete(
        &mut self,
        events: &mut dyn Events,
        context: ContextId,
        candidates: &[Candidate],
    ) -> Result<(), ApiError> {
        let mut from = self.found.head;
        for Candidate { request, compared } in candidates.iter().filter(|one| !one.request.conditions.is_empty()) {
            let compared = compared.as_ref().filter(|compared| compared.timeline == self.found.timeline);
            let to = compared.map_or(Position(0), |compared| compared.to).max(oldest_marker(request));
            if self.found.head.0.saturating_sub(to.0) > RECENT_EVENTS_MAX {
                self.search(events, request, to).await?;
            } else {
                from = from.min(to);
            }
        }
        if from < self.found.head {
            self.recent = events.summaries(context, from).await?;
        }
        Ok(())
    }

    /// Searches the events from `from` on for those that match a condition.
    async fn search(&mut self, events: &mut dyn Events, request: &Request, from: Position) -> Result<(), ApiError> {
        let any = [Criterion::default()];
        let items = |condition: &'_ Condition| {
            let items = if condition.criteria.0.is_empty() { &any[..] } else { &condition.criteria.0 };
            items.iter().map(|item| (item.clone(), condition.marker)).collect::<Vec<_>>()
        };
        let items: Vec<_> = request.conditions.iter().flat_map(items).collect();
        let items: Vec<_> = items.into_iter().filter(|(_, marker)| *marker < self.found.head).collect();
        let (context, to) = (request.context, self.found.head);
        let criteria: Vec<_> =
            items.iter().map(|(item, marker)| (Criteria(vec![item.clone()]), from.max(*marker))).collect();
        let last = Search { context, from, to, stream: None, criteria: &Criteria::ANY, backwards: true, limit: 1 };
        let searches: Vec<_> =
            criteria.iter().map(|(criteria, from)| Search { from: *from, criteria, ..last }).collect();
        for ((item, marker), found) in items.into_iter().zip(events.first_matches(&searches).await?) {
            self.matches.extend(found.map(|found| (item, marker, found)));
        }
        Ok(())
    }

    /// Returns with what conditions were compared.
    pub(super) fn compared(self) -> Compared {
        Compared { to: self.found.head, timeline: self.found.timeline }
    }

    /// Returns the number of events that a stream has up to the head.
    pub(super) fn events_of(&self, stream: &str) -> u64 {
        self.found.streams.get(stream).map_or(0, |revision| revision.0 + 1)
    }
}

impl History for Facts {
    fn head(&self, _: ContextId) -> Position {
        self.found.head
    }

    fn stream_head(&self, _: ContextId, stream: &str) -> Option<Revision> {
        self.found.streams.get(stream).copied()
    }

    fn last_match(&self, _: ContextId, item: &Criterion, from: Position) -> Option<(Position, String)> {
        let same = self.matches.iter().filter(|(known, marker, _)| known == item && *marker == from);
        let recent = self.recent.iter().rev().take_while(|(position, ..)| *position >= from);
        let recent = recent.filter(|(_, kind, tags)| item.matches(kind, tags));
        let recent = recent.map(|(position, kind, _)| (*position, kind.clone())).next();
        same.map(|(.., found)| found.clone()).chain(recent).max()
    }

    fn event_id(&self, _: ContextId, id: Uuid) -> Option<(Position, u64)> {
        self.found.ids.get(&id).copied()
    }

    /// Returns only stubs: payloads matter only for events under a bare UUID, and the database has none.
    fn event_at(&self, _: ContextId, position: Position) -> Option<Event> {
        self.stubs.get(&position).cloned()
    }
}

/// Returns the position before which no event matters for the conditions of an append.
pub(super) fn oldest_marker(request: &Request) -> Position {
    request.conditions.iter().map(|condition| condition.marker).min().unwrap_or_default()
}

fn keys<'r>(requests: impl IntoIterator<Item = &'r Request>) -> Keys<'r> {
    let mut keys = Keys::default();
    for request in requests {
        keys.ids.extend(request.events.iter().map(|event| event.id));
        keys.streams.extend(request.events.iter().filter_map(|event| event.stream.as_deref()));
        keys.streams.extend(request.expect.iter().map(|expect| expect.stream.as_str()));
        keys.sources.extend(request.tracking.iter().map(|tracking| tracking.source.as_str()));
    }
    keys
}
