//! The processors of a run, and handlers that record their deliveries: some take long, some fail a few times before
//! they succeed. An event counts as handled only if the handler's database accepts the write; the database keeps
//! the highest epoch it has seen of each segment.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener::{
    handler::{Delivery, Runner, Verdict},
    internal::actors::Embedded,
};
use evener_core::{
    backoff::Backoff,
    common::{ContextId, Epoch, NodeId, SegmentId},
    events::Criteria,
    processor::{Definition, Handler, OnError, Sequencing, Start, capacity::Capacity},
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{behaviour, database::Database, exactly_once, sim_rng::SimRng, trace::Trace};
use crate::oracle::{Handling, History, LongCall};

/// The time that a slow node adds to each call.
const SLOW_NODE_TIME: Duration = Duration::from_millis(300);

/// The names of all processors of a run.
pub const PROCESSOR_NAMES: [&str; 5] = [VERSIONS[0], VERSIONS[1], "stops", TEMPORARY, NEXT_VERSION];
/// The versions of a permanent processor. Operators create the second one, and promote them in turn.
pub const VERSIONS: [&str; 2] = ["aside", "aside@2"];
/// The processor that operators create and delete.
pub const TEMPORARY: &str = "brief";
/// Another version of it, which operators create and promote.
pub const NEXT_VERSION: &str = "brief@2";

/// Returns the permanent processors: one sets failed events aside, the other stops their segment.
#[must_use]
pub fn definitions() -> Vec<Definition> {
    vec![definition("aside"), definition("stops")]
}

/// Returns the definition of a processor.
#[must_use]
pub fn definition(name: &str) -> Definition {
    let (segments, on_error) = match name {
        "stops" => (4, OnError::Stop),
        "aside" => (16, OnError::SetAside),
        _ => (5, OnError::SetAside),
    };
    Definition {
        name: name.into(),
        context: ContextId::DEFAULT,
        handler: Handler::Embedded,
        concurrency: 1,
        segments,
        start: Start::Beginning,
        criteria: Criteria::ANY,
        sequencing: Sequencing::KeyElseStream,
        on_error,
        // Short, so that failed events are handled before the run ends.
        backoff: Backoff { first_ms: 200, max_ms: 1_000, attempts: 10 },
    }
}

/// Returns the capabilities of a node that can run all processors.
#[must_use]
pub fn capabilities() -> BTreeMap<String, Vec<u32>> {
    PROCESSOR_NAMES.into_iter().chain([super::culprits::NAME]).map(|name| (name.to_owned(), vec![1])).collect()
}

/// The state that all handlers of a run share.
#[derive(Clone)]
pub struct HandlerContext {
    /// The history in which they record their deliveries.
    pub history: Arc<Mutex<History>>,
    /// The trace of the run.
    pub trace: Trace,
    /// The seed that, with the event, determines their behaviour.
    pub seed: u64,
    /// The database of the processor with a `Checkpoint`.
    pub database: Database,
    /// The time for which a node waits for a worker's answer.
    pub answer_wait: Duration,
    /// One more processor that every node runs, with its handler on each.
    pub custom: Option<Arc<dyn Fn(NodeId) -> Embedded + Send + Sync>>,
    pub(super) quoting: super::quoting::Quoting,
    pub(super) culprits: super::culprits::Culprits,
    /// The node on which the processor that stops fails at every event.
    pub(super) failing: Arc<Mutex<Option<NodeId>>>,
    /// The node on which all recorded calls are slow.
    pub(super) slow: Arc<Mutex<Option<NodeId>>>,
    /// How the temporary processor is stuck at the end of the run.
    pub(super) stuck: Arc<Mutex<Option<super::verdicts::Stuck>>>,
    /// The state of the database of the other processors: the highest epoch of each segment.
    highest: Arc<Mutex<BTreeMap<(String, SegmentId), Epoch>>>,
}

impl HandlerContext {
    /// Creates the state of a run.
    pub fn new(history: &Arc<Mutex<History>>, trace: &Trace, seed: u64) -> Self {
        let (history, rng) = (history.clone(), SimRng::new(seed));
        let database = Database::new(rng.derive("database"), trace);
        Self {
            history,
            trace: trace.clone(),
            seed: rng.derive("handlers").number(),
            database,
            answer_wait: super::workers::ANSWER_WAIT,
            custom: None,
            quoting: Default::default(),
            culprits: Default::default(),
            failing: Arc::default(),
            slow: Arc::default(),
            stuck: Arc::default(),
            highest: Arc::default(),
        }
    }

    /// Returns the processors for a process on `node`; its handlers hang once `killed` is cancelled.
    #[must_use]
    pub fn embedded(&self, node: NodeId, killed: &CancellationToken) -> Vec<Embedded> {
        let runner = Recorder { handler_context: self.clone(), node, killed: killed.clone() };
        let runner: Arc<dyn Runner> = Arc::new(runner);
        let recorded = PROCESSOR_NAMES.map(|name| (definition(name), runner.clone()));
        recorded
            .into_iter()
            .chain([self.quoting.embedded(), super::managers::embedded(1), super::managers::embedded(2)])
            .chain([super::lifetimes::embedded(), super::requests::embedded(), self.culprits.embedded(node, killed)])
            .chain(exactly_once::processors(self.seed, &self.database))
            .chain(self.custom.as_ref().map(|custom| custom(node)))
            .collect()
    }

    /// Returns whether the database accepts a write under the epoch of this delivery.
    fn accepts(&self, delivery: &Delivery) -> bool {
        let mut highest = self.highest.lock();
        let highest = highest.entry((delivery.processor.to_string(), delivery.segment)).or_default();
        let accepts = delivery.epoch >= *highest;
        *highest = delivery.epoch.max(*highest);
        accepts
    }
}

/// A handler that records its deliveries.
#[derive(Clone)]
struct Recorder {
    handler_context: HandlerContext,
    node: NodeId,
    killed: CancellationToken,
}

impl Runner for Recorder {
    fn capacity(&self) -> Capacity {
        Capacity::default()
    }

    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        let own = self.clone();
        Box::pin(async move {
            let stuck = *own.handler_context.stuck.lock();
            if let Some(stuck) = stuck {
                return stuck.verdict(&delivery).await.unwrap_or(Verdict::Handled);
            }
            let (duration, fails) = behaviour::of(&delivery, own.handler_context.seed);
            let is_slow = *own.handler_context.slow.lock() == Some(own.node);
            let duration = duration + if is_slow { SLOW_NODE_TIME } else { Duration::ZERO };
            let began = own.handler_context.trace.now();
            if duration > Duration::from_secs(1) && !delivery.is_set_aside {
                let (epoch, position) = (delivery.epoch, delivery.stored.position);
                let call = LongCall { epoch, position, during: began..began + duration };
                own.handler_context.history.lock().long_calls.push(call);
            }
            sleep(duration).await;
            if own.killed.is_cancelled() {
                // The process was killed: its handler never returns.
                std::future::pending::<()>().await;
            }
            let fault = if u64::from(delivery.attempt) <= fails {
                Some("it fails at first")
            } else if &*delivery.processor == "stops" && *own.handler_context.failing.lock() == Some(own.node) {
                Some("it fails on this node")
            } else {
                (!own.handler_context.accepts(&delivery)).then_some("the database has seen a later epoch")
            };
            own.handler_context.record(own.node, &delivery, began, fault, false);
            fault.map_or(Verdict::Handled, |cause| Verdict::Retry { cause: cause.into(), after: None })
        })
    }
}

