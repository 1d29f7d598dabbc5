//! What a node needs of a complete processor: the request to create it, and the runner of its handlers.

use std::{mem::take, sync::Arc};

use evener_core::{
    command::DEADLINES,
    events::{Criteria, Criterion},
    processor::{
        OnError, Sequencing,
        capacity::{Capacity, SLOTS_MAX},
        component,
    },
};

use super::{Options, Processor};
use crate::{
    handler::{
        Runner, checkpoint::Store, deadline::UNLIMITED, event::EventType, function_runner::FunctionRunner,
        incomplete::Incomplete, tags::is_declared,
    },
    model::start::CreateRequest,
};

impl Processor {
    /// Returns whether a handler can emit events.
    #[doc(hidden)]
    pub fn emits(&self) -> bool {
        self.options.emits || self.components.iter().any(Self::emits)
    }

    /// Returns whether [`never_automatic`](Self::never_automatic) was called.
    #[doc(hidden)]
    pub fn is_never_automatic(&self) -> bool {
        self.options.is_never_automatic
    }

    /// Returns the request to create it in the cluster, and the runner of its handlers.
    ///
    /// # Errors
    /// If it or a component has no handler, `no_replay` comes before the first one, it both emits and takes a
    /// `Checkpoint`, it cannot have its components, or its start time is malformed.
    #[doc(hidden)]
    pub fn into_parts(mut self) -> Result<(CreateRequest, Arc<dyn Runner>), Incomplete> {
        let mut components = take(&mut self.components);
        // Their order in the code does not matter.
        components.sort_by(|a, b| a.definition.name.cmp(&b.definition.name));
        self.check(!components.is_empty())?;
        components.iter().try_for_each(|component| component.check(false))?;
        let parts = || [&self].into_iter().chain(&components);
        let event_types = || parts().flat_map(|part| &part.options.event_types).copied();
        event_types().for_each(EventType::register);
        if parts().flat_map(Self::names).all(|names| names.is_some()) {
            self.warn_of_undeclared_tags(event_types());
        }
        let stores: Vec<_> = parts().flat_map(|part| &part.stores).map(|store| store(&())).collect();
        if stores.iter().any(Option::is_some) && stores.iter().any(Option::is_none) {
            return Err(Incomplete::Checkpoint(self.definition.name));
        }
        let store = stores.into_iter().flatten().next();
        if store.is_some() && parts().any(|part| part.options.emits) {
            return Err(Incomplete::EmitAndCheckpoint(self.definition.name));
        }
        self.check_concurrency(store.is_some(), parts().any(|part| part.batch.is_some()))?;
        let criteria =
            Arc::new(criteria(self.options.types.clone(), self.options.tags.clone(), parts().flat_map(Self::names)));
        let (mut definition, start) = (self.definition.clone(), self.options.start.clone());
        definition.criteria = Criteria::clone(&criteria);
        let name = definition.name.clone();
        if !components.is_empty() {
            let all: Vec<_> = components.iter().map(Self::as_component).collect();
            component::check(&all, definition.segments).map_err(|error| Incomplete::Components(name.clone(), error))?;
            definition.sequencing = Sequencing::Components(all);
        }
        let request = start.create(definition).map_err(|error| Incomplete::Start(name, error.message))?;
        let Options { promotes: promote, emits_in_replay, stubs, deadline, .. } = self.options;
        let shares = components.iter().chain([&self]).filter_map(|part| part.options.shares_transactions).min();
        let Options { has_segments, concurrency, slots, rate_limit, .. } = self.options;
        let concurrency = concurrency.map(|it| u32::try_from(it).unwrap_or(u32::MAX)).or(has_segments.then_some(1));
        let (decide, capacity) =
            (self.options.decide.clone(), Capacity { slots, concurrency, is_exact: false, rate_limit });
        let (emit_to, wrappers) = (self.options.emit_to.take(), take(&mut self.options.wrappers));
        let runner = |part: Self| {
            let mut runner = part.runner(store.clone(), emits_in_replay).deciding(decide.clone());
            runner.criteria = criteria.clone();
            (runner.capacity, runner.deadline, runner.shares) = (capacity, deadline, shares);
            wrappers.iter().rev().fold(runner, FunctionRunner::wrapped)
        };
        let runner_of = |part: Self| (part.definition.name.clone(), Arc::new(runner(part)));
        let runners = components.into_iter().map(runner_of).collect();
        let mut runner = runner(self);
        (runner.components, runner.emit_to) = (runners, emit_to);
        Ok((CreateRequest { promote, stubs, is_automatic: !has_segments, ..request }, Arc::new(runner)))
    }

