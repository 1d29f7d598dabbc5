//! Process managers, and the lists in which their streams appear.

use std::time::Duration;

use futures::TryStreamExt;
use serde::{Deserialize, Serialize};

use crate::{
    Aggregate, Attempt, Component, Criteria, Emit, Error, Event, LogEvent, Node, Process, Processor, Promotion,
    ResetAt, ResetRequest, Result, Snapshots, Timer, codes, engine::ListStreams, testing::Scenario,
};

#[derive(Clone, Debug, PartialEq, Event, Serialize, Deserialize)]
#[event(name = "stepped", key = walker)]
struct Stepped {
    walker: u32,
    step: u32,
}

#[derive(Clone, Debug, PartialEq, Event, Serialize, Deserialize)]
#[event(name = "counted")]
struct Counted {
    step: u32,
    before: u32,
}

#[derive(Default, Serialize, Deserialize)]
struct Count(u32);

impl Aggregate for Count {
    type Event = Counted;
    const SNAPSHOTS: Snapshots<Self> = Snapshots::named("count.v1");

    fn evolve(&mut self, _: Counted) {
        self.0 += 1;
    }
}

/// Records before it may fail: a failed attempt must leave nothing.
async fn count(Stepped { step, .. }: Stepped, mut count: Process<Count>, Attempt(attempt): Attempt) -> Result {
    count.record(Counted { step, before: count.0 })?;
    if step % 50 == 7 && attempt == 1 { Err(Error::retry("it fails at first")) } else { Ok(()) }
}

fn counter() -> Processor {
    Processor::new("counter").on(count).segments(2).retry(Duration::from_millis(1), Duration::from_millis(1), 3)
}

async fn walk(node: &Node, steps: std::ops::Range<u32>) {
    let events = steps.flat_map(|step| (0..3).map(move |walker| Stepped { walker, step }));
    node.append("walks", events).await.unwrap();
}

