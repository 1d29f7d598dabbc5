//! Runs the functions of a program as the handlers of a processor.

use std::{
    any::Any,
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use evener_core::{
    delivery::grouping::Grouping,
    events::{Criteria, Criterion},
    processor::{PAYLOAD_NAME_BYTES_MAX, capacity::Capacity, dead_letter::truncate, replay::ReplayPhase},
};
use futures::{FutureExt, future::BoxFuture};
use tokio::time::Instant;

use super::{
    BATCH_EVENTS_MAX, Deadline, Delivery, Error, MissingComponent, Reset, Result, Runner, Verdict,
    batch::BatchCall,
    checkpoint::{Guard, Store},
    deadline::UNLIMITED,
    missed,
    own_stream::{Loader, Reader},
    reset::Hooks,
    stubs,
    wrap::{Wrapper, around},
};
use crate::event::LogEvent;

/// After this time, a shared transaction calls no further handler, and releases its locks.
const SHARED_CALLS_TIME_MAX: Duration = Duration::from_secs(2);
const EMITS_WITH_CHECKPOINT: &str = "a handler with a `Checkpoint` cannot emit events, since the log and its database \
                                     do not commit together: emit them from another processor";

/// The call of a handler with an event and the state of the processor. An event that was stored as one may be several
/// now: then it is called with the number of each, and returns whether more follow.
pub(super) type Call<S> = Arc<dyn Fn(&Delivery, &S, usize) -> (BoxFuture<'static, Result>, bool) + Send + Sync>;

/// A handler and its events.
pub(super) struct BoundHandler<S> {
    /// The event types it handles; `None` for all.
    pub names: Option<&'static [&'static str]>,
    pub call: Call<S>,
    /// Loads its state, if it is a process manager.
    pub loader: Option<Loader>,
    /// Whether it is not called for replayed events.
    pub no_replay: bool,
}

/// A handler of batches and its events.
pub(super) struct BoundBatch<S> {
    /// The event types it handles; `None` for all.
    pub names: Option<&'static [&'static str]>,
    pub call: BatchCall<S>,
    /// Whether replayed events are left out of its batches.
    pub no_replay: bool,
}

/// A handler's call, whether it is not made for replayed events, and what loads its state from where.
type OptionalCall = (Call<()>, bool, Option<(Loader, Reader)>);

/// Runs the handler functions of a processor.
pub(super) struct FunctionRunner {
    by_type: BTreeMap<&'static str, Arc<[OptionalCall]>>,
    /// The handlers of all other types.
    others: Arc<[OptionalCall]>,
    /// The handler of batches, which is the only one if there is one.
    batch: Option<BoundBatch<()>>,
    hooks: Hooks<()>,
    /// The database in which the processor stores its progress, if its handlers take a `Checkpoint`.
    store: Option<Arc<dyn Store>>,
    /// Whether waiting events share a transaction, if the program has chosen.
    pub shares: Option<bool>,
    emits_in_replay: bool,
    /// Names the sequences of events, if the processor's policy is a function.
    pub sequence: Option<SequenceFunction>,
    /// Decides about events that fail, if the program does.
    decide: Option<FailurePolicy>,
    /// What the program has stated about its calls.
    pub capacity: Capacity,
    /// The time for one attempt, if the program limits it.
    /// `None` unless the program has chosen, and [`UNLIMITED`] if it has chosen none.
    pub deadline: Option<Duration>,
    /// The runners of its components. Then it has no handlers of its own.
    pub components: BTreeMap<String, Arc<Self>>,
    /// Which events the program handles, with all components.
    pub criteria: Arc<Criteria>,
    /// Where its process managers read, if it has any.
    reader: Option<Reader>,
    /// The context to which it emits.
    pub emit_to: Option<String>,
}

/// Decides what happens to an event whose handler has failed with this error, at this attempt.
pub(super) type FailurePolicy = Arc<dyn Fn(Error, u32, &LogEvent) -> Error + Send + Sync>;

/// Names the sequence of an event.
pub(super) type SequenceFunction = Arc<dyn Fn(&LogEvent) -> Option<String> + Send + Sync>;

impl FunctionRunner {
    pub(super) fn new(
        handlers: Vec<BoundHandler<()>>,
        batch: Option<BoundBatch<()>>,
        hooks: Hooks<()>,
        store: Option<Arc<dyn Store>>,
        emits_in_replay: bool,
    ) -> Self {
        let reader = handlers.iter().any(|handler| handler.loader.is_some()).then(Reader::default);
        let of = |wanted: Option<&str>| -> Arc<[OptionalCall]> {
            let takes = |names: Option<&[&str]>| names.is_none_or(|names| wanted.is_some_and(|w| names.contains(&w)));
            let taking = handlers.iter().filter(|handler| takes(handler.names));
            taking
                .map(|handler| (handler.call.clone(), handler.no_replay, handler.loader.zip(reader.clone())))
                .collect()
        };
        let named = handlers.iter().filter_map(|handler| handler.names).flatten();
        let by_type = named.map(|name| (*name, of(Some(name)))).collect();
        Self {
            by_type,
            others: of(None),
            batch,
            hooks,
            store,
            emits_in_replay,
            shares: None,
            sequence: None,
            decide: None,
            capacity: Capacity::default(),
            deadline: None,
            components: BTreeMap::new(),
            criteria: Arc::default(),
            reader,
            emit_to: None,
        }
    }

