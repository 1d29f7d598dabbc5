//! Inline processors: they handle the events in this program, and its appends return after that.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use evener_api::internal::{
    AnyReply, AnyRequest, EmittedEvents, OpenTransaction, ReadEvents, SequenceGuard, inline, named_contexts,
    needs_segments,
};
use evener_core::{
    backoff::Backoff,
    common::{ContextId, Epoch, Generation, Position, SegmentId},
    events::{
        Criteria, Event as RawEvent,
        append::{Appended, Request as AppendRequest},
        context,
    },
    processor,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{Node, event_store::EventStore};
use crate::{
    api::{Page, Read, ask},
    codes,
    error::ApiError,
    event::LogEvent,
    handler::{Delivery, Ready, Runner, Verdict},
};

/// The delay before the next request after one that has failed.
const PAUSE: Duration = Duration::from_secs(1);

/// The delay before the next request if a store answers immediately without events. An append ends it.
const POLL_DELAY: Duration = Duration::from_millis(100);
/// How long an append waits for the handlers.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Events that are read at a time.
const PAGE_EVENTS: u64 = 512;

/// The time after which the rest of a page is read again. An erasure takes longer, so none has returned meanwhile.
const PAGE_AGE_MAX: Duration = Duration::from_millis(400);

/// The cause of a failure, and the delay that the handler asks for.
type Failure = (String, Option<Duration>);

/// The inline processors of a handle, by name; `None` while one handles the events that were present at its start.
#[derive(Default)]
pub(super) struct InlineProcessors(Mutex<BTreeMap<Arc<str>, Option<Inline>>>);

/// The start of an inline processor. Unless it is completed, the processor is removed.
struct Starting<'p> {
    processors: &'p InlineProcessors,
    name: Arc<str>,
    is_complete: bool,
}

