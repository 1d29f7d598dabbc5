//! An aggregate that is derived from the events of a stream, and from its newest snapshot.

use std::{
    collections::BTreeSet,
    ops::{ControlFlow, Deref},
};

use evener_api::internal::{Format, Shape, Unsaved};
use evener_core::{
    common::{ContextId, Position, Revision},
    effects::process::{AsOf, END_TYPE},
    events::{Criteria, DataKind},
};
use tokio::time::Instant;

use super::{Confirmed, DecisionModel, Update};
use crate::{
    aggregate::Aggregate,
    api::{Ask, Erased, SaveSnapshot, ask},
    codes,
    error::ApiError,
    event::Stored,
    handler::Event,
    model::snapshot::Snapshot,
    node::{Append, Node, Reading},
};

/// An aggregate as of a revision of its stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loaded<A> {
    /// The aggregate.
    pub state: A,
    /// The revision of the stream's last event; `None` if it has none. [`Append::expecting`] takes it.
    pub revision: Option<Revision>,
    /// The number of events that were read: those after the snapshot, if there is one.
    pub events: u64,
}

impl<A> Deref for Loaded<A> {
    type Target = A;

    fn deref(&self) -> &A {
        &self.state
    }
}

/// See the [module](self).
pub(in super::super) struct OfStream<A> {
    context: ContextId,
    stream: String,
    loaded: Loaded<A>,
    marker: Position,
    /// The position of the last event that the state includes.
    last: Option<Position>,
    unsaved: Unsaved,
    /// The part of the stream that is read.
    as_of: AsOf,
}

/// The events that a snapshot of another shape includes.
#[derive(Default)]
struct Past {
    /// The position that follows them.
    end: Position,
    types: BTreeSet<String>,
    /// The last of the erased events with which they begin: the books may be closed there.
    closed_at: Option<Position>,
    /// The types of the events up to `closed_at`.
    closed_types: BTreeSet<String>,
    last_erased: Option<Position>,
    has_readable: bool,
}

impl Past {
    /// Takes the next event.
    fn see(&mut self, stored: Stored) {
        if stored.event.is_erased() {
            self.last_erased = Some(stored.position);
        } else {
            self.has_readable = true;
        }
        if !self.has_readable {
            self.closed_at = Some(stored.position);
            self.closed_types.insert(stored.event.kind.clone());
        }
        self.types.insert(stored.event.kind);
    }

    /// Returns whether the readable events alone must confirm a snapshot, if no closed books fit.
    fn needs_confirming(&self, has_shape: bool) -> bool {
        // Without a shape, it may be all that remains of closed books, or their completion.
        self.has_readable && (has_shape || self.closed_at.is_none() || self.closed_at != self.last_erased)
    }
}

impl<A: Aggregate> OfStream<A> {
    pub(in super::super) fn new(context: ContextId, stream: String) -> Self {
        let loaded = Loaded { state: A::default(), revision: None, events: 0 };
        Self {
            context,
            stream,
            loaded,
            marker: Position(0),
            last: None,
            unsaved: Unsaved::default(),
            as_of: AsOf::default(),
        }
    }

    /// Limits it to the state of a process.
    pub(in super::super) fn within(self, as_of: AsOf) -> Self {
        Self { as_of, marker: as_of.from, ..self }
    }

    pub(in super::super) fn state(&self) -> &A {
        &self.loaded.state
    }

    /// Reads the aggregate without deciding on it.
    pub(in super::super) async fn load(mut self, node: &Node) -> Result<Loaded<A>, ApiError> {
        self.update(node, Confirmed::Now(None)).await?;
        self.save_snapshot(node).await;
        Ok(self.loaded)
    }