    /// Warns if it is restricted to a tag that none of these types declares.
    fn warn_of_undeclared_tags(&self, types: impl Iterator<Item = EventType>) {
        let Some(names) = types.map(|of| (of.tag_names)()).collect::<Option<Vec<_>>>() else { return };
        let declared = names.concat();
        for tag in self.options.tags.iter().filter(|tag| !is_declared(tag, &declared)) {
            tracing::warn!(
                processor = self.definition.name,
                tag,
                ?declared,
                "no event type of the processor declares this tag, so it gets only events that are tagged by hand; \
                 build tags with `evener::tag_of`"
            );
        }
    }

    /// Checks its own handlers. If it has components, it has none.
    fn check(&self, has_components: bool) -> Result<(), Incomplete> {
        let name = || self.definition.name.clone();
        let is_sequenced = self.options.sequence.is_some() || self.definition.sequencing != Sequencing::default();
        let names_components = matches!(self.definition.sequencing, Sequencing::Components(_));
        match &self.batch {
            _ if self.options.no_replay_of_nothing => Err(Incomplete::NoReplay(name())),
            None if has_components && self.handlers.is_empty() && !is_sequenced => Ok(()),
            _ if has_components || names_components => Err(Incomplete::ComponentsAndOthers(name())),
            None if self.handlers.is_empty() => Err(Incomplete::NoHandler(name())),
            Some(_) if !self.handlers.is_empty() || self.options.has_other_batch => {
                Err(Incomplete::BatchAndOthers(name()))
            }
            _ => Ok(()),
        }
    }

    /// Checks that events of a segment can be handled at the same time, if they are to be.
    fn check_concurrency(&self, has_store: bool, has_batches: bool) -> Result<(), Incomplete> {
        if let Some(slots) = self.options.slots.filter(|slots| !(1..=SLOTS_MAX).contains(slots)) {
            return Err(Incomplete::Slots(self.definition.name.clone(), slots));
        }
        if self.options.rate_limit == Some(0) {
            return Err(Incomplete::RateLimit(self.definition.name.clone()));
        }
        let concurrency = self.options.concurrency.unwrap_or(1);
        let why = match concurrency {
            0 => "at least one event is handled at a time",
            1 => return Ok(()),
            _ if has_store => "a `Checkpoint` records the progress of a segment in order",
            _ if has_batches => "a batch handler takes one batch at a time",
            _ if self.definition.on_error == OnError::Stop => {
                "a segment that stops at a failure handles no later event"
            }
            _ => return Ok(()),
        };
        Err(Incomplete::Concurrency(self.definition.name.clone(), concurrency, why))
    }

    /// Returns the event types of each of its handlers.
    fn names(&self) -> impl Iterator<Item = Option<&'static [&'static str]>> {
        let batch = self.batch.iter().map(|batch| batch.names);
        self.handlers.iter().map(|handler| handler.names).chain(batch)
    }

    fn as_component(&self) -> component::Component {
        let Self { definition, .. } = self;
        component::Component { name: definition.name.clone(), sequencing: definition.sequencing.clone() }
    }

    fn runner(mut self, store: Option<Arc<dyn Store>>, emits_in_replay: bool) -> FunctionRunner {
        if self.options.no_replay_of_all {
            self.handlers.iter_mut().for_each(|handler| handler.no_replay = true);
            self.batch.iter_mut().for_each(|batch| batch.no_replay = true);
        }
        let mut runner = FunctionRunner::new(self.handlers, self.batch, self.hooks, store, emits_in_replay);
        runner.sequence = self.options.sequence;
        runner
    }
}

/// Returns what an inline processor cannot have, if the processor has it.
#[must_use]
pub fn needs_segments(processor: &Processor) -> Option<&'static str> {
    if processor.hooks.before.is_some() || processor.hooks.after.is_some() {
        return Some("hooks of a replay");
    }
    if has_components(processor) {
        return Some("components with sequencing policies of their own");
    }
    if processor.handlers.iter().any(|handler| handler.loader.is_some()) {
        return Some("handlers with a `Process`");
    }
    if processor.options.sequence.is_some() {
        return Some("a function that names the sequences of its events");
    }
    processor.stores.iter().any(|store| store(&()).is_some()).then_some("handlers with a `Checkpoint`")
}