struct Inline {
    name: Arc<str>,
    context: ContextId,
    criteria: Criteria,
    progress: watch::Receiver<Progress>,
    /// Tells that new events are stored.
    appended: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

/// How far an inline processor has come.
struct Progress {
    /// The next event that it will handle.
    next: Position,
    /// Why that event failed, if it did.
    failed: Option<String>,
}

impl Node {
    /// Runs a processor **inline**: in this program only, and in such a way that an append through this handle or a
    /// clone of it returns only after the processor has handled its events. So what the program keeps in memory, such
    /// as a table of balances, always includes its own appends. This method returns once all existing events have been
    /// handled.
    ///
    /// ```
    /// use evener::prelude::*;
    /// use std::{collections::HashMap, sync::{Arc, Mutex}};
    ///
    /// #[derive(Event, Serialize, Deserialize)]
    /// #[event(name = "account.credited.v1", key = account)]
    /// struct Credited { account: String, cents: i64 }
    ///
    /// type Balances = Arc<Mutex<HashMap<String, i64>>>;
    ///
    /// async fn add(event: Credited, State(balances): State<Balances>) {
    ///     *balances.lock().unwrap().entry(event.account).or_default() += event.cents;
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result {
    /// # let node = Node::ephemeral().start().await?;
    /// let balances = Balances::default();
    /// node.run_inline(Processor::new("balances").on(add).with_state(balances.clone())).await?;
    /// node.append("account-7", [Credited { account: "7".into(), cents: 100 }]).await?;
    /// assert_eq!(balances.lock().unwrap()["7"], 100);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Each program that runs it handles every event of the cluster, including those that others append, in the order
    /// of the log and one after the other. It has no segments, and its progress is not stored: each time the program
    /// starts, it begins where [`Processor::start`](crate::Processor::start) says, by default with the first event. It
    /// works with any event store ([`Node::on`]).
    ///
    /// An event whose handler fails is tried again on the schedule of [`Processor::retry`](crate::Processor::retry),
    /// indefinitely, even if the handler asks to set the event aside, and later events wait for it. Meanwhile appends
    /// return [`NOT_HANDLED`](crate::codes::NOT_HANDLED), as they do after 30 s: their events are stored, so do not
    /// append them again. Do not hold a lock that a handler needs while you append. Appends that a handler itself makes
    /// do not wait for inline processors.
    ///
    /// # Errors
    /// If an existing event fails, or a processor of this name already runs inline; if the processor uses a feature
    /// that needs a cluster node, such as a `Checkpoint`, has several contexts, or starts at a time; or if the events
    /// cannot be read. The processor does not run then. It may have handled some events, so start it again with a new
    /// state.
    pub async fn run_inline(&self, processor: impl Ready) -> Result<(), ApiError> {
        let processor = processor.ready();
        let refused = |why: String| ApiError::new(&codes::INVALID_CHANGE, why);
        if let Some(what) = needs_segments(&processor) {
            return Err(refused(format!("an inline processor cannot have {what}: give it to a node as it is built")));
        }
        if processor.emits() {
            return Err(refused("an inline processor cannot have handlers that take `Emit`: give it to a node".into()));
        }
        if named_contexts(&processor).iter().any(|(_, merges)| !merges.is_empty()) {
            return Err(refused("an inline processor handles the events of one context: run one for each".into()));
        }
        let (request, runner) = processor.into_parts().map_err(|error| refused(error.to_string()))?;
        let definition = request.definition;
        self.refuse_merged(definition.context).await?;
        if request.start_time.is_some() {
            return Err(refused("an inline processor cannot start at a time, only at a position".into()));
        }
        let from = match definition.start {
            processor::Start::Beginning => Position(0),
            processor::Start::At(position) => position,
            processor::Start::Head => self.head(definition.context).await?,
        };
        let (name, context, criteria) = (Arc::from(definition.name), definition.context, definition.criteria);
        let starting = self.0.inline.start(&name)?;
        let (limit, appended) = (Some(PAGE_EVENTS), Arc::new(Notify::new()));
        let mut driver = Driver {
            // Not this handle, which ends the task when it is dropped.
            node: Self::over(self.0.service.clone(), &name, self.0.retry_time),
            name: Arc::clone(&name),
            runner,
            backoff: definition.backoff,
            wants_stubs: request.stubs,
            read: Read { context, from, limit, criteria: criteria.clone(), ..Read::default() },
            appended: appended.clone(),
        };
        driver.handle_present().await?;
        let (sender, progress) = watch::channel(Progress { next: driver.read.from, failed: None });
        let task = AbortOnDropHandle::new(tokio::spawn(driver.follow(sender)));
        let inline = Inline { name, context, criteria, progress, appended, _task: task };
        let waiting = inline.waiting();
        self.0.inline.0.lock().insert(waiting.name.clone(), Some(inline));
        // Appends that have ended since then did not wait for it.
        if let Some(last) = self.head(context).await?.0.checked_sub(1) {
            waiting.until_passed(Position(last)).await?;
        }
        starting.complete();
        Ok(())
    }

    /// Refuses a context that merges others: its events are appended to those, and such an append would not wait.
    async fn refuse_merged(&self, context: ContextId) -> Result<(), ApiError> {
        if context == ContextId::DEFAULT {
            return Ok(());
        }
        // A store that has no list of contexts merges none.
        let Ok(contexts) = self.get(ask::Contexts).await else { return Ok(()) };
        match contexts.iter().find(|known| context::of(&known.name) == context && !known.merges.is_empty()) {
            Some(merged) => {
                let message = format!(
                    "an inline processor cannot have the context {}, which has the events of {}: run one for each",
                    merged.name,
                    merged.merges.join(" and ")
                );
                Err(ApiError::new(&codes::INVALID_CHANGE, message))
            }
            None => Ok(()),
        }
    }
}

impl Starting<'_> {
    fn complete(mut self) {
        self.is_complete = true;
    }
}

impl Drop for Starting<'_> {
    fn drop(&mut self) {
        if !self.is_complete {
            // Its state may be dropped with it, which can take long: not while the lock is held.
            let removed = self.processors.0.lock().remove(&self.name);
            drop(removed);
        }
    }
}

