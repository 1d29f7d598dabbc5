//! Web requests. Each is sent twice with one idempotency key, and waits for a processor that emits to another context.

use std::{cell::RefCell, collections::BTreeSet, time::Duration};

use evener::{
    Attempt, Emit, Error, Processor, RawEvent, Result, codes,
    engine::{self, Ask, AwaitHandled, FindDecision, ShowTree, TimedAppend, What, ask},
    error::ApiError,
    handler::Raw,
    internal::actors::Embedded,
};
use evener_core::{
    command::Change,
    common::{FeatureLevel, Position},
    events::{
        append::{Condition, Request},
        context,
        timer::TimerChange,
    },
    processor::{Definition, scale::Scale},
};
use tokio::time::{sleep, timeout};

use super::{client::read_log, machine::Process, operators, sim_rng::SimRng, timers::Timers};

/// The name of the processor, and of its context.
pub(super) const NAME: &str = "publishing";
const PUBLIC: &str = "public";
/// The context in which a decision with events races with one that only changes timers.
const RACED: &str = "raced";
const KINDS: [&str; 4] = ["plain", "published", "skipped", "failing"];

thread_local! {
    /// The events whose handler has succeeded. A run has one thread.
    static HANDLED: RefCell<BTreeSet<Position>> = RefCell::default();
}

async fn publish(stored: Raw, Attempt(attempt): Attempt, emit: Emit) -> Result {
    sleep(Duration::from_millis(stored.position.0 % 5 * 30)).await;
    match stored.event.kind.as_str() {
        "skipped" => return Err(Error::skip("it is not wanted")),
        "failing" if attempt == 1 => return Err(Error::retry("it fails at first")),
        "plain" => {}
        _ => emit.append_raw([RawEvent { kind: PUBLIC.into(), source: "/own".into(), ..RawEvent::default() }]),
    }
    HANDLED.with_borrow_mut(|handled| handled.insert(stored.position));
    Ok(())
}

pub(super) fn embedded() -> Embedded {
    let processor: Processor = Processor::new(NAME).context(NAME).on_any(publish);
    let processor = processor.retry(Duration::from_millis(200), Duration::from_secs(1), 10);
    let (request, runner) = processor.into_parts().expect("the processor is complete");
    (Definition { segments: 2, ..request.definition }, runner)
}

/// Sends requests until the run stops.
pub(super) async fn feed(app: &Timers, mut rng: SimRng) {
    HANDLED.take();
    for name in [NAME, PUBLIC, RACED] {
        operators::propose(&app.run, &mut rng, Change::CreateContext(name.into()), u64::MAX).await;
    }
    let mut create = engine::Change::from(What::Create(Box::new(embedded().0.into())));
    (create.emit_to, create.operation) = (Some(PUBLIC.into()), rng.uuid());
    while send(app, &mut rng, create.clone()).await.is_err() {}
    if app.run.is_automatic && guards_keys(app) {
        operators::propose(&app.run, &mut rng, Change::Scale(NAME.into(), Some(Scale::AUTOMATIC)), u64::MAX).await;
    }
    for nth in (0..).take_while(|_| !app.run.stop.is_cancelled()) {
        let kind = rng.pick(&KINDS);
        let [one, other] = [(); 2].map(|()| request(app, SimRng::new(rng.number()), nth, kind));
        assert_eq!(tokio::join!(biased; one, other), (nth, nth), "each key has one decision");
        if guards_keys(app) {
            let [one, other] = [true, false].map(|has_event| race(app, SimRng::new(rng.number()), nth, has_event));
            let (one, other) = tokio::join!(biased; one, other);
            assert!(!(one && other), "the key {nth} has both an event and a change of timers");
        }
        sleep(rng.time(Duration::ZERO, Duration::from_secs(1))).await;
    }
}