/// Returns the time for one attempt in a worker, if it is set.
#[must_use]
pub fn own_deadline(processor: &Processor) -> Option<std::time::Duration> {
    processor.options.deadline.map(|deadline| deadline.min(*DEADLINES.end()))
}

/// Returns the label of a worker's release, if it is set.
#[must_use]
pub fn own_release(processor: &Processor) -> Option<String> {
    processor.options.release.clone().or_else(|| std::env::var("EVENER_RELEASE").ok())
}

/// Returns whether a processor has components with sequencing policies of their own.
#[must_use]
pub fn has_components(processor: &Processor) -> bool {
    !processor.components.is_empty()
}

/// Returns the contexts that must exist, in the order in which they are created: the name of each, and the contexts
/// that it merges.
#[must_use]
pub fn named_contexts(processor: &Processor) -> &[(String, Vec<String>)] {
    &processor.options.contexts
}

/// Returns the criteria of the handlers. A handler of every event matches all events, unless types were set.
fn criteria(
    mut types: Vec<String>,
    tags: Vec<String>,
    handlers: impl Iterator<Item = Option<&'static [&'static str]>>,
) -> Criteria {
    let (mut all, any_type) = (false, types.is_empty());
    for names in handlers {
        all |= any_type && names.is_none();
        types.extend(names.into_iter().flatten().map(|name| (*name).to_owned()));
    }
    types.sort();
    types.dedup();
    let item = Criterion { types: if all { Vec::new() } else { types }, tags };
    if item.is_any() { Criteria::ANY } else { Criteria(vec![item]) }
}

impl<S> Processor<S> {
    /// Lets an attempt take any time instead of having a [deadline](Self::deadline), so that a handler that hangs waits
    /// for an operator. A worker gets the longest deadline, 24 hours.
    pub fn no_deadline(mut self) -> Self {
        self.options.deadline = Some(UNLIMITED);
        self
    }

    /// Sets the context of the events and timers that its handlers emit, which is created if necessary. By default it
    /// is the processor's own, or `default` if that is a merged one. Only another version can change it.
    pub fn emit_to(mut self, context: impl Into<String>) -> Self {
        self.options.emit_to = Some(context.into());
        self
    }

    /// Wraps the handlers of each event or batch, those of components too, within any transaction. The first wrapper
    /// is the outermost. It may replace their error, but an event is handled only if they have succeeded.
    ///
    /// ```
    /// use evener::{Next, prelude::*};
    ///
    /// async fn timed(next: Next) -> Result {
    ///     let (position, begun) = (next.delivery().stored.position, std::time::Instant::now());
    ///     let result = next.run().await;
    ///     println!("event {position} took {:?}", begun.elapsed());
    ///     result
    /// }
    ///
    /// # async fn count(_: Raw) {}
    /// let totals: Processor = Processor::new("totals").on_any(count).wrap(timed);
    /// ```
    pub fn wrap<F>(mut self, wrapper: impl Fn(crate::handler::Next) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = crate::handler::Result> + Send + 'static,
    {
        self.options.wrappers.push(Arc::new(move |next| Box::pin(wrapper(next))));
        self
    }

    /// Lets waiting events of a segment share the transaction of their `Checkpoint`, which saves commits. A failure
    /// then repeats the calls for the others.
    ///
    /// The handlers of all components must neither read their rows through another connection, nor rely on the end of
    /// their transaction, as `SET LOCAL`, `now()` and deferred constraints do.
    pub fn share_transactions(mut self) -> Self {
        self.options.shares_transactions.get_or_insert(true);
        self
    }

    /// Gives each event a transaction of its own, as by default, even with
    /// [`share_transactions`](Self::share_transactions). `evener why` then does not suggest sharing.
    pub fn transaction_per_event(mut self) -> Self {
        self.options.shares_transactions = Some(false);
        self
    }

    /// Lets a worker create it with fixed segments, without declaring their number for an existing processor.
    #[doc(hidden)]
    pub fn never_automatic(mut self) -> Self {
        self.options.is_never_automatic = true;
        self
    }

    /// Sets the context by its id. Unlike [`context`](Self::context), it does not create a missing one.
    #[doc(hidden)]
    pub fn in_context(mut self, context: evener_core::common::ContextId) -> Self {
        self.definition.context = context;
        self.options.contexts.clear();
        self
    }
}
