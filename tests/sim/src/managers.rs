//! A process manager that counts the events of each sequence, and sets a timer for each. Its second version adds a
//! type, whose earlier events it gets after its promotion.

use std::{collections::BTreeMap, time::Duration};

use evener::{
    Aggregate, Emit, Error, Event, FromDelivery, Process, Processor, RawEvent, Result, Timer,
    handler::{Delivery, Raw},
    internal::actors::Embedded,
};
use evener_cluster::Cluster;
use evener_core::{
    command::{Change, Command, Outcome, WorkerChange},
    events::{append::Request, context},
    processor::{Definition, version::Promote},
};
use evener_store::index::{Listed, Listing};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{behaviour, client::read_log, fault_kind::FaultKind, operators, sim_rng::SimRng, timers::Timers};

/// The name of the processor, and of its context.
const NAME: &str = "counting";
pub(super) const VERSIONS: [&str; 2] = [NAME, "counting@2"];
/// The type that the second version adds.
const LEAP: &str = "leap";
const STEP: &str = "step";
const ECHO: &str = "echo";

#[derive(Debug, PartialEq, Event, Serialize, Deserialize)]
#[event(name = "counted")]
struct Counted {
    /// The position of the event that was handled.
    cause: u64,
    /// The count that the handler saw.
    before: u64,
}

#[derive(Default)]
struct Count(u64);

impl Aggregate for Count {
    type Event = Counted;

    fn evolve(&mut self, _: Counted) {
        self.0 += 1;
    }
}

struct Call(Delivery);

impl<S> FromDelivery<S> for Call {
    fn from_delivery(delivery: &Delivery, _: &S) -> Result<Self> {
        Ok(Self(delivery.clone()))
    }
}

/// Records before it may fail: a failed attempt must leave nothing.
async fn count(_: Raw, Call(delivery): Call, mut count: Process<Count>, emit: Emit) -> Result {
    let cause = delivery.stored.position.0;
    count.record(Counted { cause, before: count.0 })?;
    let echo = RawEvent { kind: ECHO.into(), key: Some(cause.to_string()), ..RawEvent::default() };
    emit.timer(Timer::raw_after(cause.to_string(), Duration::from_millis(cause % 7 * 100), echo))?;
    let (duration, fails) = behaviour::of(&delivery, 0);
    sleep(duration).await;
    let fails = fails.max(u64::from(cause.is_multiple_of(23)));
    if u64::from(delivery.attempt) <= fails { Err(Error::retry("it fails at first")) } else { Ok(()) }
}

pub(super) fn embedded(version: u32) -> Embedded {
    let types = [STEP, LEAP].into_iter().take(version as usize);
    let processor: Processor = Processor::new(NAME).on_any(count).version(version).types(types);
    let processor = processor.retry(Duration::from_millis(200), Duration::from_secs(1), 10);
    let (request, runner) = processor.into_parts().expect("the processor is complete");
    (Definition { context: context::of(NAME), segments: 2, ..request.definition }, runner)
}

/// Appends runs of events of one sequence until the run stops, and waits until they are handled.
pub(super) async fn feed(app: &Timers, mut rng: SimRng) {
    for change in [Change::CreateContext(NAME.into()), Change::Create(Box::new(embedded(1).0))] {
        operators::propose(&app.run, &mut rng, change, u64::MAX).await;
    }
    let (mut steps, mut runs_to_promotion) = (0, rng.between(1, 12));
    while !app.run.stop.is_cancelled() {
        // In sequences of their own, because they are handled after later events.
        let kind = if runs_to_promotion > 0 && rng.once_in(3) { LEAP } else { STEP };
        let is_slow = kind == STEP && app.run.skews.contains(&FaultKind::SlowKey) && rng.once_in(5);
        let prefix = if is_slow { behaviour::SLOW } else { "" };
        let stream = Some(format!("{prefix}{kind}-{}", rng.between(0, 5)));
        let step = |_| RawEvent { id: rng.uuid(), kind: kind.into(), stream: stream.clone(), ..RawEvent::default() };
        let request = &Request { context: context::of(NAME), events: (0..3).map(step).collect(), ..Request::default() };
        app.ask(&mut rng, |node| async move { node.append(request).await }).await;
        steps += request.events.len();
        if runs_to_promotion == 1 {
            promote(app, &mut rng).await;
        }
        runs_to_promotion = runs_to_promotion.saturating_sub(1);
        if rng.once_in(15) {
            let change = rng.pick(&[Change::Split(NAME.into(), None), Change::Merge(NAME.into(), None)]);
            operators::propose(&app.run, &mut rng, change, 1).await;
        }
        sleep(rng.time(Duration::ZERO, Duration::from_millis(1_500))).await;
    }
    if runs_to_promotion > 0 {
        promote(app, &mut rng).await;
    }
    let counted = |node: Cluster| async move {
        node.barrier().await?;
        let types = node.list_names(&listing(Listed::Types)).await?;
        Ok(types.iter().find(|(kind, _)| kind == "counted").map_or(0, |(_, count)| *count as usize))
    };
    while app.ask(&mut rng, counted).await < steps {
        sleep(Duration::from_millis(200)).await;
    }
}

