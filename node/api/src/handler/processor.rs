//! The builder of a processor: its name, its handlers, and its settings.

pub(crate) mod assembly;
mod capacity;
mod component;
mod raw_batch;
mod state;

use std::{fmt, sync::Arc, time::Duration};

use evener_core::{
    backoff::Backoff,
    command::DEADLINES,
    common::ContextId,
    events::{Criteria, context},
    processor::{self, Definition, OnError, Sequencing, capacity::SEGMENTS, version},
};
use futures::{FutureExt, future::BoxFuture};

pub use self::component::Component;
use super::{
    Batch, BlockingHandler, Delivery, Error, Event, FromDelivery, FromState, Handler, Handling, Outcome, Raw, Reset,
    Result,
    batch::BatchCall,
    checkpoint::Store,
    event::{EventType, decode},
    function_runner::{BoundBatch, BoundHandler, Call, FailurePolicy, SequenceFunction},
    inline,
    reset::{HookCall, Hooks},
};
use crate::{event::LogEvent, model::start::Start};

/// Returns the database of a handler's `Checkpoint`, if it takes one.
type StoreOf<S> = Arc<dyn Fn(&S) -> Option<Arc<dyn Store>> + Send + Sync>;

/// A named consumer of events, made of handlers. The types of their first parameters are its subscription.
///
/// Several handlers may take the same event. They are called in the order of registration; if one fails, the next
/// attempt calls all of them again. Handlers that must not wait for each other, or that need the events in another
/// order, are [`Component`]s.
///
/// ```
/// use evener::prelude::*;
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "order.paid.v1", key = order)]
/// struct Paid { order: u64 }
///
/// async fn ship(event: Paid, Position(at): Position) -> Result {
///     println!("event {at}: order {} was paid", event.order);
///     Ok(())
/// }
///
/// let shipping: Processor = Processor::new("shipping").on(ship).segments(4).retry(1.secs(), 1.mins(), 5);
/// ```
#[must_use = "a processor does nothing until a node runs it"]
pub struct Processor<S = ()> {
    definition: Definition,
    options: Options,
    handlers: Vec<BoundHandler<S>>,
    /// The handler of batches.
    batch: Option<BoundBatch<S>>,
    hooks: Hooks<S>,
    /// The databases of its handlers, and of the hook that prepares a replay.
    stores: Vec<StoreOf<S>>,
    /// Its components, each as a processor of this name. Then it has no handlers of its own.
    components: Vec<Self>,
}

/// The parts of a processor that do not depend on the type of its state.
#[derive(Default)]
struct Options {
    /// The label of the worker's release.
    release: Option<String>,
    start: Start,
    /// The contexts that must exist: the name of each, and the contexts that it merges.
    contexts: Vec<(String, Vec<String>)>,
    types: Vec<String>,
    tags: Vec<String>,
    /// The types that its handlers take.
    event_types: Vec<EventType>,
    /// Whether another handler of batches was set before it.
    has_other_batch: bool,
    /// Whether a handler takes [`Emit`](super::Emit).
    emits: bool,
    /// Whether `no_replay` was called before any handler was added.
    no_replay_of_nothing: bool,
    /// Whether none of its handlers is called for replayed events.
    no_replay_of_all: bool,
    emits_in_replay: bool,
    /// Whether its version is promoted once it has caught up.
    promotes: bool,
    /// Whether it gets the stubs of erased events.
    stubs: bool,
    /// Names the sequences of its events, if its policy is a function.
    sequence: Option<SequenceFunction>,
    /// Decides about events that fail, if the program does.
    decide: Option<FailurePolicy>,
    /// `None` unless the program has chosen.
    shares_transactions: Option<bool>,
    /// Whether the program has chosen the number of segments.
    has_segments: bool,
    /// Whether a worker creates it with fixed segments even if none are stated.
    is_never_automatic: bool,
    concurrency: Option<usize>,
    slots: Option<u32>,
    rate_limit: Option<u32>,
    deadline: Option<Duration>,
    emit_to: Option<String>,
    /// The outermost comes first.
    wrappers: Vec<super::wrap::Wrapper>,
}