    /// Sets the function that decides about events that fail.
    pub(super) fn deciding(self, decide: Option<FailurePolicy>) -> Self {
        let has_store = self.store.is_some();
        let except_conflicts = |decide: FailurePolicy| -> FailurePolicy {
            Arc::new(
                move |error, attempt, event| {
                    if has_store && error.is_conflict() { error } else { decide(error, attempt, event) }
                },
            )
        };
        Self { decide: decide.map(except_conflicts), ..self }
    }

    /// Returns the time for these deliveries, unless it is unlimited or a node watches it already. An operator's
    /// deadline takes precedence over the program's.
    fn limit(&self, deliveries: &[Delivery]) -> Option<Duration> {
        let timing = &deliveries.first()?.timing;
        timing.allowed.or(self.deadline()).filter(|_| timing.deadline.remaining().is_none())
    }

    /// Handles events, and cancels the handler at its deadline.
    fn run_within(&self, allowed: Duration, mut deliveries: Vec<Delivery>) -> BoxFuture<'static, Verdict> {
        let deadline = Deadline::new(drop);
        deadline.begin(allowed);
        deliveries.iter_mut().for_each(|delivery| delivery.timing.deadline = deadline.clone());
        let timing = deliveries[0].timing.clone();
        let handling = self.run_batch(deliveries);
        Box::pin(async move {
            tokio::select! {
                biased;
                verdict = handling => verdict,
                () = deadline.enforce() => {
                    timing.abandon();
                    Verdict::retry(missed("the handler", allowed))
                }
            }
        })
    }

    /// Puts a wrapper around the handlers of each type, and around that of batches.
    pub(super) fn wrapped(mut self, wrapper: &Wrapper) -> Self {
        for calls in self.by_type.values_mut().chain([&mut self.others]).filter(|calls| !calls.is_empty()) {
            let (inner, wrapper) = (calls.clone(), wrapper.clone());
            let call: Call<()> = Arc::new(move |delivery, (), _| {
                let inner = inner.clone();
                let handle = |all: Arc<[Delivery]>| caught("handler", async move { call_all(&inner, &all[0]).await });
                (around(&wrapper, std::slice::from_ref(delivery), handle), false)
            });
            *calls = [(call, calls.iter().all(|(_, no_replay, _)| *no_replay), None)].into();
        }
        if let Some(batch) = &mut self.batch {
            let (inner, wrapper) = (batch.call.clone(), wrapper.clone());
            batch.call = Arc::new(move |deliveries, ()| {
                let inner = inner.clone();
                around(&wrapper, deliveries, |all| caught("handler", async move { inner(&all, &()).await }))
            });
        }
        self
    }

    fn calls_for(&self, delivery: &Delivery) -> Arc<[OptionalCall]> {
        self.by_type.get(delivery.stored.kind()).unwrap_or(&self.others).clone()
    }

    /// Calls the handlers of one event after the other.
    fn run_in_transaction(&self, store: Arc<dyn Store>, deliveries: Vec<Delivery>) -> BoxFuture<'static, Verdict> {
        let calls: BTreeMap<_, _> = deliveries.iter().map(|it| (it.stored.position, self.calls_for(it))).collect();
        // Events that fail together are repeated alone.
        let decide = self.decide.clone().filter(|_| deliveries.len() == 1);
        let progress = deliveries[0].checkpoint.clone();
        let call = move |deliveries: Vec<Delivery>| -> BoxFuture<'static, Result> {
            Box::pin(async move {
                let (begun, is_shared) = (Instant::now(), deliveries.len() > 1);
                for (nth, delivery) in deliveries.iter().enumerate() {
                    if nth > 0 && (begun.elapsed() > SHARED_CALLS_TIME_MAX || stubs::is_outdated(delivery)) {
                        return Err(Error::retry("a shared transaction has taken too long, or has an erased event"));
                    }
                    if is_shared {
                        let guard = if nth == 0 { Guard::Before } else { Guard::Between };
                        guard.run(&delivery.transaction).await?;
                    }
                    let position = delivery.stored.position;
                    caught("handler", call_all(&calls[&position], delivery))
                        .await
                        .map_err(decided(&decide, delivery))?;
                    if delivery.emitted.verdict(position) != Verdict::Handled {
                        return Err(Error::set_aside(EMITS_WITH_CHECKPOINT));
                    }
                }
                if is_shared { Guard::After.run(&deliveries[0].transaction).await } else { Ok(()) }
            })
        };
        let could_share = self.shares.is_none();
        Box::pin(async move { progress.handle(&*store, deliveries, could_share, call).await })
    }
}

