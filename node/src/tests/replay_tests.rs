//! A reset of a processor with hooks, as a program uses it.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use super::Node;
use crate::{ResetAt, ResetRequest, codes, prelude::*};

#[derive(Debug, Event, Serialize, Deserialize)]
#[event(name = "order.paid.v1", key = order)]
struct Paid {
    order: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Why {
    why: String,
}

/// What happened, in order.
#[derive(Clone, Default)]
struct Story {
    lines: Arc<Mutex<Vec<String>>>,
    /// How often the hook before a replay fails.
    failures: Arc<AtomicU32>,
}

impl Story {
    fn push(&self, line: String) {
        self.lines.lock().unwrap().push(line);
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.lines.lock().unwrap())
    }
}

async fn count(
    paid: Paid,
    Replaying(replaying): Replaying,
    ReplayContext(why): ReplayContext<Why>,
    State(story): State<Story>,
) {
    let why = why.map(|why: Why| why.why);
    story.push(format!("count {} {replaying} {why:?}", paid.order));
}

async fn mail(paid: Paid, State(story): State<Story>) {
    story.push(format!("mail {}", paid.order));
}

async fn clear(reset: Reset, State(story): State<Story>) -> Result {
    if story.failures.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok() {
        return Err(Error::retry("the database is down"));
    }
    story.push(format!("clear {} {:?}", reset.generation(), reset.context::<Why>()?));
    Ok(())
}

async fn finish(_: Reset, State(story): State<Story>) {
    story.push("finish".into());
}

