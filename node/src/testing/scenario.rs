//! Tests of one processor in the form given, when, then.

use std::{fmt::Debug, future::IntoFuture, time::Duration};

use evener_api::internal::Encoded;
use evener_core::events::{Criteria, append::Request};
use futures::future::BoxFuture;
use uuid::Uuid;

use crate::{
    Processor, RawEvent,
    api::DeadLetter,
    codes, engine,
    error::ApiError,
    event::Stored,
    handler::{Event, encode},
    node::Node,
    stores::EventStore,
};

/// The time between two looks at the processor.
const POLL: Duration = Duration::from_millis(50);
/// How long a processor may take for the events of a step, with all its retries.
const STEP_WAIT: Duration = Duration::from_secs(3_600);

/// A test of a processor on a node in memory. Awaiting it runs the processor and returns the [`ScenarioResult`].
///
/// An event that fails is retried until it is set aside for good, so run it with `#[tokio::test(start_paused = true)]`.
/// A paused clock makes database timeouts expire at once: if handlers use a database, leave the clock running, and
/// shorten their [retries](Processor::retry).
///
/// ```
/// use evener::{prelude::*, testing::Scenario};
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "order.placed.v1", key = order)]
/// struct Placed { order: u32, cents: i64 }
///
/// #[derive(Debug, PartialEq, Event, Serialize, Deserialize)]
/// #[event(name = "order.billed.v1", key = order)]
/// struct Billed { order: u32 }
///
/// async fn bill(Placed { order, cents }: Placed, emit: Emit) -> Result {
///     if cents < 0 {
///         return Err(Error::set_aside("a negative amount"));
///     }
///     emit.append("bills", [Billed { order }])
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// # tokio::time::pause();
/// Scenario::of(Processor::new("billing").on(bill))
///     .given("orders", [Placed { order: 1, cents: 100 }])
///     .when("orders", [Placed { order: 2, cents: -5 }, Placed { order: 3, cents: 80 }])
///     .await
///     .then_emitted([Billed { order: 3 }])
///     .then_set_aside("2", "a negative amount");
/// # }
/// ```
///
/// # Panics
/// If the node does not start, a given event is set aside or skipped, or a segment stalls.
#[must_use = "nothing runs until this is awaited"]
pub struct Scenario {
    processor: Processor,
    given: Vec<RawEvent>,
    /// Events, each time followed by a wait for timers.
    when: Vec<(Vec<RawEvent>, Duration)>,
}

/// What a processor did with the events of a [`Scenario::when`].
pub struct ScenarioResult {
    node: Node,
    emitted: Vec<Stored>,
    set_aside: Vec<DeadLetter>,
    skipped: u64,
}

impl Scenario {
    /// Begins a test of this processor.
    pub const fn of(processor: Processor) -> Self {
        Self { processor, given: Vec::new(), when: Vec::new() }
    }

    /// Adds events of a stream that are handled first. What they emit is not part of the outcome.
    pub fn given<E: Event>(mut self, stream: &str, events: impl IntoIterator<Item = E>) -> Self {
        self.given.extend(encoded(stream, events));
        self
    }

    /// Adds events of a stream that are appended once the given ones are handled.
    pub fn when<E: Event>(mut self, stream: &str, events: impl IntoIterator<Item = E>) -> Self {
        match self.when.last_mut() {
            Some((earlier, Duration::ZERO)) => earlier.extend(encoded(stream, events)),
            _ => self.when.push((encoded(stream, events), Duration::ZERO)),
        }
        self
    }

    /// Lets time pass for timers, once the events before are handled. Those that become due fire in their order, and
    /// their events are handled, and count as emitted. Recorded times advance too, and the test does not wait.
    pub fn advance(mut self, time: Duration) -> Self {
        self.when.push((Vec::new(), time));
        self
    }

    async fn run(self) -> Result<ScenarioResult, ApiError> {
        let node = Node::ephemeral().processor(self.processor).start().await?;
        let given = step(&node, self.given, Duration::ZERO).await?;
        assert!(given.set_aside.is_empty(), "a given event was set aside: {}", given.causes());
        assert!(given.skipped == 0, "a given event has failed and was skipped");
        let (mut result, mut emitted) = (ScenarioResult { emitted: Vec::new(), ..given }, Vec::new());
        for (events, time) in self.when {
            result = step(&node, events, time).await?;
            emitted.append(&mut result.emitted);
        }
        Ok(ScenarioResult { emitted, ..result })
    }
}

impl IntoFuture for Scenario {
    type Output = ScenarioResult;
    type IntoFuture = BoxFuture<'static, ScenarioResult>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { self.run().await.unwrap_or_else(|error| panic!("failed to run the scenario: {error}")) })
    }
}

impl ScenarioResult {
    /// Asserts that no event was set aside or skipped.
    #[track_caller]
    pub fn then_handled(&self) -> &Self {
        assert!(self.set_aside.is_empty(), "events were set aside: {}", self.causes());
        self.then_skipped(0)
    }

    /// Asserts that this many events have failed and were skipped.
    #[track_caller]
    pub fn then_skipped(&self, events: u64) -> &Self {
        assert!(self.skipped == events, "{} events were skipped, expected {events}", self.skipped);
        self
    }

    /// Asserts that the handlers emitted exactly these events of the types of `E`, in this order. Events that different
    /// sequences emit have no fixed order.
    #[track_caller]
    pub fn then_emitted<E: Event + Debug + PartialEq>(&self, events: impl IntoIterator<Item = E>) -> &Self {
        let of_type = self.emitted.iter().filter(|stored| E::READS.contains(&stored.event.kind.as_str()));
        let decode = |stored| Encoded::from(stored).decode::<E>().unwrap_or_else(|error| panic!("{error}"));
        let (emitted, expected): (Vec<E>, Vec<E>) = (of_type.flat_map(decode).collect(), events.into_iter().collect());
        assert!(emitted == expected, "emitted {emitted:?}, expected {expected:?}; set aside: {}", self.causes());
        self
    }