    /// Reads the events from the marker on. If a format is given, begins with the newest snapshot, if there is one.
    /// If that cannot be used without examining its events, continues with the position that follows them.
    async fn read(
        &mut self,
        node: &Node,
        format: Option<&Format<A>>,
        past: &Past,
        confirmed: Confirmed,
    ) -> Result<ControlFlow<Update, Position>, ApiError> {
        let before = self.last;
        let mut reading =
            node.read(Criteria::ANY).stream(&self.stream).in_context(self.context).from(self.marker).load(confirmed);
        if let Some(to) = self.as_of.to {
            reading = reading.to(to);
        }
        if let Some(format) = format {
            reading = reading.snapshot(format.name);
        }
        while let Some(page) = reading.next_page().await? {
            if let (Some(snapshot), Some(format)) = (page.snapshot, format) {
                let Some(state) = self.state_at(node, &snapshot, format, past).await? else {
                    return Ok(ControlFlow::Continue(snapshot.position.next()));
                };
                self.loaded.state = state;
                (self.loaded.revision, self.last) = (Some(snapshot.revision), Some(snapshot.position));
            }
            for stored in &page.events {
                if stored.event.kind == END_TYPE {
                    self.loaded.state = A::default();
                }
                evener_api::internal::apply(&mut self.loaded.state, stored)?;
                (self.loaded.revision, self.last) = (stored.revision, Some(stored.position));
                self.loaded.events += 1;
                self.unsaved.events += 1;
                self.unsaved.has_kind |= A::SNAPSHOTS.is_at(&stored.event.kind);
            }
            self.marker = page.next;
        }
        Ok(ControlFlow::Break(Update { has_changed: self.last != before, unconfirmed: reading.read_version() }))
    }

    /// Returns the state as of a snapshot, or `None` if its events have to be examined.
    async fn state_at(
        &mut self,
        node: &Node,
        snapshot: &Snapshot,
        format: &Format<A>,
        past: &Past,
    ) -> Result<Option<A>, ApiError> {
        let is_current = snapshot.shape == Shape::of::<A>().text();
        let mut state = state_of(snapshot, format, &past.types);
        if (is_current && state.is_ok()) || snapshot.position.next() != past.end {
            return Ok(state.ok().filter(|_| is_current));
        }
        // The next snapshot spares later loads the examination.
        self.unsaved.has_kind = true;
        let has_shape = !snapshot.shape.is_empty();
        let books = self.closed_books(node, format, past).await?;
        self.unsaved.events += u64::from(books.is_some());
        let start = match books {
            // A snapshot without a shape may complete the books, and any snapshot may include a later erased event.
            Some((books, position)) if has_shape && Some(position) == past.last_erased => {
                return self.derive(node, books, past.end).await.map(Some);
            }
            Some((books, _)) => Some(books),
            None => past.needs_confirming(has_shape).then(A::default),
        };
        if let Some(start) = start
            && let Ok(decoded) = &state
        {
            let derived = self.derive(node, start, past.end).await?;
            let agrees = format.agree(decoded, &derived);
            state = if agrees { Ok(derived) } else { Err("the remaining events give another state".to_owned()) };
        }
        state.map(Some).map_err(|why| {
            let which = format!("the snapshot {} of {}", format.name, self.stream);
            ApiError::new(&codes::OUTDATED_SNAPSHOT, format!("{which} stands for erased events, but {why}"))
        })
    }

    /// Returns the state and the position of the closed books, if later events follow and that snapshot lacks nothing.
    async fn closed_books(
        &self,
        node: &Node,
        format: &Format<A>,
        past: &Past,
    ) -> Result<Option<(A, Position)>, ApiError> {
        let Some(closed_at) = past.closed_at.filter(|_| past.has_readable) else { return Ok(None) };
        let mut reading = self.with_stubs(node, self.marker, closed_at.next()).snapshot(format.name);
        let snapshot = reading.next_page().await?.and_then(|page| page.snapshot);
        let snapshot = snapshot.filter(|snapshot| snapshot.position >= self.marker);
        let Some(snapshot) = snapshot else { return Ok(None) };
        Ok(state_of(&snapshot, format, &past.closed_types).ok().map(|state| (state, snapshot.position)))
    }