impl HandlerContext {
    /// Records that a node may lose the progress that it has not reported yet.
    pub(super) fn interrupt(&self, node: NodeId) {
        self.trace.record(format_args!("node {node} is interrupted"));
        self.history.lock().interruptions.push((node, self.trace.now()));
    }

    /// Records a delivery that ends now.
    pub(super) fn record(
        &self,
        node: NodeId,
        delivery: &Delivery,
        began: Duration,
        fault: Option<&str>,
        is_abandoned: bool,
    ) {
        let Delivery { processor, segment, epoch, lent, attempt, stored, generation, replaying, .. } = delivery;
        let how = fault.unwrap_or(if *replaying { "replayed" } else { "handled" });
        let position = stored.position;
        self.trace.record(format_args!(
            "{processor}/{segment} at {position} on {node}, epoch {epoch}, attempt {attempt}: {how}"
        ));
        let mut history = self.history.lock();
        let time = history.tick();
        history.handlings.push(Handling {
            time,
            during: began..self.trace.now(),
            is_abandoned,
            node,
            processor: processor.to_string(),
            segment: *segment,
            epoch: *epoch,
            lent: *lent,
            attempt: *attempt,
            is_set_aside: delivery.is_set_aside,
            position,
            done: fault.is_none(),
            generation: *generation,
            replaying: *replaying,
        });
    }
}