    /// Asserts that the sequence of this name was set aside, with this text in its cause.
    #[track_caller]
    pub fn then_set_aside(&self, sequence: &str, cause: &str) -> &Self {
        let is_meant = |aside: &DeadLetter| aside.sequence == sequence && aside.cause.contains(cause);
        let causes = self.causes();
        assert!(self.set_aside.iter().any(is_meant), "'{sequence}' is not set aside by '{cause}'; set aside: {causes}");
        self
    }

    /// Returns the node, which still runs the processor.
    #[must_use]
    pub const fn node(&self) -> &Node {
        &self.node
    }

    fn causes(&self) -> String {
        let causes: Vec<_> =
            self.set_aside.iter().map(|aside| format!("'{}': {}", aside.sequence, aside.cause)).collect();
        if causes.is_empty() { "nothing".to_owned() } else { causes.join("; ") }
    }
}

fn encoded<E: Event>(stream: &str, events: impl IntoIterator<Item = E>) -> Vec<RawEvent> {
    let raw = |event: E| {
        let raw = encode(&event, Uuid::now_v7(), "/evener/test", Some(stream));
        raw.unwrap_or_else(|error| panic!("failed to encode a {}: {error}", event.name()))
    };
    events.into_iter().map(raw).collect()
}

/// Appends events and advances the time of timers. Returns once no timer is due, and the only processor has handled all
/// events or set them aside for good.
async fn step(node: &Node, events: Vec<RawEvent>, mut time: Duration) -> Result<ScenarioResult, ApiError> {
    let cluster = &node.running().expect("the node runs in this process").cluster;
    let context = status(node).await?.context();
    let appended = EventStore::append(node, Request { context, events, ..Request::default() }).await?;
    let mut begun = tokio::time::Instant::now();
    loop {
        let (processor, now) = (status(node).await?, cluster.time_for_firing().unwrap_or_default());
        let (head, due) = cluster.with_state(|state, _| (state.head(context).0, state.timers.first_due()));
        let is_passed = processor.segments.iter().all(|segment| segment.token >= head);
        let is_idle = is_passed && processor.set_aside.dead == processor.set_aside.sequences;
        let wait = due.map_or(Duration::MAX, |due| due.since(now));
        if is_idle && !wait.is_zero() && !time.is_zero() {
            cluster.advance_time(wait.min(time));
            (time, begun) = (time.saturating_sub(wait), tokio::time::Instant::now());
        } else if is_idle && !wait.is_zero() {
            let emitted = node.read(Criteria::ANY).context(&context.to_string()).from(appended.next);
            let (emitted, set_aside) = (emitted.await?.events, node.dead_letters(processor.name).list().await?);
            return Ok(ScenarioResult { node: node.clone(), emitted, set_aside, skipped: processor.skipped });
        }
        let reason = processor.segments.iter().find_map(|segment| segment.reason.as_deref());
        assert!(
            begun.elapsed() < STEP_WAIT,
            "{} does not finish: {}",
            processor.name,
            reason.unwrap_or(processor.state.as_str())
        );
        // Retries wait ever longer.
        tokio::time::sleep(POLL.max(begun.elapsed() / 10)).await;
    }
}

async fn status(node: &Node) -> Result<engine::Processor, ApiError> {
    let first = node.get(engine::ask::Processors).await?.into_iter().next();
    first.ok_or_else(|| ApiError::new(&codes::BUG, "the node has not created the processor"))
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;
    use crate::prelude::*;

    #[derive(Debug, PartialEq, Event, Serialize, Deserialize)]
    #[event(name = "counted.v1", key = key)]
    struct Counted {
        key: u32,
        left: i32,
    }

    async fn count_down(Counted { key, left }: Counted, Attempt(attempt): Attempt, emit: Emit) -> Result {
        match left {
            ..0 => Err(Error::retry("it is negative")),
            2 if attempt < 3 => Err(Error::retry("not yet")),
            0 => Ok(()),
            100.. => Err(Error::skip("it is too large")),
            _ => emit.append("s", [Counted { key, left: left - 1 }]),
        }
    }

    fn scenario() -> Scenario {
        Scenario::of(Processor::new("p").context("c").on(count_down)).given("s", [Counted { key: 1, left: 1 }])
    }

    #[tokio::test(start_paused = true)]
    async fn the_outcome_has_all_that_follows_from_the_last_step_and_other_expectations_fail() {
        let outcome = scenario().when("s", [Counted { key: 2, left: 2 }, Counted { key: 3, left: -1 }]).await;
        outcome.then_emitted([1, 0].map(|left| Counted { key: 2, left })).then_set_aside("3", "negative");
        let wrong: [fn(&ScenarioResult) -> &ScenarioResult; 3] = [
            ScenarioResult::then_handled,
            |outcome| outcome.then_emitted([Counted { key: 2, left: 1 }]),
            |outcome| outcome.then_set_aside("2", ""),
        ];
        assert!(wrong.iter().all(|then| catch_unwind(AssertUnwindSafe(|| then(&outcome))).is_err()));
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "1 events were skipped, expected 0")]
    async fn a_skipped_event_is_not_handled() {
        scenario().when("s", [Counted { key: 4, left: 100 }]).await.then_skipped(1).then_handled();
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "a given event was set aside: '4': it is negative")]
    async fn a_given_event_must_be_handled() {
        scenario().given("s", [Counted { key: 4, left: -1 }]).await;
    }
}