    /// Applies the events before this position that are not erased to a state.
    async fn derive(&self, node: &Node, mut state: A, end: Position) -> Result<A, ApiError> {
        let mut reading = self.with_stubs(node, self.marker, end);
        while let Some(page) = reading.next_page().await? {
            for stored in page.events.iter().filter(|stored| !stored.event.is_erased()) {
                if stored.event.kind == END_TYPE {
                    state = A::default();
                }
                evener_api::internal::apply(&mut state, stored)?;
            }
        }
        Ok(state)
    }

    /// Examines the events before this position.
    async fn examine(&self, node: &Node, end: Position) -> Result<Past, ApiError> {
        let (mut past, mut reading) = (Past { end, ..Past::default() }, self.with_stubs(node, self.marker, end));
        while let Some(page) = reading.next_page().await? {
            page.events.into_iter().for_each(|stored| past.see(stored));
        }
        Ok(past)
    }

    fn with_stubs(&self, node: &Node, from: Position, to: Position) -> Reading {
        let reading = node.read(Criteria::ANY).stream(&self.stream).in_context(self.context);
        reading.erased(Erased::Stubs).from(from).to(to)
    }
}

/// Returns the state of a snapshot, or what it lacks. `stored` has the types of the events that it includes.
fn state_of<A: Aggregate>(snapshot: &Snapshot, format: &Format<A>, stored: &BTreeSet<String>) -> Result<A, String> {
    let state = format.read_whole(&snapshot.data)?;
    let shape = Shape::of::<A>();
    match shape.ignored_type(&snapshot.shape, stored) {
        Some(name) => Err(format!("it was derived without the events of the type {name}")),
        None => Ok(state),
    }
}

impl<A: Aggregate> DecisionModel for OfStream<A> {
    async fn update(&mut self, node: &Node, confirmed: Confirmed) -> Result<Update, ApiError> {
        let begun = Instant::now();
        let mut format = A::SNAPSHOTS.format.filter(|_| self.marker == self.as_of.from);
        let mut past = Past::default();
        loop {
            match self.read(node, format.as_ref(), &past, confirmed).await? {
                ControlFlow::Break(update) => {
                    self.unsaved.loading += begun.elapsed();
                    return Ok(update);
                }
                ControlFlow::Continue(end) => past = self.examine(node, end).await?,
            }
            // The snapshot is read again, because an erasure in the meantime may have taken it.
            format = format.filter(|_| past.last_erased.is_some());
        }
    }

    fn clear(&mut self) {
        *self = Self::new(self.context, std::mem::take(&mut self.stream)).within(self.as_of);
    }

    fn marker(&self) -> Position {
        self.marker
    }

    fn append<E: Event>(&self, node: &Node, events: Vec<E>) -> Result<Append, ApiError> {
        Ok(node.append(&self.stream, events).in_context(self.context).expecting(self.loaded.revision))
    }

    async fn save_snapshot(&mut self, node: &Node) {
        let (Some(format), Some(position)) = (A::SNAPSHOTS.format, self.last) else { return };
        if !A::SNAPSHOTS.are_due(&self.unsaved) {
            return;
        }
        self.unsaved = Unsaved::default();
        let saved = match (format.write)(&self.loaded.state) {
            Ok(data) => {
                let (context, stream, name) = (self.context, self.stream.clone(), format.name.to_owned());
                let (data_kind, shape) = (DataKind::Json, Shape::of::<A>().text());
                let request = SaveSnapshot { context, stream, name, position, data_kind, data, shape };
                // Not retried: the next decision tries again, and this one must not wait.
                ask::SaveSnapshot(request).send(&*node.0.service).await.map(|_| ()).map_err(|error| error.to_string())
            }
            // The error's text may quote the state.
            Err(_) => {
                Err("it cannot be written as JSON: check for NaN, infinity or keys other than strings".to_owned())
            }
        };
        if let Err(error) = saved {
            tracing::warn!(stream = self.stream, name = format.name, error, "failed to save a snapshot");
        }
    }

    fn contended(&self, _: &ApiError) -> &str {
        &self.stream
    }
}
