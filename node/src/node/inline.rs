//! Inline processors: they handle the events in this program, and its appends return after that.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use evener_core::{
    append::{Appended, Request as AppendRequest},
    backoff::Backoff,
    context,
    criteria::Criteria,
    event::Event as RawEvent,
    id::{ContextId, Epoch, Generation, Position, SegmentId},
    processor,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{Node, wait};
use crate::{
    api::{Read, Reply, Request, ask},
    codes,
    error::ApiError,
    event::LogEvent,
    handler::{Delivery, EmittedEvents, OpenTransaction, Ready, Runner, SequenceGuard, Verdict, inline},
};

/// The delay before the next request after one that has failed.
const PAUSE: Duration = Duration::from_secs(1);

/// The delay before the next request if a store answers immediately without events. An append ends it.
const POLL_DELAY: Duration = Duration::from_millis(100);
/// How long an append waits for the handlers.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Events that are read at a time.
const PAGE_EVENTS: u64 = 512;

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
        if let Some(what) = processor.needs_segments() {
            return Err(refused(format!("an inline processor cannot have {what}: give it to a node as it is built")));
        }
        if processor.emits() {
            return Err(refused("an inline processor cannot have handlers that take `Emit`: give it to a node".into()));
        }
        if processor.named_contexts().iter().any(|(_, merges)| !merges.is_empty()) {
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
            processor::Start::Head => wait::head(self, definition.context).await?,
        };
        let (name, context, criteria) = (Arc::from(definition.name), definition.context, definition.criteria);
        let starting = self.0.inline.start(&name)?;
        let (limit, appended) = (Some(PAGE_EVENTS), Arc::new(Notify::new()));
        let mut driver = Driver {
            // Not this handle, which ends the task when it is dropped.
            node: Self::over(self.0.answers.clone(), &name, self.0.retry_time),
            name: Arc::clone(&name),
            runner,
            backoff: definition.backoff,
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
        if let Some(last) = wait::head(self, context).await?.0.checked_sub(1) {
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
    pub(super) async fn after(&self, request: &Request, reply: Reply) -> Result<Reply, ApiError> {
        match (request, reply) {
            (Request::Append(request), Reply::Appended(appended)) => {
                self.wait(request, appended).await.map(Reply::Appended)
            }
            (Request::AppendMany(requests), Reply::Many(mut answers)) => {
                for (request, answer) in requests.iter().zip(&mut answers) {
                    if let Ok(appended) = answer {
                        *answer = self.wait(request, *appended).await;
                    }
                }
                Ok(Reply::Many(answers))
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
    read: Read,
    appended: Arc<Notify>,
}

impl Driver {
    /// Handles all present events, each at the first attempt, and then those that were appended meanwhile, until so few
    /// are left that an append does not wait long for them.
    async fn handle_present(&mut self) -> Result<(), ApiError> {
        loop {
            let begun = Instant::now();
            let to = wait::head(&self.node, self.read.context).await?;
            self.handle_until(to).await?;
            if begun.elapsed() < WAIT_MAX / 10 {
                return Ok(());
            }
        }
    }

    async fn handle_until(&mut self, to: Position) -> Result<(), ApiError> {
        while self.read.from < to {
            let page = self.node.get(ask::Read(Read { to: Some(to), ..self.read.clone() })).await?;
            for stored in page.events {
                let position = stored.position;
                if let Err((cause, _)) = self.handle(Arc::new(stored.into()), 1).await {
                    let message = format!("{} failed to handle the event at position {position}: {cause}", self.name);
                    return Err(ApiError::new(&codes::NOT_HANDLED, message));
                }
            }
            self.read.from = page.next;
        }
        Ok(())
    }

    /// Handles new events until the node has stopped.
    async fn follow(mut self, progress: watch::Sender<Progress>) {
        loop {
            let page = match self.node.get(ask::Tail(self.read.clone())).await {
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
            let is_empty = page.events.is_empty();
            for stored in page.events {
                let next = stored.position.next();
                self.handle_until_done(Arc::new(stored.into()), &progress).await;
                progress.send_replace(Progress { next, failed: None });
            }
            self.read.from = page.next.max(self.read.from);
            self.read.continues = true;
            progress.send_replace(Progress { next: self.read.from, failed: None });
            if is_empty && page.end {
                let _ = timeout(POLL_DELAY, self.appended.notified()).await;
            }
        }
    }

    async fn handle_until_done(&self, event: Arc<LogEvent>, progress: &watch::Sender<Progress>) {
        let mut attempt = 1;
        while let Err((cause, after)) = self.handle(event.clone(), attempt).await {
            let wait = after.unwrap_or_else(|| self.backoff.wait(attempt, rand::random()));
            if attempt == 1 {
                let (processor, position) = (&self.name, event.position);
                tracing::warn!(%processor, %position, cause, "an inline handler failed; later events wait");
            }
            progress.send_replace(Progress { next: event.position, failed: Some(cause) });
            sleep(wait).await;
            attempt = attempt.saturating_add(1);
        }
    }

    /// Calls the handlers. Returns the cause of a failure, and the delay that the handler asks for.
    async fn handle(&self, stored: Arc<LogEvent>, attempt: u32) -> Result<(), (String, Option<Duration>)> {
        let position = stored.position;
        let delivery = Delivery {
            processor: self.name.clone(),
            segment: SegmentId(0),
            mask: 0,
            epoch: Epoch(0),
            lent: false,
            attempt,
            is_set_aside: false,
            replaying: false,
            generation: Generation(0),
            replay_context: None,
            stored,
            emitted: EmittedEvents::default(),
            checkpoint: Arc::default(),
            transaction: OpenTransaction::default(),
            guard: SequenceGuard::default(),
        };
        let spans = crate::handler::Spans::begin(std::slice::from_ref(&delivery));
        let call = inline::marked(self.runner.run(delivery));
        let verdict = if let Some(spans) = spans { spans.around(call).await } else { call.await };
        match verdict {
            Verdict::Handled => Ok(()),
            Verdict::Emitted { .. } => Err(("an inline handler cannot emit events".into(), None)),
            Verdict::Skip { cause } => {
                tracing::warn!(processor = %self.name, %position, cause, "an inline handler skipped an event");
                Ok(())
            }
            Verdict::SetAside { cause } | Verdict::NoHandler { cause } | Verdict::Left { cause } => Err((cause, None)),
            Verdict::Retry { cause, after } | Verdict::Unable { cause, after } => Err((cause, after)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::IntoFuture,
        sync::atomic::{AtomicU64, Ordering::Relaxed},
    };

    use super::*;
    use crate::{prelude::*, stores::FilteringStore};

    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "order.paid.v1", key = order)]
    struct Paid {
        order: u64,
    }

    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "order.sent.v1", key = order)]
    struct Sent {
        order: u64,
    }

    async fn sum(paid: Paid, State(sum): State<Arc<AtomicU64>>) -> Result {
        if paid.order > sum.load(Relaxed) + 100 {
            Err(Error::retry("too much"))
        } else {
            sum.fetch_add(paid.order, Relaxed);
            Ok(())
        }
    }

    fn summing(sum_of: &Arc<AtomicU64>) -> Processor {
        Processor::new("sum").on(sum).with_state(sum_of.clone())
    }

    #[tokio::test(start_paused = true)]
    async fn an_append_returns_after_its_events_are_handled() {
        let node = Node::ephemeral().start().await.unwrap();
        node.append("order-1", [Paid { order: 1 }]).await.unwrap();
        let (seen, others) = (Arc::default(), Arc::default());
        node.run_inline(summing(&seen)).await.unwrap();
        assert_eq!(seen.load(Relaxed), 1, "present events are handled before it returns");
        let other = Node::over(node.0.answers.clone(), "other", Duration::ZERO);
        other.run_inline(summing(&others)).await.unwrap();
        for order in 2..50 {
            node.append("order-2", [Paid { order }]).await.unwrap();
            assert_eq!(seen.load(Relaxed), order * (order + 1) / 2);
        }
        // It waits for events that it handles, and for no others.
        node.append("order-2", [Sent { order: 2 }]).await.unwrap();
        node.context("other").create().await.unwrap();
        node.context("other").append("order-2", [Paid { order: 2 }]).await.unwrap();
        other.append("order-2", [Paid { order: 50 }]).await.unwrap();
        assert_eq!(others.load(Relaxed), 50 * 51 / 2, "each program handles the events of all");
    }

    #[tokio::test(start_paused = true)]
    async fn it_starts_on_a_long_history_while_others_append() {
        let node = Node::ephemeral().start().await.unwrap();
        let pay = |count: u64| (0..count).map(|order| Paid { order });
        node.append("orders", pay(1_200)).await.unwrap();
        let slow = async |_: Paid, State(seen): State<Arc<AtomicU64>>| {
            sleep(Duration::from_millis(100)).await;
            seen.fetch_add(1, Relaxed);
        };
        let seen: Arc<AtomicU64> = Arc::default();
        let others = Node::over(node.0.answers.clone(), "others", Duration::ZERO);
        let appending = async {
            loop {
                others.append("orders", pay(1)).await.unwrap();
                sleep(Duration::from_millis(200)).await;
            }
        };
        tokio::select! {
            started = node.run_inline(Processor::new("slow").on(slow).with_state(seen.clone())).into_future() => {
                started.unwrap();
            }
            () = appending => {}
        }
        assert!(seen.load(Relaxed) > 2_000);
    }

    #[tokio::test(start_paused = true)]
    async fn an_append_fails_while_an_event_is_not_handled() {
        let node = Node::ephemeral().start().await.unwrap();
        let seen = Arc::new(AtomicU64::new(0));
        node.run_inline(summing(&seen)).await.unwrap();
        let error = node.append("order-1", [Paid { order: 200 }]).await.unwrap_err();
        assert!(
            error.is(&codes::NOT_HANDLED) && error.message.contains("position 0") && error.message.contains("too much"),
            "{error}"
        );
        let later = node.append("order-2", [Paid { order: 1 }]).await.unwrap_err();
        assert!(later.message.contains("from position 1 on") && later.message.contains("position 0"), "{later}");
        seen.store(150, Relaxed);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(seen.load(Relaxed), 351, "both are handled, once");
        node.append("order-2", [Paid { order: 1 }]).await.unwrap();
        let merged = summing(&seen).contexts(["a", "b"]);
        assert!(node.run_inline(merged).await.unwrap_err().is(&codes::INVALID_CHANGE));
        for name in ["a", "b"] {
            node.context(name).create().await.unwrap();
        }
        node.context("both").merge(["a", "b"]).await.unwrap();
        let merged = node.run_inline(summing(&seen).context("both")).await.unwrap_err();
        assert!(merged.message.contains("which has the events of a and b"), "{merged}");
        let refused = node.run_inline(Processor::new("later").on(sum).with_state(Arc::default())).await.unwrap_err();
        assert!(refused.is(&codes::NOT_HANDLED), "a present event fails: {refused}");
        assert!(node.run_inline(summing(&seen)).await.unwrap_err().is(&codes::EXISTS));
        // What failed to start does not run, and can be started again.
        node.append("order-2", [Paid { order: 1 }]).await.unwrap();
        node.run_inline(Processor::new("later").on(sum).with_state(Arc::new(AtomicU64::new(150)))).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_start_that_is_cancelled_or_fails_late_leaves_nothing_running() {
        let node = Node::ephemeral().start().await.unwrap();
        node.append("order-1", [Paid { order: 1 }]).await.unwrap();
        let stuck = async |_: Paid| std::future::pending::<()>().await;
        let starting = node.run_inline(Processor::new("p").on(stuck));
        assert!(timeout(Duration::from_secs(1), starting).await.is_err());
        assert!(node.0.inline.0.lock().is_empty());
        // An event that is appended while it starts fails.
        let refuse = async |_: Paid, State(node): State<Node>| {
            if node.0.inline.0.lock().values().flatten().next().is_some() {
                return Err(Error::retry("no"));
            }
            node.append("order-1", [Paid { order: 2 }]).await?;
            Ok(())
        };
        let start = Processor::new("p").start(Start::Position(0)).on(refuse).with_state(node.clone());
        assert!(node.run_inline(start).await.unwrap_err().is(&codes::NOT_HANDLED));
        assert!(node.0.inline.0.lock().is_empty());
        timeout(Duration::from_secs(1), node.append("order-1", [Paid { order: 3 }])).await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn filtered_events_are_not_waited_for() {
        let inner = Node::ephemeral().start().await.unwrap();
        let store = FilteringStore::new(inner.clone(), |event| !event.data.ends_with(b"7}"));
        let (node, seen) = (Node::on(store), Arc::default());
        node.run_inline(summing(&seen)).await.unwrap();
        let begun = tokio::time::Instant::now();
        for (orders, sum) in [([7, 1], 1), ([1, 7], 2), ([7, 17], 2), ([3, 2], 7)] {
            node.append("orders", orders.map(|order| Paid { order })).await.unwrap();
            assert_eq!(seen.load(Relaxed), sum, "{orders:?}");
        }
        assert!(begun.elapsed() < WAIT_MAX);
    }

    fn block(paid: Paid, State(node): State<Node>) -> Result {
        let events = [Paid { order: paid.order - 1 }];
        if paid.order > 1 {
            tokio::runtime::Handle::current().block_on(node.append("shop", events).into_future())?;
        }
        Ok(())
    }

    #[tokio::test]
    async fn a_blocking_inline_handler_may_append() {
        let node = Node::ephemeral().start().await.unwrap();
        node.run_inline(Processor::new("block").on_blocking(block).with_state(node.clone())).await.unwrap();
        let begun = std::time::Instant::now();
        node.append("shop", [Paid { order: 3 }]).await.unwrap();
        assert!(begun.elapsed() < WAIT_MAX / 2, "it does not wait for itself");
    }

    async fn ship(paid: Paid, State(node): State<Node>) -> Result {
        node.append("shop", [Paid { order: paid.order - 1 }]).await?;
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn an_inline_handler_may_append() {
        let node = Node::ephemeral().start().await.unwrap();
        let shop = Node::over(node.0.answers.clone(), "shop", Duration::ZERO);
        shop.run_inline(Processor::new("ship").on(ship).with_state(shop.clone())).await.unwrap();
        let appended = tokio::time::timeout(Duration::from_secs(60), shop.append("shop", [Paid { order: 1 }])).await;
        assert!(appended.is_ok_and(|appended| appended.is_ok()), "it does not wait for itself");
    }
}