/// Promotes the second version once the first has passed all events of the added type, and has it handle them.
async fn promote(app: &Timers, rng: &mut SimRng) {
    let passed = |node: Cluster| async move {
        node.barrier().await?;
        Ok(node.with_state(|state, _| (state.processor(NAME).and_then(|it| it.low()), state.head(context::of(NAME)))))
    };
    let (_, head) = app.ask(rng, passed).await;
    while app.ask(rng, passed).await.0 < Some(head) {
        sleep(Duration::from_millis(200)).await;
    }
    operators::propose(&app.run, rng, Change::Create(Box::new(embedded(2).0)), u64::MAX).await;
    let handle_added = |node: Cluster| async move {
        node.barrier().await?;
        let id = node.state().id_of(VERSIONS[1]).unwrap_or_default();
        node.propose_all(&[Command::Workers(WorkerChange::HandleAdded(id))]).await
    };
    app.ask(rng, handle_added).await;
    // It is refused while the first version has dead letters.
    let promote = Change::Promote(VERSIONS[1].into(), Promote::default());
    while !matches!(operators::propose(&app.run, rng, promote.clone(), u64::MAX).await, Some(Outcome::Changed(_))) {
        sleep(Duration::from_millis(200)).await;
    }
}

fn listing(listed: Listed) -> Listing {
    Listing { context: context::of(NAME), listed, prefix: String::new(), after: None, limit: 100 }
}

/// Checks a node of a cluster that has settled: each sequence has counted each of its events once and in order, each
/// timer has fired once or is pending, and the list of streams agrees with the log.
pub(super) async fn check(node: &Cluster) -> std::result::Result<(), String> {
    if node.state().processor(NAME).is_none() {
        return Ok(());
    }
    let log = read_log(node, context::of(NAME))?;
    let (mut expected, mut recorded) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<Counted>>::new());
    for it in &log {
        let (stream, cause) = (it.event.stream.clone().unwrap_or_default(), it.position.0);
        if [STEP, LEAP].contains(&it.event.kind.as_str()) {
            let counts = expected.entry(format!("{NAME}/{stream}")).or_default();
            counts.push(Counted { cause, before: counts.len() as u64 });
            let key = cause.to_string();
            let fired = log.iter().filter(|it| it.event.kind == ECHO && it.event.key.as_ref() == Some(&key)).count();
            if fired + usize::from(node.state().timers.get(context::of(NAME), &key).is_some()) != 1 {
                return Err(format!("the timer that a handler set at {cause} has fired {fired} times"));
            }
        } else if it.event.kind != ECHO {
            recorded.entry(stream).or_default().extend(serde_json::from_slice(&it.event.data).ok());
        }
    }
    if let Some(stream) = expected.keys().find(|stream| recorded.get(*stream) != expected.get(*stream)) {
        return Err(format!("{stream} has {:?} instead of {:?}", recorded.get(stream), expected[stream]));
    }
    let revisions = BTreeMap::from_iter(log.iter().filter_map(|it| Some((it.event.stream.clone()?, it.revision?.0))));
    match node.list_names(&listing(Listed::Streams)).await.map_err(|error| error.message)? {
        listed if listed.iter().cloned().eq(revisions) => Ok(()),
        listed => Err(format!("node {} lists other streams than its log has: {listed:?}", node.me())),
    }
}