impl InlineProcessors {
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Reserves the name of a processor that starts.
    fn start(&self, name: &Arc<str>) -> Result<Starting<'_>, ApiError> {
        match self.0.lock().entry(name.clone()) {
            Entry::Vacant(place) => place.insert(None),
            Entry::Occupied(_) => {
                let message = format!("a processor named {name:?} already runs inline");
                return Err(ApiError::new(&codes::EXISTS, message).hint("give each inline processor a unique name"));
            }
        };
        Ok(Starting { processors: self, name: name.clone(), is_complete: false })
    }

    /// Returns this reply once all of them have handled the events that the request has appended, or errors for those
    /// appends whose events they cannot handle.
    pub(super) async fn after(&self, request: &AnyRequest, reply: AnyReply) -> Result<AnyReply, ApiError> {
        match (request, reply) {
            (AnyRequest::Append(ask::Append(request)), AnyReply::Append(appended)) => {
                self.wait(request, appended).await.map(AnyReply::Append)
            }
            (AnyRequest::AppendMany(ask::AppendMany(requests)), AnyReply::AppendMany(mut answers)) => {
                for (request, answer) in requests.iter().zip(&mut answers) {
                    if let Ok(appended) = answer {
                        *answer = self.wait(request, *appended).await;
                    }
                }
                Ok(AnyReply::AppendMany(answers))
            }
            (AnyRequest::ChangeTimers(request), AnyReply::ChangeTimers(changed)) => {
                self.wait(&request.append, changed.into()).await.map(|appended| AnyReply::ChangeTimers(appended.into()))
            }
            (_, reply) => Ok(reply),
        }
    }

    pub(super) async fn wait(&self, request: &AppendRequest, appended: Appended) -> Result<Appended, ApiError> {
        if inline::runs() {
            return Ok(appended);
        }
        let last_of = |inline: &Inline| Some((inline.last_of(request, appended)?, inline.waiting()));
        let waiting: Vec<_> = self.0.lock().values().flatten().filter_map(last_of).collect();
        for (last, waiting) in waiting {
            // Boxed, since the future of each append would have room for it.
            Box::pin(waiting.until_passed(last))
                .await
                .map_err(|error| error.doing(format!("the append is stored from position {} on", appended.first)))?;
        }
        Ok(appended)
    }
}

impl Inline {
    /// Returns the position of the last event of this append that it handles.
    fn last_of(&self, request: &AppendRequest, appended: Appended) -> Option<Position> {
        let handles = |event: &RawEvent| self.criteria.matches_event(event);
        let last = request.events.iter().rposition(handles).filter(|_| self.context == request.context)?;
        // A store may have filtered some of the events.
        let end = appended.next.0.checked_sub(1).filter(|end| *end >= appended.first.0)?;
        Some(Position((appended.first.0 + last as u64).min(end)))
    }

    fn waiting(&self) -> Waiting {
        Waiting { name: self.name.clone(), progress: self.progress.clone(), appended: self.appended.clone() }
    }
}

/// Waits for an inline processor.
struct Waiting {
    name: Arc<str>,
    progress: watch::Receiver<Progress>,
    appended: Arc<Notify>,
}

impl Waiting {
    async fn until_passed(mut self, last: Position) -> Result<(), ApiError> {
        self.appended.notify_one();
        let reached = self.progress.wait_for(|progress| progress.next > last || progress.failed.is_some());
        let why = match timeout(WAIT_MAX, reached).await.as_ref().map(|reached| reached.as_deref()) {
            Ok(Ok(progress)) if progress.next > last => return Ok(()),
            Ok(Ok(Progress { next, failed })) => {
                let cause = failed.as_deref().unwrap_or_default();
                format!("fails at position {next}, and tries again: {cause}")
            }
            Ok(Err(_)) => "has ended".to_owned(),
            Err(_) => format!("has not handled the event at position {last} within {WAIT_MAX:?}"),
        };
        Err(ApiError::new(&codes::NOT_HANDLED, format!("the inline processor {} {why}", self.name)))
    }
}

/// Reads events and calls the handlers.
struct Driver {
    node: Node,
    name: Arc<str>,
    runner: Arc<dyn Runner>,
    backoff: Backoff,
    wants_stubs: bool,
    read: Read,
    appended: Arc<Notify>,
}

impl Driver {
    /// Handles all present events, each at the first attempt, and then those that were appended meanwhile, until so few
    /// are left that an append does not wait long for them.
    async fn handle_present(&mut self) -> Result<(), ApiError> {
        loop {
            let begun = Instant::now();
            let to = self.node.head(self.read.context).await?;
            self.handle_until(to).await?;
            if begun.elapsed() < WAIT_MAX / 10 {
                return Ok(());
            }
        }
    }

