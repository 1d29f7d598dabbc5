//! Repeats the erasures of a cluster in a copy of its events.
//!
//! The source lists the ids of the erased events, and the copy erases its own events with those ids. So it erases
//! neither an event of another source, nor one that was appended after the erasure.

use std::collections::{BTreeMap, BTreeSet};

use evener_core::{common::Position, events::Criteria};
use futures::{StreamExt, TryStreamExt, stream};
use uuid::Uuid;

use crate::{
    RawEvent,
    api::{Erase, ErasedEvent, ErasedPage, FindEvent, ListErased, Read},
    codes,
    error::ApiError,
    event::Stored,
    stores::{ClusterContext, EventStore},
};

/// The most erasures that are requested at a time. Each waits for a round, which serves all of them.
const ERASURES_MAX: usize = 128;

/// How far the erasures of a source are repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::stores) struct Progress {
    pub cluster: Uuid,
    pub through: u64,
}

/// The erasures of a source, for the events that a read selects.
pub(in crate::stores) struct Erasures<'r> {
    from: ClusterContext,
    read: &'r Read,
}

impl<'r> Erasures<'r> {
    /// Returns `None` for a store that cannot erase.
    pub(in crate::stores) fn of(from: &dyn EventStore, read: &'r Read) -> Option<Self> {
        Some(Self { from: from.cluster(read.context)?, read })
    }

    /// Returns the progress that includes all erasures so far; `None` if the source's version cannot list them.
    pub(in crate::stores) async fn latest(&self) -> Result<Option<Progress>, ApiError> {
        match self.page(None, None).await {
            Err(error) if error.is(&codes::NO_SUCH_ROUTE) => Ok(None),
            page => page.map(|page| Some(Progress { cluster: page.cluster, through: page.through })),
        }
    }

    /// Repeats the erasures after `since`, up to at least `until`. Returns the number of events that it has erased.
    pub(in crate::stores) async fn repeat(
        &self,
        to: &dyn EventStore,
        since: Option<Progress>,
        until: Progress,
    ) -> Result<u64, ApiError> {
        let since = since.filter(|it| it.cluster == until.cluster && it.through <= until.through);
        let (mut since, mut after, mut erased) = (since.map_or(0, |it| it.through), None, 0);
        while since < until.through {
            let page = self.page(Some(since), after).await?;
            erased += self.erase(to, &page.events).await.map_err(with_remedy)?;
            // A node that has answered with less is behind, or belongs to another cluster by now.
            if page.next.is_none() && (page.through <= since || page.cluster != until.cluster) {
                return Err(ApiError::new(&codes::OVERLOADED, "the erasures of the source have changed meanwhile"));
            }
            since = if page.next.is_some() { since } else { page.through };
            after = page.next;
        }
        Ok(erased)
    }

    async fn page(&self, since: Option<u64>, after: Option<String>) -> Result<ErasedPage, ApiError> {
        let request = ListErased { context: self.from.name(), since, after };
        self.from.node.get(request).await.map_err(|error| error.doing("failed to read the erasures of the source"))
    }

    async fn erase(&self, to: &dyn EventStore, events: &[ErasedEvent]) -> Result<u64, ApiError> {
        let Some(cluster) = to.cluster(self.read.context) else {
            return self.check_absent(to, events).await.map(|()| 0);
        };
        let copies = self.copies(&cluster, events).await?;
        let requests = Vec::from_iter(copies.iter().map(|copy| {
            let mut request = Erase::position(copy.position).because("erased in the source of the copy");
            (request.context, request.event) = (cluster.name(), Some(copy.event.id));
            let node = cluster.node.clone();
            async move { node.get(request).await.map(drop) }
        }));
        stream::iter(requests).buffer_unordered(ERASURES_MAX).try_collect::<()>().await?;
        Ok(copies.len() as u64)
    }

    /// Returns the copies of these events that still have their payloads.
    async fn copies(&self, to: &ClusterContext, events: &[ErasedEvent]) -> Result<Vec<Stored>, ApiError> {
        let mut missing = BTreeSet::from_iter(events.iter().map(|it| (it.source.clone(), it.id.clone())));
        let mut copies = Vec::new();
        for ErasedEvent { id, source, .. } in events {
            if !missing.contains(&(source.clone(), id.clone())) {
                continue;
            }
            let find = FindEvent { id: id.clone(), source: Some(source.clone()), context: to.name(), before: None };
            let Some(&first) = to.node.get(find).await?.positions.first() else { continue };
            // The other events are often the next ones, as after an erasure by time.
            let (from, limit) = (Position(first), Some(missing.len() as u64));
            for stored in
                to.node.read_with_stubs(Read { context: to.context, from, limit, ..Read::default() }).await?.events
            {
                if missing.remove(&identity(&stored.event)) && self.needs_erasure(&stored.event) {
                    copies.push(stored);
                }
            }
        }
        Ok(copies)
    }

    /// Fails if a store that cannot erase has the payload of one of these events.
    async fn check_absent(&self, to: &dyn EventStore, events: &[ErasedEvent]) -> Result<(), ApiError> {
        let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
        for ErasedEvent { id, source, event_type, stream, .. } in events {
            groups.entry((stream.clone(), event_type.clone())).or_default().insert((source.clone(), id.clone()));
        }
        for ((stream, kind), ids) in groups {
            let mut read =
                Read { context: self.read.context, stream, criteria: Criteria::types([kind]), ..Read::default() };
            loop {
                let page = to.read_with_stubs(read.clone()).await?;
                let is_left = |it: &&Stored| ids.contains(&identity(&it.event)) && self.needs_erasure(&it.event);
                if let Some(Stored { position, .. }) = page.events.iter().find(is_left) {
                    let why = format!(
                        "the source has erased the copy's event at position {position}, and a database cannot erase"
                    );
                    let hint = "copy into a new database, and drop this one; --events-only keeps the erased payloads";
                    return Err(ApiError::new(&codes::NOT_CARRIED, why).hint(hint));
                }
                if page.end {
                    break;
                }
                (read.from, read.continues) = (page.next, true);
            }
        }
        Ok(())
    }

    /// Returns whether the copy of an erased event has its payload, and is among the events that the read selects.
    fn needs_erasure(&self, copy: &RawEvent) -> bool {
        let Read { stream, criteria, .. } = self.read;
        !copy.is_erased() && criteria.matches_event(copy) && (stream.is_none() || *stream == copy.stream)
    }
}

fn identity(event: &RawEvent) -> (String, String) {
    (event.source.clone(), event.given_id.clone().unwrap_or_else(|| event.id.to_string()))
}

fn with_remedy(error: ApiError) -> ApiError {
    let error = error.doing("failed to repeat an erasure of the source");
    let hint = "give the destination's token the role admin, or repeat the erasure there yourself; then copy again";
    if error.is(&codes::FORBIDDEN) { error.hint(hint) } else { error }
}