impl<S: Clone + Send + Sync + 'static> Processor<S> {
    /// Creates a processor without handlers. The name is its identity in the cluster: its progress is stored under it.
    /// By default it scales with its nodes or workers, begins with the first event of the log, handles the events of
    /// one key (or of one stream, if they have no key) one after the other, retries a failed event after 1 s, doubling
    /// up to 60 s, with ten attempts in all, and sets its sequence aside meanwhile.
    ///
    /// These settings take effect when the processor is created by the first node that runs it.
    ///
    /// Handlers may be added and removed later, node by node: until all nodes run the new program, the processor gets
    /// the events that any of the programs handles, and each event goes to a node that has a handler for it. A new
    /// handler gets the events from then on; to handle earlier events, give the processor a new
    /// [`version`](Self::version).
    pub fn new(name: impl Into<String>) -> Self {
        let definition = Definition {
            name: name.into(),
            context: ContextId::DEFAULT,
            handler: processor::Handler::Embedded,
            concurrency: 1,
            segments: SEGMENTS,
            start: processor::Start::default(),
            criteria: Criteria::ANY,
            sequencing: Sequencing::KeyElseStream,
            on_error: OnError::SetAside,
            backoff: Backoff::default(),
        };
        Self {
            definition,
            options: Options::default(),
            handlers: Vec::new(),
            batch: None,
            hooks: Hooks::NONE,
            stores: Vec::new(),
            components: Vec::new(),
        }
    }

    /// Adds an `async fn` that takes an event and further [`FromDelivery`] parameters. If the processor already exists,
    /// a handler of another event type gets only later events: see [`new`](Self::new).
    pub fn on<Shape, H>(self, handler: H) -> Self
    where
        H: Handler<Shape, On: Event, Args: FromDelivery<S> + 'static, Handling: Handling>,
    {
        let store = Arc::new(|state: &S| H::Args::store(state));
        self.bind_typed(store, move |event, delivery, state| {
            let handling = handler.call(event, H::Args::from_delivery(delivery, state)?);
            Ok(async move { handling.await.into_result() }.boxed())
        })
        .taking::<H::Args>()
    }

    /// Adds a plain function that may block; it runs on its own thread. It cannot be interrupted: if its claim is lost
    /// it runs to completion and its verdict is ignored.
    pub fn on_blocking<Shape, H>(self, handler: H) -> Self
    where
        H: BlockingHandler<Shape, On: Event, Args: FromDelivery<S> + 'static, Returns: Outcome>,
    {
        let store = Arc::new(|state: &S| H::Args::store(state));
        self.bind_typed(store, move |event, delivery, state| {
            let args = H::Args::from_delivery(delivery, state)?;
            let (handler, guard) = (handler.clone(), delivery.guard.clone());
            let blocking = move || {
                // The function continues after cancellation; no other attempt may handle this sequence meanwhile.
                let _guard = guard;
                handler.call(event, args).into_result()
            };
            Ok(async move {
                let span = tracing::Span::current();
                match tokio::task::spawn_blocking(inline::part(move || span.in_scope(blocking))).await {
                    Ok(result) => result,
                    Err(error) => match error.try_into_panic() {
                        Ok(panic) => std::panic::resume_unwind(panic),
                        Err(cancelled) => Err(Error::retry(cancelled)),
                    },
                }
            }
            .boxed())
        })
        .taking::<H::Args>()
    }

    /// Adds an `async fn` that takes events of every type, undecoded. [`Self::types`] and [`Self::tags`] restrict them.
    pub fn on_any<Shape, H>(self, handler: H) -> Self
    where
        H: Handler<Shape, On = Raw, Args: FromDelivery<S>, Handling: Handling>,
    {
        let store = Arc::new(|state: &S| H::Args::store(state));
        self.bind(None, store, move |delivery, state, _| {
            let args = H::Args::from_delivery(delivery, state)?;
            let handling = handler.call(Raw::new(delivery.stored.clone()), args);
            Ok((async move { handling.await.into_result() }.boxed(), false))
        })
        .taking::<H::Args>()
    }

    /// Sets an `async fn` that takes many events at a time, to write them in one transaction: a [`Batch`] of one event
    /// type or family, and optionally a `Checkpoint` and the processor's `State<S>`. A batch has up to
    /// [`BATCH_EVENTS_MAX`](crate::handler::BATCH_EVENTS_MAX) events of one segment in the order of the log. It
    /// contains only events that are already stored: no event waits for a batch to fill.
    ///
    /// A batch is handled as a whole or not at all. If it fails, its first half is tried, and so on, until the failing
    /// event is isolated: that event is retried or set aside like any other. So events of a failed batch are handled
    /// again, and a handler that fails must leave nothing of its batch behind.
    ///
    /// A processor with a batch handler has no other handler.
    ///
    /// ```
    /// use evener::prelude::*;
    ///
    /// # #[derive(Event, Serialize, Deserialize)]
    /// # #[event(name = "order.paid.v1", key = order)]
    /// # struct Paid { order: u64 }
    /// # #[derive(Clone)]
    /// # struct Table;
    /// # impl Table { async fn insert(&self, _: Vec<u64>) -> Result { Ok(()) } }
    /// async fn store(batch: Batch<Paid>, State(table): State<Table>) -> Result {
    ///     table.insert(batch.iter().map(|paid| paid.event.order).collect()).await
    /// }
    ///
    /// let totals = Processor::new("totals").on_batch(store).with_state(Table);
    /// ```
    pub fn on_batch<Shape, E, H>(mut self, handler: H) -> Self
    where
        E: Event,
        H: Handler<Shape, On = Batch<E>, Args: FromState<S>, Handling: Handling>,
    {
        let call: BatchCall<S> = Arc::new(move |deliveries, state| {
            let transaction = deliveries.first().map(|first| first.transaction.clone()).unwrap_or_default();
            match Batch::of(deliveries).and_then(|batch| Ok((batch, H::Args::from_state(state, &transaction)?))) {
                // All of them were split, and have become none.
                Ok((batch, _)) if batch.is_empty() => Box::pin(std::future::ready(Ok(()))),
                Ok((batch, args)) => {
                    let handling = handler.call(batch, args);
                    Box::pin(async move { handling.await.into_result() })
                }
                Err(error) => Box::pin(std::future::ready(Err(error))),
            }
        });
        self.stores.push(Arc::new(|state: &S| H::Args::store(state)));
        self.options.event_types.push(EventType::of::<E>());
        self.options.has_other_batch |= self.batch.is_some();
        self.batch = Some(BoundBatch { names: Some(E::READS), call, no_replay: false });
        self
    }

    /// Records what the last handler takes besides its event.
    fn taking<Args: FromDelivery<S>>(mut self) -> Self {
        if let Some(handler) = self.handlers.last_mut() {
            // In a replay, a process manager would meet old events with the state that followed them.
            (handler.loader, handler.no_replay) = (Args::loader(), Args::loader().is_some());
        }
        self.options.emits |= Args::emits();
        self
    }

    /// Adds a handler of this event type or family.
    fn bind_typed<E, C>(mut self, store: StoreOf<S>, call: C) -> Self
    where
        E: Event,
        C: Fn(E, &Delivery, &S) -> Result<BoxFuture<'static, Result>> + Send + Sync + 'static,
    {
        self.options.event_types.push(EventType::of::<E>());
        self.bind(Some(E::READS), store, move |delivery, state, number| {
            if delivery.stored.is_erased() {
                return Ok((std::future::ready(Ok(())).boxed(), false));
            }
            let mut events = decode::<E>(&delivery.stored)?.skip(number);
            // An event that was split may have become none.
            let Some(event) = events.next() else { return Ok((std::future::ready(Ok(())).boxed(), false)) };
            let handling = call(event, delivery, state)?;
            Ok((handling, events.next().is_some()))
        })
    }

    fn bind<C>(mut self, names: Option<&'static [&'static str]>, store: StoreOf<S>, call: C) -> Self
    where
        C: Fn(&Delivery, &S, usize) -> Result<(BoxFuture<'static, Result>, bool)> + Send + Sync + 'static,
    {
        let call: Call<S> = Arc::new(move |delivery, state, number| match call(delivery, state, number) {
            Ok(handling) => handling,
            Err(error) => (Box::pin(std::future::ready(Err(error))), false),
        });
        self.handlers.push(BoundHandler { names, call, loader: None, no_replay: false });
        self.stores.push(store);
        self
    }

    /// Excludes the handler that was added last from replays: after `evener processor reset`, it is not called for
    /// events that the processor had passed before. It is called again with the first new event. Use this for handlers
    /// that send mail or charge a card.
    pub fn no_replay(mut self) -> Self {
        match (self.handlers.last_mut(), &mut self.batch) {
            (Some(handler), _) => handler.no_replay = true,
            (None, Some(batch)) => batch.no_replay = true,
            (None, None) => self.options.no_replay_of_nothing = true,
        }
        self
    }

    /// Also appends the events that handlers [emit](super::Emit) in a replay; by default they are dropped. Events that
    /// were emitted before the reset are not appended again, even if the handlers would write them differently now:
    /// their ids are derived from the handled event. Use this for handlers that emit more than they did before.
    pub fn emit_in_replay(mut self) -> Self {
        self.options.emits_in_replay = true;
        self
    }

    /// Delivers the stubs of erased events to the handlers of [`on_any`](Self::on_any), which recognize them by
    /// `event.is_erased()`. By default they are passed over. Typed handlers never get one, since it has no payload.
    pub fn with_stubs(mut self) -> Self {
        self.options.stubs = true;
        self
    }

    /// Sets the hook that runs before a replay begins, for example to clear a table: an `async fn(Reset)` or `async
    /// fn(Reset, State<S>)`. No event is handled until it has returned `Ok`; if it fails, it is run again. One node
    /// runs it; if that node stops in the meantime, another one runs it again. So it runs at least once, and may be
    /// cancelled at any `.await`.
    ///
    /// ```
    /// use evener::prelude::*;
    ///
    /// # #[derive(Event, Serialize, Deserialize)]
    /// # #[event(name = "order.paid.v1", key = order)]
    /// # struct Paid { order: u64 }
    /// # async fn count(_: Paid, State(_): State<Table>) {}
    /// # #[derive(Clone)]
    /// # struct Table;
    /// # impl Table { async fn clear(&self) -> Result { Ok(()) } }
    /// async fn clear(_: Reset, State(table): State<Table>) -> Result {
    ///     table.clear().await
    /// }
    ///
    /// let totals = Processor::new("totals").on(count).before_replay(clear).with_state(Table);
    /// ```
    pub fn before_replay<Shape, H>(mut self, hook: H) -> Self
    where
        H: Handler<Shape, On = Reset, Args: FromState<S>, Handling: Handling>,
    {
        self.hooks.before = Some(hook_call(hook));
        self.stores.push(Arc::new(|state: &S| H::Args::store(state)));
        self
    }

    /// Sets the hook that runs once a replay has ended: every segment has passed the events that it had passed before,
    /// or an operator ended the replay. It runs at least once, as [`Self::before_replay`] does; new events are handled
    /// meanwhile.
    pub fn after_replay<Shape, H>(mut self, hook: H) -> Self
    where
        H: Handler<Shape, On = Reset, Args: FromState<S>, Handling: Handling>,
    {
        self.hooks.after = Some(hook_call(hook));
        self
    }

    /// Sets the retry schedule: after `first`, then doubling up to `max`, with `attempts` in all including the first.
    /// By default 1 s, 60 s and ten. Delays are whole milliseconds; random jitter shortens each by up to a tenth, so
    /// that events that failed together are not retried together. The node does not start if `first` is less than 1 ms,
    /// or `attempts` is 0.
    pub fn retry(mut self, first: Duration, max: Duration, attempts: u32) -> Self {
        let millis = |wait: Duration| u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        self.definition.backoff = Backoff { first_ms: millis(first), max_ms: millis(max), attempts };
        self
    }

    /// Sets the time for one attempt, from 100 ms to 24 hours. A handler that takes longer is cancelled, unless it
    /// extends its [`Deadline`](super::Deadline), and the next attempt has a higher epoch. By default it is 30 s; see
    /// also [`no_deadline`](Self::no_deadline). In a node, `evener processor edit --deadline` overrides it.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.options.deadline = Some(deadline.clamp(*DEADLINES.start(), *DEADLINES.end()));
        self
    }

    /// Sets what happens if an event keeps failing: by default [`OnError::SetAside`].
    pub fn on_error(mut self, on_error: OnError) -> Self {
        self.definition.on_error = on_error;
        self
    }

    /// Sets the function that decides what happens to an event whose handler has failed, given the error, the attempt
    /// number (starting at 1) and the event. It returns the same error, or another one, such as [`Error::set_aside`].
    /// It is not called if the handler has decided that itself, or if the event cannot be decoded.
    ///
    /// ```
    /// use evener::prelude::*;
    ///
    /// async fn ship(_: Raw) {}
    ///
    /// // What the service refuses will not succeed later.
    /// let shipping: Processor = Processor::new("shipping").on_any(ship).on_failure(|error, attempt, event| {
    ///     match error.cause().downcast_ref::<std::num::ParseIntError>() {
    ///         Some(_) if event.kind().starts_with("legacy.") => Error::skip(error),
    ///         Some(_) => Error::set_aside(error),
    ///         None if attempt > 3 => Error::after(60.mins(), error),
    ///         None => error,
    ///     }
    /// });
    /// ```
    pub fn on_failure(mut self, decide: impl Fn(Error, u32, &LogEvent) -> Error + Send + Sync + 'static) -> Self {
        self.options.decide = Some(Arc::new(decide));
        self
    }

    /// Sets which events are handled one after the other: by default [`Sequencing::KeyElseStream`].
    pub fn sequencing(mut self, sequencing: Sequencing) -> Self {
        self.definition.sequencing = sequencing;
        self
    }

    /// Sets a function that names the sequence of each event: events with the same name are handled one after the
    /// other, and all events for which it returns `None` or panics form one sequence. It must always give an event the
    /// same name, because the name decides which segment handles it. The function therefore has its own name, which the
    /// cluster stores: if its results change, rename it and give the processor a new [`version`](Self::version).
    ///
    /// ```
    /// use evener::prelude::*;
    ///
    /// async fn count(_: Raw) {}
    ///
    /// // The streams order-7-item-1 and order-7-item-2 belong to order-7.
    /// let order = |event: &LogEvent| Some(event.stream()?.rsplit_once("-item-")?.0.to_owned());
    /// let totals: Processor = Processor::new("totals").on_any(count).sequence_by("order", order);
    /// ```
    pub fn sequence_by(
        mut self,
        name: &str,
        sequence: impl Fn(&LogEvent) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.definition.sequencing = Sequencing::Function(name.into());
        self.options.sequence = Some(Arc::new(sequence));
        self
    }

    /// Adds a [`Component`]: handlers that handle each event in their own order. A processor with components has no
    /// other handlers.
    pub fn component(mut self, component: Component<S>) -> Self {
        self.components.push(component.0);
        self
    }

    /// Sets the version, starting at 1. The next version of a processor handles all events again and never overtakes
    /// the current one. So these events are [replays](super::Replaying) for it, which [`no_replay`](Self::no_replay)
    /// handlers do not get, and what it emits for them is dropped. Once it is promoted, it continues exactly where the
    /// current version ended. Until then its name is `totals@2`.
    ///
    /// ```
    /// use evener::prelude::*;
    ///
    /// async fn count(_: Raw) {}
    /// async fn count_faster(_: Raw) {}
    ///
    /// let present: Processor = Processor::new("totals").on_any(count);
    /// let next: Processor = Processor::new("totals").version(2).promote_when_caught_up().on_any(count_faster);
    /// ```
    pub fn version(mut self, version: u32) -> Self {
        self.definition.name = version::full_name(version::split(&self.definition.name).0, version);
        self
    }

    /// Promotes this version once it has caught up. By default an operator promotes it with `evener processor promote`.
    /// An operator can also switch back to the previous version, and starting a node does not undo that.
    pub fn promote_when_caught_up(mut self) -> Self {
        self.options.promotes = true;
        self
    }

    /// Labels the release of a worker, such as with its version or commit, for the status and the timeline. The default
    /// is the variable `EVENER_RELEASE`.
    pub fn release(mut self, label: impl Into<String>) -> Self {
        self.options.release = Some(label.into());
        self
    }

    /// Returns its name, with `@` and the number if it has a [version](Self::version).
    #[must_use]
    pub fn name(&self) -> &str {
        &self.definition.name
    }

    /// Sets where it starts when it is created: by default at [`Start::Beginning`].
    pub fn start(mut self, start: Start) -> Self {
        self.options.start = start;
        self
    }

    /// Sets the context whose events it handles: by default `default`. The node creates the context when it starts, if
    /// it does not exist.
    pub fn context(mut self, name: &str) -> Self {
        self.definition.context = evener_core::events::context::of(name);
        self.options.contexts = vec![(name.into(), Vec::new())];
        self
    }

    /// Sets several contexts whose events it handles, in the order in which the log stored them. They are merged into a
    /// context of their own, such as `orders+payments`: [`Position`](crate::Position) is the position in that one, and
    /// events have no revision there. Its handlers emit to the context `default`, unless `emit_to` names another.
    ///
    /// ```
    /// use evener::prelude::*;
    ///
    /// async fn count(_: Raw) {}
    ///
    /// let totals: Processor = Processor::new("totals").on_any(count).contexts(["orders", "payments"]);
    /// ```
    pub fn contexts<T: Into<String>>(mut self, names: impl IntoIterator<Item = T>) -> Self {
        let sources: Vec<String> = names.into_iter().map(Into::into).collect();
        let merged = sources.join("+");
        self.definition.context = context::of(&merged);
        self.options.contexts = sources.iter().map(|source| (source.clone(), Vec::new())).collect();
        if sources.len() > 1 {
            self.options.contexts.push((merged, sources));
        }
        self
    }

    /// Adds event types to those of its handlers. By default none, so that a processor with [`on_any`](Self::on_any)
    /// receives all.
    pub fn types<T: Into<String>>(mut self, types: impl IntoIterator<Item = T>) -> Self {
        self.options.types.extend(types.into_iter().map(Into::into));
        self
    }

    /// Restricts it to events that have all these tags; by default there is no restriction.
    pub fn tags<T: Into<String>>(mut self, tags: impl IntoIterator<Item = T>) -> Self {
        self.options.tags.extend(tags.into_iter().map(Into::into));
        self
    }
}

/// Returns the call of a hook.
fn hook_call<S, Shape, H>(hook: H) -> HookCall<S>
where
    H: Handler<Shape, On = Reset, Args: FromState<S>, Handling: Handling>,
{
    Arc::new(move |reset, state| match H::Args::from_state(state, &reset.transaction) {
        Ok(args) => {
            let handling = hook.call(reset, args);
            Box::pin(async move { handling.await.into_result() })
        }
        Err(error) => Box::pin(std::future::ready(Err(error))),
    })
}

/// A processor that a node can run: its handlers' state is set.
#[diagnostic::on_unimplemented(
    message = "this processor has no state yet",
    label = "its handlers take a `State<…>` that is not set",
    note = "add `.with_state(…)` as its last call"
)]
pub trait Ready {
    /// Returns the processor.
    fn ready(self) -> Processor;
}

impl Ready for Processor {
    fn ready(self) -> Processor {
        self
    }
}

impl<S> fmt::Debug for Processor<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Processor").field("definition", &self.definition).finish_non_exhaustive()
    }
}