async fn set_up() -> (Node, Story) {
    let story = Story::default();
    let processor = Processor::new("totals").on(count).on(mail).no_replay().segments(1);
    let processor = processor.before_replay(clear).after_replay(finish).with_state(story.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("a", [Paid { order: 1 }, Paid { order: 2 }]).await.unwrap();
    node.caught_up("totals").await.unwrap();
    assert_eq!(story.take(), ["count 1 false None", "mail 1", "count 2 false None", "mail 2"]);
    (node, story)
}

async fn ended(node: &Node) {
    loop {
        let status = node.processor("totals").status().await.unwrap();
        if status.replay.is_some_and(|replay| replay.phase == "ended") {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn hooks_run_around_a_replay_and_some_handlers_are_excluded() {
    let (node, story) = set_up().await;
    let request = ResetRequest::to(ResetAt::Beginning).with_context(serde_json::json!({"why": "new column"}));
    node.processor("totals").because("test").reset(request).await.unwrap();
    ended(&node).await;
    node.append("a", [Paid { order: 3 }]).await.unwrap();
    node.caught_up("totals").await.unwrap();
    assert_eq!(
        story.take(),
        [
            r#"clear 1 Some(Why { why: "new column" })"#,
            r#"count 1 true Some("new column")"#,
            r#"count 2 true Some("new column")"#,
            "finish",
            "count 3 false None",
            "mail 3",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn nothing_is_handled_until_the_before_replay_hook_succeeds() {
    let (node, story) = set_up().await;
    story.failures.store(3, SeqCst);
    node.processor("totals").reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    let status = loop {
        let status = node.processor("totals").status().await.unwrap();
        if status.state == "stalled" {
            break status;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    };
    let reason = status.segments[0].reason.as_deref().unwrap_or_default();
    assert!(reason.contains("the `before_replay` hook failed") && reason.contains("the database is down"));
    assert_eq!(status.replay.map(|replay| replay.phase), Some("preparing".into()));
    assert_eq!(story.take(), [""; 0], "nothing was handled");
    ended(&node).await;
    assert_eq!(story.take(), ["clear 1 None", "count 1 true None", "count 2 true None", "finish"]);
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_panics_is_run_again() {
    async fn panics_once(_: Reset, State(story): State<Story>) {
        assert!(story.failures.swap(1, SeqCst) == 1, "planned");
    }
    let story = Story::default();
    let processor = Processor::new("totals").on(count).before_replay(panics_once).with_state(story.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("a", [Paid { order: 1 }]).await.unwrap();
    node.caught_up("totals").await.unwrap();
    node.processor("totals").reset(ResetRequest::to(ResetAt::Position(0))).await.unwrap();
    ended(&node).await;
    assert_eq!(story.take(), ["count 1 false None", "count 1 true None"]);
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_of_a_reset_counts_events_and_changes_nothing() {
    let (node, story) = set_up().await;
    let what = crate::api::What::Reset("totals".into(), ResetRequest::to(ResetAt::Position(1)));
    let change = crate::api::Change { dry_run: true, ..crate::api::Change::new(what) };
    let trial = node.get(change).await.unwrap().outcome;
    assert!(trial.why.unwrap().starts_with("it would handle 1 event again; nothing was changed; every event"));
    assert!(node.processor("totals").status().await.unwrap().replay.is_none());
    let error = node.processor("totals").reset(ResetRequest::to(ResetAt::Position(3))).await.unwrap_err();
    assert!(error.message.contains("beyond the head, 2"), "{error}");
    let error = node.processor("other").reset(ResetRequest::to(ResetAt::Head)).await.unwrap_err();
    assert!(error.is(&codes::UNKNOWN_PROCESSOR), "{error}");
    assert_eq!(story.take(), [""; 0]);
}

#[test]
fn no_replay_needs_a_handler_before_it() {
    let error = Processor::<Story>::new("p").no_replay().on(mail).with_state(Story::default()).into_parts().err();
    assert!(error.unwrap().to_string().contains("before its first handler"));
}

/// Returns the batches that a processor gets if three replayed events and two new ones are ready together.
async fn batches_across_the_end_of_a_replay(adapt: fn(Processor<Story>) -> Processor<Story>) -> Vec<String> {
    async fn record(batch: Batch<Paid>, State(story): State<Story>) {
        let events: Vec<_> = batch.iter().map(|paid| format!("{} {}", paid.event.order, paid.replaying)).collect();
        story.push(events.join(", "));
    }
    let story = Story::default();
    let processor = adapt(Processor::new("totals").segments(1).on_batch(record)).with_state(story.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("a", (1..4).map(|order| Paid { order })).await.unwrap();
    node.caught_up("totals").await.unwrap();
    assert_eq!(story.take(), ["1 false, 2 false, 3 false"]);
    let totals = node.processor("totals");
    totals.pause().await.unwrap();
    node.append("a", (4..6).map(|order| Paid { order })).await.unwrap();
    totals.reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    totals.resume().await.unwrap();
    node.caught_up("totals").await.unwrap();
    story.take()
}

#[tokio::test(start_paused = true)]
async fn each_event_of_a_batch_says_whether_it_is_replayed() {
    let batches = batches_across_the_end_of_a_replay(|processor| processor).await;
    assert_eq!(batches, ["1 true, 2 true, 3 true", "4 false, 5 false"]);
}

#[tokio::test(start_paused = true)]
async fn batches_without_replays_resume_with_the_first_new_event() {
    assert_eq!(batches_across_the_end_of_a_replay(Processor::no_replay).await, ["4 false, 5 false"]);
}

#[tokio::test(start_paused = true)]
async fn the_context_of_a_replay_survives_a_split_and_a_merge() {
    let story = Story::default();
    let slow = async |_: Paid| tokio::time::sleep(100.millis()).await;
    let processor = Processor::new("totals").segments(1).on(slow).on(count).with_state(story.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("a", (100..300).map(|order| Paid { order })).await.unwrap();
    node.caught_up("totals").await.unwrap();
    story.take();
    let (totals, mut lines) = (node.processor("totals"), Vec::new());
    let mut replays_with = async |segments: usize| {
        tokio::time::sleep(1_000.millis()).await;
        let (status, new) = (totals.status().await.unwrap(), story.take());
        assert_eq!((status.state.as_str(), status.segments.len(), new.is_empty()), ("replaying", segments, false));
        lines.extend(new);
    };
    totals.reset(ResetRequest::to(ResetAt::Beginning).with_context(serde_json::json!({"why": "bug"}))).await.unwrap();
    node.append("a", (300..310).map(|order| Paid { order })).await.unwrap();
    replays_with(1).await;
    totals.split(None).await.unwrap();
    replays_with(2).await;
    totals.merge(None).await.unwrap();
    replays_with(1).await;
    node.caught_up("totals").await.unwrap();
    lines.extend(story.take());
    lines.sort();
    let line = |order| format!("count {order} {} {:?}", order < 300, (order < 300).then_some("bug"));
    assert_eq!(lines, (100..310).map(line).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_processor_that_starts_at_a_time_handles_the_later_events_and_none_as_a_replay() {
    let (story, time) = (Story::default(), Arc::new(Mutex::new(None)));
    let (state, start) = (story.clone(), time.clone());
    let program = move |node: super::NodeBuilder| match start.lock().unwrap().clone() {
        Some(time) => node.processor(Processor::new("p").on(count).start(Start::Time(time)).with_state(state.clone())),
        None => node,
    };
    let mut cluster = crate::testing::TestCluster::start(1, program).await.unwrap();
    for order in 0..3 {
        tokio::time::sleep(10.secs()).await;
        cluster.node(1).append("orders", [Paid { order }]).await.unwrap();
    }
    let second = cluster.node(1).read(Criteria::ANY).await.unwrap().events[1].recorded;
    *time.lock().unwrap() = Some(evener_api::internal::text::describe::time_text(second));
    cluster.crash(1).await;
    cluster.restart(1).await.unwrap();
    cluster.node(1).caught_up("p").await.unwrap();
    let mut lines = story.take();
    lines.sort();
    assert_eq!(lines, ["count 1 false None", "count 2 false None"]);
}

#[tokio::test(start_paused = true)]
async fn p5_a_reset_waits_for_a_slow_handler_before_its_hook_runs() {
    async fn slow(_: Paid, State(story): State<Story>) {
        story.push("begin".into());
        tokio::time::sleep(60.secs()).await;
    }
    let story = Story::default();
    let processor = Processor::new("totals").on(slow).no_replay().on(count).before_replay(clear).no_deadline();
    let node = Node::ephemeral().processor(processor.with_state(story.clone())).start().await.unwrap();
    node.append("a", [Paid { order: 1 }]).await.unwrap();
    tokio::time::sleep(10.secs()).await;
    let waiting = node.processor("totals").reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    assert!(waiting.why.unwrap().contains("once the running handlers on"));
    node.caught_up("totals").await.unwrap();
    assert_eq!(story.take(), ["begin", "count 1 false None", "clear 1 None", "count 1 true None"]);
}

#[tokio::test(start_paused = true)]
async fn a_reset_as_new_runs_the_hooks_and_all_handlers() {
    let (node, story) = set_up().await;
    let as_new = crate::ResetOptions::default().as_new();
    node.processor("totals").reset_with(ResetRequest::to(ResetAt::Position(1)), as_new).await.unwrap();
    ended(&node).await;
    assert_eq!(story.take(), ["clear 1 None", "count 2 false None", "mail 2", "finish"]);
}