impl Runner for FunctionRunner {
    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        if self.batch.is_some() || self.limit(std::slice::from_ref(&delivery)).is_some() {
            return self.run_batch(vec![delivery]);
        }
        if !self.knows(&delivery.stored) {
            return not_known(&delivery);
        }
        if !self.components.is_empty() {
            return MissingComponent.run(delivery);
        }
        if let Some(store) = self.store.clone() {
            return self.run_in_transaction(store, vec![delivery]);
        }
        let (calls, decide) = (self.calls_for(&delivery), self.decide.clone());
        Box::pin(async move {
            let called = caught("handler", call_all(&calls, &delivery)).await;
            called
                .map_err(decided(&decide, &delivery))
                .map_or_else(Verdict::from, |()| delivery.emitted.verdict(delivery.stored.position))
        })
    }

    fn deadline(&self) -> Option<Duration> {
        self.deadline.filter(|deadline| *deadline != UNLIMITED)
    }

    fn names_type(&self, kind: &str) -> bool {
        self.by_type.contains_key(kind)
    }

    fn takes_default_deadline(&self) -> bool {
        self.deadline.is_none()
    }

    fn emit_to(&self) -> Option<String> {
        self.emit_to.clone()
    }

    fn component(&self, name: &str) -> Option<Arc<dyn Runner>> {
        Some(self.components.get(name)?.clone())
    }

    fn knows(&self, event: &LogEvent) -> bool {
        let items = &self.criteria.0;
        let has_tags = items.iter().any(|item| !item.tags.is_empty());
        // Only tags need a decoded event.
        let tags: &[String] = if has_tags { &event.event.tags } else { &[] };
        self.criteria.matches(event.kind(), tags)
    }

    fn handles(&self, kind: &str) -> bool {
        let knows_kind = |item: &Criterion| item.types.is_empty() || item.types.iter().any(|known| known == kind);
        if !self.criteria.is_any() && !self.criteria.0.iter().any(knows_kind) {
            return true;
        }
        match &self.batch {
            Some(batch) => batch.names.is_none_or(|names| names.contains(&kind)),
            None => !self.others.is_empty() || self.by_type.contains_key(kind),
        }
    }

    fn sequence(&self, event: &LogEvent) -> Option<String> {
        self.sequence.as_ref()?(event)
    }

    fn has_own_streams(&self) -> bool {
        self.reader.is_some() || self.components.values().any(|component| component.has_own_streams())
    }

    fn read_from(&self, service: &Arc<dyn crate::api::Service>) {
        self.reader.iter().for_each(|reader| reader.set(service));
        self.components.values().for_each(|component| component.read_from(service));
    }

    fn emits_in_replay(&self) -> bool {
        self.emits_in_replay
    }

    fn capacity(&self) -> Capacity {
        // A `Checkpoint` records the progress of a segment in order.
        let capacity = Capacity { is_exact: self.store.is_some(), ..self.capacity };
        if capacity.is_exact || self.batch.is_some() { capacity.serial() } else { capacity }
    }

    fn grouping(&self) -> Grouping {
        match self.batch {
            Some(_) => Grouping::Batch(BATCH_EVENTS_MAX),
            None if self.shares == Some(true) && self.store.is_some() => Grouping::Shared,
            None => Grouping::Single,
        }
    }

    fn run_batch(&self, mut deliveries: Vec<Delivery>) -> BoxFuture<'static, Verdict> {
        if let Some(allowed) = self.limit(&deliveries) {
            return self.run_within(allowed, deliveries);
        }
        if let Some(unknown) = deliveries.iter().find(|delivery| !self.knows(&delivery.stored)) {
            return not_known(unknown);
        }
        let Some(BoundBatch { call, no_replay, .. }) = &self.batch else {
            if let Some(store) = self.store.clone().filter(|_| self.components.is_empty()) {
                return self.run_in_transaction(store, deliveries);
            }
            debug_assert!(deliveries.len() == 1 || !self.components.is_empty(), "it takes one event at a time");
            return self.run(deliveries.swap_remove(0));
        };
        let progress = deliveries.first().map(|first| first.checkpoint.clone()).unwrap_or_default();
        deliveries.retain(|delivery| !(*no_replay && delivery.replaying));
        // A node expects a worker to commit the progress that it was given, even without a call.
        if deliveries.is_empty() && !progress.is_given() {
            return Box::pin(std::future::ready(Verdict::Handled));
        }
        let (call, decide) = (call.clone(), self.decide.clone());
        let call = move |deliveries: Vec<Delivery>| -> BoxFuture<'static, Result> {
            Box::pin(async move {
                if deliveries.is_empty() {
                    return Ok(());
                }
                let called = caught("handler", async { call(&deliveries, &()).await }).await;
                match &deliveries[..] {
                    [only] => called.map_err(decided(&decide, only)),
                    // The batch is halved until the event that fails is alone.
                    _ => called,
                }
            })
        };
        match self.store.clone() {
            Some(store) => Box::pin(async move { progress.handle(&*store, deliveries, false, call).await }),
            None => Box::pin(call(deliveries).map(|result| result.map_or_else(Verdict::from, |()| Verdict::Handled))),
        }
    }

    fn has_hooks(&self) -> bool {
        // Without a hook, what the database records as handled is still moved back.
        self.hooks.before.is_some() || self.hooks.after.is_some() || self.store.is_some()
    }

    fn clears_tables(&self) -> Option<bool> {
        // If no handler gets replays, the rows must stay.
        let mut calls = self.by_type.values().chain([&self.others]).flat_map(|calls| calls.iter());
        let gets_replays = calls.any(|(_, no_replay, _)| !no_replay) || self.batch.iter().any(|it| !it.no_replay);
        self.store.is_some().then_some(self.hooks.before.is_some() || !gets_replays)
    }

    fn store(&self) -> Option<Arc<dyn Store>> {
        self.store.clone()
    }

    fn run_hook(&self, phase: ReplayPhase, reset: Reset) -> BoxFuture<'static, Result> {
        let hook = self.hooks.of(phase).cloned();
        let call = move |reset: Reset| -> BoxFuture<'static, Result> {
            match hook {
                Some(hook) => Box::pin(caught("hook", async move { hook(reset, &()).await })),
                None => Box::pin(std::future::ready(Ok(()))),
            }
        };
        match self.store.clone().filter(|_| phase == ReplayPhase::Preparing) {
            Some(store) => Box::pin(async move {
                let (progress, from) = (reset.checkpoint.clone(), reset.from);
                let call = |transaction| call(reset.within(transaction));
                progress.prepare_replay(&*store, from, call).await
            }),
            None => call(reset),
        }
    }
}

