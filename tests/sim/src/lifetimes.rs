//! Processes that outlast a short retention period, each with a recurring timer. They keep their states until they end,
//! and then leave nothing.

use std::time::Duration;

use evener::{
    Aggregate, Emit, Event, Meta, Process, Processor, RawEvent, Result, Timer, handler::Raw, internal::actors::Embedded,
};
use evener_cluster::Cluster;
use evener_core::{
    command::Change,
    effects::process::END_TYPE,
    erasure::{
        StorageChange,
        compaction::{CompactionChange, Step},
    },
    events::{append::Request, context},
    processor::Definition,
    state::State,
};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{client::read_log, operators, sim_rng::SimRng, timers::Timers};
use crate::oracle::{erased::canary, timed::violation};

/// The name of the processor, and of its context.
pub(super) const NAME: &str = "lasting";
const STEP: &str = "step";
const LAST: &str = "last";
const PERIOD: Duration = Duration::from_secs(1);

#[derive(Event, Serialize, Deserialize)]
#[event(name = "counted")]
struct Counted {
    /// The count that the handler saw.
    before: usize,
    secret: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "tick")]
struct Tick;

#[derive(Default)]
struct Count(usize);

impl Aggregate for Count {
    type Event = Counted;

    fn evolve(&mut self, _: Counted) {
        self.0 += 1;
    }
}

async fn count(_: Raw, meta: Meta, mut count: Process<Count>, emit: Emit) -> Result {
    if meta.kind() == LAST {
        return count.end();
    }
    if count.0 == 0 {
        emit.timer(Timer::every(meta.stream().unwrap_or_default(), PERIOD, "ticks", Tick))?;
    }
    count.record(Counted { before: count.0, secret: canary(meta.id()) })
}

pub(super) fn embedded() -> Embedded {
    let processor: Processor = Processor::new(NAME).on_any(count).types([STEP, LAST]);
    let (request, runner) = processor.into_parts().expect("the processor is complete");
    (Definition { context: context::of(NAME), segments: 2, ..request.definition }, runner)
}

/// Runs processes until the run stops, and waits until all of them have expired.
pub(super) async fn feed(app: &Timers, mut rng: SimRng) {
    let (rng, id) = (&mut rng, context::of(NAME));
    for change in [Change::CreateContext(NAME.into()), Change::Create(Box::new(embedded().0))] {
        operators::propose(&app.run, rng, change, u64::MAX).await;
    }
    change(app, rng, StorageChange::Retain(id, Some(PERIOD.as_millis() as u64))).await;
    // The checks of other runs need the whole log.
    let drops = app.ask(rng, async |node| Ok(!node.state().safeguards.compaction.contexts.is_empty())).await;
    change(app, rng, StorageChange::Compaction(CompactionChange::DropStubs(id, drops))).await;
    join_all(["a", "b"].map(|sequence| live(app, rng.derive(sequence), sequence))).await;
    let has_expired =
        |state: &State| state.head(id).0 == 0 || state.storage.rules.none_before(id) > state.contexts[&id].appended;
    reach(app, rng, has_expired).await;
    change(app, rng, StorageChange::Retain(id, None)).await;
    change(app, rng, StorageChange::Compaction(CompactionChange::DropStubs(id, false))).await;
    reach(app, rng, |state| state.safeguards.compaction.step == Step::Idle).await;
}

/// Runs one process after the other in a sequence.
async fn live(app: &Timers, mut rng: SimRng, sequence: &str) {
    let (rng, context, own, mut steps) = (&mut rng, context::of(NAME), Some(format!("{NAME}/{sequence}")), 0);
    while steps > 0 || !app.run.stop.is_cancelled() {
        steps = if app.run.stop.is_cancelled() || rng.once_in(3) { 0 } else { steps + 1 };
        let (id, kind) = (rng.uuid(), if steps == 0 { LAST } else { STEP });
        let event = RawEvent { id, kind: kind.into(), stream: Some(sequence.into()), ..RawEvent::default() };
        let request = &Request { context, events: vec![event], ..Request::default() };
        app.ask(rng, |node| async move { super::timers::stored(node.append(request).await) }).await;
        app.erased.lock().insert(id);
        let head = reach(app, rng, |_| true).await.state().head(context);
        let node = reach(app, rng, |state| state.needed_by_processors(context).all(|(_, first)| first >= head)).await;
        if let Ok(log) = read_log(&node, context) {
            let records =
                log.iter().rev().filter(|it| it.event.stream == own).take_while(|it| it.event.kind != END_TYPE);
            let seen =
                Vec::from_iter(records.map(|it| Some(serde_json::from_slice::<Counted>(&it.event.data).ok()?.before)));
            let has_timer = node.state().timers.get(context, sequence).is_some();
            // A repetition is a new step if the first one was dropped.
            let is_right =
                seen.len() >= steps && (0..seen.len()).rev().map(Some).eq(seen.clone()) && has_timer == (steps > 0);
            let what = format!("after {steps} steps, process {sequence} has seen {seen:?}; has a timer: {has_timer}");
            app.cluster.monitor.report((!is_right).then(|| violation(what)));
        }
        sleep(rng.time(Duration::ZERO, 3 * PERIOD)).await;
    }
}

async fn change(app: &Timers, rng: &mut SimRng, change: StorageChange) {
    let change = &change;
    app.ask(rng, |node| async move { node.change_storage(change.clone()).await }).await;
}

/// Returns a node that is up to date, once its state is as wanted.
async fn reach(app: &Timers, rng: &mut SimRng, is_wanted: impl Fn(&State) -> bool) -> Cluster {
    loop {
        let node = app.ask(rng, async |node: Cluster| node.barrier().await.map(|_| node)).await;
        if is_wanted(&node.state()) {
            return node;
        }
        sleep(PERIOD / 5).await;
    }
}