async fn counted(node: &Node, stream: &str, expected: usize) -> Vec<(u32, u32)> {
    for _ in 0..6_000 {
        let events = node.read(Criteria::ANY).stream(stream).await.unwrap().events;
        if events.len() >= expected {
            let decoded = events.iter().map(|it| serde_json::from_slice::<Counted>(&it.event.data).unwrap());
            return decoded.map(|it| (it.step, it.before)).collect();
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{stream} has fewer than {expected} events");
}

fn in_order(steps: u32) -> Vec<(u32, u32)> {
    (0..steps).map(|step| (step, step)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_manager_reads_its_own_writes_through_retries_and_splits() {
    let by_function = counter().sequence_by("walker", |event: &LogEvent| event.key().map(String::from));
    for processor in [counter(), counter().concurrency(4), by_function] {
        let node = Node::ephemeral().processor(processor).start().await.unwrap();
        walk(&node, 0..150).await;
        counted(&node, "counter/0", 20).await;
        node.processor("counter").split(None).await.unwrap();
        walk(&node, 150..200).await;
        for walker in 0..3 {
            assert_eq!(counted(&node, &format!("counter/{walker}"), 200).await, in_order(200));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_replay_and_the_next_version_leave_the_state_as_it_is() {
    let node = Node::ephemeral().processor(counter().emit_in_replay()).processor(counter().version(2));
    let node = node.start().await.unwrap();
    walk(&node, 0..5).await;
    node.caught_up("counter").await.unwrap();
    node.processor("counter").reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    walk(&node, 5..6).await;
    node.caught_up("counter").await.unwrap();
    node.caught_up("counter@2").await.unwrap();
    node.processor("counter").promote(Promotion::default()).await.unwrap();
    walk(&node, 6..10).await;
    assert_eq!(counted(&node, "counter/1", 10).await, in_order(10));
}

#[tokio::test(start_paused = true)]
async fn handlers_of_one_event_share_the_state_and_components_have_their_own() {
    let processor = Processor::new("p").component(Component::new("a").on(count).on(count));
    let node = Node::ephemeral().processor(processor.component(Component::new("b").on(count))).start().await.unwrap();
    walk(&node, 0..2).await;
    assert_eq!(counted(&node, "p/a/2", 4).await, [(0, 0), (0, 1), (1, 2), (1, 3)]);
    node.caught_up("p").await.unwrap();

    let streams: Vec<_> = node.streams("p/b").map_ok(|it| (it.stream, it.revision)).try_collect().await.unwrap();
    assert_eq!(streams, [0, 1, 2].map(|walker| (format!("p/b/{walker}"), 1)));
    let types: Vec<_> = node.types("").map_ok(|it| (it.kind, it.count)).try_collect().await.unwrap();
    assert_eq!(types, [("counted".to_owned(), 18), ("stepped".to_owned(), 6)]);
}

#[tokio::test(start_paused = true)]
async fn a_scenario_runs_a_manager_with_timers() {
    async fn remind(Stepped { walker, step }: Stepped, mut count: Process<Count>, emit: Emit) -> Result {
        count.record(Counted { step, before: count.0 })?;
        let again = Timer::after(count.stream(), Duration::from_secs(3_600), "walks", Stepped { walker, step: 9 });
        if count.0 < 2 { emit.timer(again) } else { Ok(()) }
    }
    let scenario = Scenario::of(Processor::new("reminders").on(remind)).when("walks", [Stepped { walker: 1, step: 0 }]);
    let expected = [Counted { step: 0, before: 0 }, Counted { step: 9, before: 1 }];
    scenario.advance(Duration::from_secs(9_000)).await.then_emitted(expected);
}

#[tokio::test(start_paused = true)]
async fn p10_a_page_of_names_has_a_limit_and_a_listing_continues_beyond_it() {
    let node = Node::ephemeral().start().await.unwrap();
    for nth in 0..1_001 {
        node.append(format!("s-{nth:04}"), [Counted { step: 0, before: 0 }]).await.unwrap();
    }
    let mut request = ListStreams::default();
    assert_eq!(node.get(request.clone()).await.unwrap().next.as_deref(), Some("s-0099"));
    for limit in [0, 1_001] {
        request.limit = Some(limit);
        assert!(node.get(request.clone()).await.unwrap_err().message.contains("names_page_max"));
    }
    assert_eq!(node.streams("").try_collect::<Vec<_>>().await.unwrap().len(), 1_001);
    node.timer(Timer::cancel("k")).await.unwrap();
    for hidden in ["missing", "2"] {
        assert!(node.context(hidden).streams("").try_next().await.unwrap_err().is(&codes::UNKNOWN_CONTEXT));
    }
}

#[tokio::test(start_paused = true)]
async fn a_manager_that_waits_behind_a_refused_dead_letter_can_be_reset() {
    async fn refuse(Stepped { walker, step }: Stepped, mut count: Process<Count>) -> Result {
        if walker < 2 {
            Err(Error::set_aside("it is refused"))
        } else {
            count.record(Counted { step, before: count.0 })
        }
    }
    let node = Node::ephemeral().processor(Processor::new("p").on(refuse).segments(1)).start().await.unwrap();
    let cluster = node.running().unwrap().cluster.clone();
    let limits = evener_core::common::Limits { sequences_max: 1, ..cluster.state().limits };
    let change = evener_core::command::Change::SetLimits(limits);
    let set = evener_core::command::Operate { operation: uuid::Uuid::nil(), principal: None, reason: None, change };
    cluster.propose(evener_core::command::Command::Operate(set)).await.unwrap();
    node.append("walks", [Stepped { walker: 0, step: 0 }]).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    node.append("walks", [(1, 0), (2, 0), (2, 1)].map(|(walker, step)| Stepped { walker, step })).await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    let begun = tokio::time::Instant::now();
    node.processor("p").reset(ResetRequest::to(ResetAt::Head)).await.unwrap();
    super::passed(&node, "p").await;
    assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
}