    async fn handle_until(&mut self, to: Position) -> Result<(), ApiError> {
        while self.read.from < to {
            let page = self.node.with_stubs(ReadEvents::read(Read { to: Some(to), ..self.read.clone() })).await?;
            if let Err((cause, _)) = self.handle_page(page, 1, drop).await {
                let message =
                    format!("{} failed to handle the event at position {}: {cause}", self.name, self.read.from);
                return Err(ApiError::new(&codes::NOT_HANDLED, message));
            }
        }
        Ok(())
    }

    /// Handles new events until the node has stopped.
    async fn follow(mut self, progress: watch::Sender<Progress>) {
        let mut failures = 0_u32;
        loop {
            let page = match self.node.with_stubs(ReadEvents::tail(self.read.clone())).await {
                Ok(page) => page,
                Err(error) if error.is(&codes::STOPPING) => return,
                Err(error) => {
                    tracing::warn!(processor = %self.name, %error, "cannot read events; trying again");
                    if !error.may_repeat() {
                        progress.send_modify(|progress| progress.failed = Some(error.to_string()));
                    }
                    sleep(PAUSE).await;
                    continue;
                }
            };
            let (is_idle, from) = (page.events.is_empty() && page.end, self.read.from);
            self.read.continues = true;
            let passed = |next| drop(progress.send_replace(Progress { next, failed: None }));
            let handled = self.handle_page(page, failures.saturating_add(1), passed).await;
            let (processor, position) = (&self.name, self.read.from);
            if position != from {
                failures = 0;
            }
            if let Err((cause, after)) = handled {
                if failures == 0 {
                    tracing::warn!(%processor, %position, "an inline handler failed; later events wait");
                    crate::log::cause(processor, position.0, &cause);
                }
                failures = failures.saturating_add(1);
                progress.send_replace(Progress { next: position, failed: Some(cause) });
                sleep(after.unwrap_or_else(|| self.backoff.wait(failures, rand::random()))).await;
            } else if is_idle {
                let _ = timeout(POLL_DELAY, self.appended.notified()).await;
            }
        }
    }

    /// Handles the events of a page, the first at this attempt, until one fails or the page is stale. The read
    /// continues there.
    async fn handle_page(&mut self, page: Page, mut attempt: u32, passed: impl Fn(Position)) -> Result<(), Failure> {
        let begun = Instant::now();
        for stored in page.events {
            self.read.from = stored.position;
            if begun.elapsed() > PAGE_AGE_MAX {
                return Ok(());
            }
            if self.wants_stubs || !stored.event.is_erased() {
                self.handle(Arc::new(stored.into()), attempt).await?;
            }
            attempt = 1;
            passed(self.read.from.next());
        }
        self.read.from = page.next.max(self.read.from);
        passed(self.read.from);
        Ok(())
    }

    /// Calls the handlers.
    async fn handle(&self, stored: Arc<LogEvent>, attempt: u32) -> Result<(), Failure> {
        let position = stored.position;
        let delivery = Delivery {
            processor: self.name.clone(),
            segment: SegmentId(0),
            mask: 0,
            epoch: Epoch(0),
            lent: false,
            attempt,
            is_set_aside: false,
            is_parked: false,
            replaying: false,
            generation: Generation(0),
            replay_context: None,
            stored,
            emitted: EmittedEvents::default(),
            checkpoint: Arc::default(),
            transaction: OpenTransaction::default(),
            guard: SequenceGuard::default(),
            timing: Default::default(),
        };
        let spans = evener_api::internal::Spans::begin(std::slice::from_ref(&delivery));
        let call = inline::marked(self.runner.run(delivery));
        let verdict = if let Some(spans) = spans { spans.around(call).await } else { call.await };
        match verdict {
            Verdict::Handled => Ok(()),
            Verdict::Emitted { .. } => Err(("an inline handler cannot emit events".into(), None)),
            Verdict::Skip { cause } => {
                tracing::warn!(processor = %self.name, %position, "an inline handler skipped an event");
                crate::log::cause(&self.name, position.0, &cause);
                Ok(())
            }
            Verdict::SetAside { cause } | Verdict::NoHandler { cause } | Verdict::Left { cause } => Err((cause, None)),
            Verdict::Retry { cause, after } | Verdict::Unable { cause, after } => Err((cause, after)),
        }
    }
}

#[cfg(test)]
mod tests;