/// Returns the function that turns the error of a handler into the one that determines what happens to its event.
fn decided<'d>(decide: &'d Option<FailurePolicy>, delivery: &'d Delivery) -> impl FnOnce(Error) -> Error + 'd {
    move |error| match decide {
        Some(decide) if error.is_retry() => decide(error, delivery.attempt, &delivery.stored),
        _ => error,
    }
}

/// Returns the verdict on an event that only the program of another node handles, as during a rolling upgrade.
fn not_known(delivery: &Delivery) -> BoxFuture<'static, Verdict> {
    let kind = delivery.stored.kind();
    let cause = format!(
        "the program of this node has no handler for {kind}, and that of another member has, even if it is down: start \
         that, or remove it from the cluster"
    );
    Box::pin(std::future::ready(Verdict::NoHandler { cause }))
}

/// Calls the handlers of an event, in order.
async fn call_all(calls: &[OptionalCall], delivery: &Delivery) -> Result {
    for (call, no_replay, state) in calls {
        let (mut number, mut more) = (0, !(*no_replay && delivery.replaying));
        while more {
            if let Some((loader, reader)) = state {
                reader.load(*loader, delivery.emitted.own_stream.as_ref()).await?;
            }
            let (handling, others) = call(delivery, &(), number);
            handling.await?;
            (number, more) = (number + 1, others);
        }
    }
    Ok(())
}

/// Runs a function of the program; its panic is a failure.
async fn caught<T>(what: &str, running: impl Future<Output = Result<T>>) -> Result<T> {
    // Unwind safety: a handler shares state only through types that detect or tolerate a panic, such as locks.
    let result = AssertUnwindSafe(running).catch_unwind().await;
    result.unwrap_or_else(|panic| Err(Error::retry(format!("the {what} panicked: {}", message(&*panic)))))
}

/// Returns the message of a panic.
pub(crate) fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&'static str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("(without a message)")
}

/// Returns the name that a function of this program gives the sequence of an event. It is empty if the function panics:
/// the other events must not wait for that.
pub fn sequence_of(runner: &dyn Runner, event: &LogEvent) -> String {
    match catch_unwind(AssertUnwindSafe(|| runner.sequence(event))) {
        Ok(name) => truncate(&name.unwrap_or_default(), PAYLOAD_NAME_BYTES_MAX),
        Err(panic) => {
            let (position, panic) = (event.position, message(&*panic));
            tracing::error!(%position, panic, "the function that names sequences panicked; this event gets no name");
            String::new()
        }
    }
}