/// Decides, waits until the event is handled or skipped, and returns its position.
async fn request(app: &Timers, mut rng: SimRng, nth: u64, kind: &str) -> u64 {
    let (mut find, mut wait) = (FindDecision::default(), AwaitHandled::default());
    (find.context, find.key, wait.context, wait.name) =
        (Some(NAME.into()), nth.to_string(), Some(NAME.into()), NAME.into());
    find.fingerprint = Some(kind.into());
    (wait.first, wait.next) = loop {
        let Ok(found) = send(app, &mut rng, find.clone()).await else { continue };
        if found.decided {
            break (found.first, found.next);
        }
        let conditions = vec![Condition { criteria: found.criteria(), marker: Position(found.next) }];
        let (id, kind, key) = (rng.uuid(), kind.into(), Some(nth.to_string()));
        let events = vec![RawEvent { id, kind, key, source: "/web".into(), tags: found.tags, ..RawEvent::default() }];
        let append = Request { context: context::of(NAME), conditions, events, ..Request::default() };
        if let Ok(appended) = send(app, &mut rng, ask::Append(append)).await {
            break (appended.first.0, appended.next.0);
        }
    };
    loop {
        match send(app, &mut rng, wait.clone()).await {
            Ok(state) if state.handled => {
                assert!(HANDLED.with_borrow(|it| it.contains(&Position(wait.first))), "{kind} {nth} is not handled");
                return wait.first;
            }
            Err(error) if error.is(&codes::HANDLING_FAILED) && kind != "failing" => {
                assert_eq!(kind, "skipped", "{error}");
                return wait.first;
            }
            _ => {}
        }
    }
}

/// Returns whether the log compares the keys of events with those of timers.
fn guards_keys(app: &Timers) -> bool {
    let levels = app.run.machines.iter().filter_map(|it| it.process()).map(|it| it.cluster.state().level);
    levels.min() >= Some(FeatureLevel::SAFE_DEFAULTS)
}

/// Decides with an event, or else only changes timers, and returns whether that is stored.
async fn race(app: &Timers, mut rng: SimRng, nth: u64, has_event: bool) -> bool {
    let mut find = FindDecision::default();
    (find.context, find.key, find.fingerprint) = (Some(RACED.into()), nth.to_string(), Some(has_event.to_string()));
    loop {
        let found = match send(app, &mut rng, find.clone()).await {
            Ok(found) if found.decided => return true,
            Ok(found) => found,
            Err(error) if error.is(&codes::OTHER_DECISION) => return false,
            Err(_) => continue,
        };
        let conditions = vec![Condition { criteria: found.criteria(), marker: Position(found.next) }];
        let append =
            Request { context: context::of(RACED), request: found.request_id, conditions, ..Request::default() };
        let is_stored = if has_event {
            let (id, kind, source) = (rng.uuid(), RACED.into(), "/web".into());
            let events = vec![RawEvent { id, kind, source, tags: found.tags, ..RawEvent::default() }];
            send(app, &mut rng, ask::Append(Request { events, ..append })).await.is_ok()
        } else {
            let timers = Vec::from_iter(found.fingerprint_timer.map(|key| TimerChange::new(key, None)));
            send(app, &mut rng, TimedAppend { append, timers }).await.is_ok()
        };
        if is_stored {
            return true;
        }
    }
}

/// Sends a request to random nodes until one answers.
async fn send<A: Ask + Clone>(app: &Timers, rng: &mut SimRng, request: A) -> Result<A::Reply, ApiError> {
    loop {
        sleep(rng.time(Duration::ZERO, Duration::from_millis(100))).await;
        let Some(process) = rng.pick(&app.run.machines).process() else { continue };
        let asking = timeout(Duration::from_secs(3), request.clone().send(&process.engine));
        if let Some(Ok(answer)) = process.killed.run_until_cancelled(asking).await {
            return answer;
        }
    }
}

/// Checks a node of a cluster that has settled: each event was published once or not at all, and its tree shows that.
pub(super) async fn check(process: &Process) -> Result<(), String> {
    let (mut request, mut published) = (ShowTree::default(), 0);
    for it in read_log(&process.cluster, context::of(NAME))? {
        (request.context, request.position) = (Some(NAME.into()), it.position.0);
        let tree = request.clone().send(&process.engine).await.map_err(|error| error.message)?;
        let effects = usize::from(matches!(it.event.kind.as_str(), "published" | "failing"));
        if tree.events.len() != 1 + effects || it.event.key != Some(it.position.to_string()) {
            return Err(format!("request {:?} has the tree {tree:?}", it.event.key));
        }
        published += effects;
    }
    match read_log(&process.cluster, context::of(PUBLIC))?.len() {
        stored if stored == published => Ok(()),
        stored => Err(format!("{stored} events were published instead of {published}")),
    }
}
