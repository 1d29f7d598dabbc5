//! Causes and effects, also across contexts and skipped time.

use std::time::Duration;

use crate::{
    RawEvent, ResetAt, ResetRequest, Timer, codes,
    engine::{Erase, EventTree, FindEvent, ShowTree, TREE_CAUSES_MAX, TREE_EFFECTS_MAX, TreeEvent},
    prelude::*,
    testing::TestCluster,
};

const DAY: Duration = Duration::from_secs(86_400);

fn event(kind: &str) -> RawEvent {
    RawEvent { kind: kind.into(), stream: Some(kind.into()), ..RawEvent::default() }
}

fn named(kind: &str, source: &str, id: &str) -> RawEvent {
    let uuid = crate::cloudevent::derived_id(source, id);
    RawEvent { id: uuid, given_id: Some(id.into()), source: source.into(), ..event(kind) }
}

fn with(name: &str, text: &str, event: RawEvent) -> RawEvent {
    RawEvent { extensions: vec![(name.into(), format!("{text:?}"))], ..event }
}

async fn react(stored: Raw, emit: Emit) -> Result {
    let timer = |key: &str, days| Timer::raw_after(key, DAY * days, event(key));
    match stored.event.kind.as_str() {
        "placed" => {
            emit.append_raw([
                RawEvent { source: "/own".into(), ..event("billed") },
                with("correlationid", "mine", event("noted")),
            ]);
            let dropped = timer("refused", 1).expecting_stream("placed", None);
            [timer("reminded", 1), timer("expired", 2), timer("archived", 9), dropped]
                .into_iter()
                .try_for_each(|it| emit.timer(it))?;
        }
        "reminded" => emit.timer(Timer::cancel("expired"))?,
        "noted" => return Err(Error::skip("not wanted")),
        "renewed" => emit.timer(timer("renewed", 30))?,
        "many" => emit.append_raw(vec![event("one"); TREE_EFFECTS_MAX + 1]),
        "large" => {
            let data = vec![0; 4_190_000 - 300];
            emit.append_raw([RawEvent { data, data_kind: evener_core::events::DataKind::Binary, ..event("full") }]);
        }
        _ => {}
    }
    Ok(())
}

async fn publish(_: Raw, emit: Emit) {
    emit.append_raw([event("public")]);
}

async fn reacting() -> Node {
    Node::ephemeral().processor(Processor::new("p").on_any(react)).start().await.unwrap()
}

async fn tree(node: &Node, context: &str, position: u64) -> EventTree {
    let mut request = ShowTree::default();
    (request.context, request.position) = (Some(context.into()), position);
    node.get(request).await.unwrap()
}

fn lines(tree: &EventTree) -> Vec<String> {
    let line = |it: &TreeEvent| {
        let handling =
            it.handling.iter().map(|it| format!(" {}:{}", it.processor, it.outcome.as_ref().unwrap_or(&it.state)));
        let rest: String = handling.chain(it.timers.iter().map(|it| format!(" {}={}", it.key, it.state))).collect();
        format!("{}{}{rest}", "-".repeat(it.depth as usize), it.kind)
    };
    tree.events.iter().map(line).collect()
}

async fn extensions(node: &Node, kind: &str) -> Vec<String> {
    let stored = node.read(Criteria::types([kind])).await.unwrap().events.pop().unwrap();
    stored.event.extensions.iter().map(|(name, value)| format!("{name}={}", value.trim_matches('"'))).collect()
}

#[tokio::test(start_paused = true)]
async fn a_tree_has_effects_verdicts_and_the_status_of_timers_and_outlasts_an_erasure() {
    let node = reacting().await;
    node.append_raw([named("placed", "/shop", "o-1")])
        .timer(Timer::raw_after("own", 3 * DAY, event("checked")))
        .await
        .unwrap();
    node.advance(4 * DAY).await.unwrap();
    node.append_raw([with("causationid", "o-1", named("paid", "/bank", "b-1"))]).await.unwrap();
    node.advance(Duration::ZERO).await.unwrap();
    let root = "placed p:handled own=fired reminded=fired expired=cancelled archived=pending refused=dropped";
    let effects =
        ["-billed p:handled", "-noted p:skipped", "-reminded p:handled", "-checked p:handled", "-paid p:handled"];
    assert_eq!(lines(&tree(&node, "default", 0).await), [&[root][..], &effects].concat());
    for (position, effect) in (1..).zip(effects) {
        assert_eq!(lines(&tree(&node, "default", position).await), [root, effect]);
    }
    assert_eq!(tree(&node, "default", 4).await.events[1].timer.as_deref(), Some("own"));
    for (kind, correlation) in [("billed", "o-1"), ("reminded", "o-1"), ("checked", "o-1"), ("noted", "mine")] {
        assert_eq!(extensions(&node, kind).await, ["causationid=o-1".into(), format!("correlationid={correlation}")]);
    }

    node.get(Erase::stream("noted").because("test")).await.unwrap();
    let erased = tree(&node, "default", 2).await;
    assert!(erased.events[1].erased && !format!("{erased:?}").contains("mine"), "{erased:?}");
}

#[tokio::test(start_paused = true)]
async fn p10_long_chains_wide_trees_and_full_events_keep_their_limits() {
    let node = reacting().await;
    node.append_raw([with("correlationid", "plan", named("renewed", "/s", "1"))]).await.unwrap();
    node.advance(70 * 30 * DAY + DAY).await.unwrap();
    assert_eq!(extensions(&node, "renewed").await[1], "correlationid=plan");
    let chain = tree(&node, "default", 70).await;
    assert!(chain.events.len() == TREE_CAUSES_MAX + 1 && chain.missing_cause.unwrap().contains("tree_causes_max"));

    node.append_raw([named("many", "/s", "2"), named("large", "/s", &"3".repeat(200))]).await.unwrap();
    node.advance(Duration::ZERO).await.unwrap();
    let wide = tree(&node, "default", 71).await;
    assert!(wide.truncated && wide.events.len() == TREE_EFFECTS_MAX + 1);
    assert_eq!((extensions(&node, "full").await.len(), tree(&node, "default", 72).await.events.len()), (0, 2));
    assert!(node.advance(36_600 * DAY).await.unwrap_err().message.contains("test_skip_max"));
}

#[tokio::test(start_paused = true)]
async fn p5_a_processor_emits_once_to_its_context_and_trees_tell_equal_ids_apart() {
    let publishing = |name| Processor::new(name).on_any(publish).emit_to("shared").emit_in_replay();
    let node =
        Node::ephemeral().processor(publishing("one").context("a")).processor(publishing("both").contexts(["a", "b"]));
    let node = node.start().await.unwrap();
    assert!(node.context("shared").delete().await.unwrap_err().message.contains("emits to it"));
    for context in ["a", "b"] {
        node.context(context).append_raw([named(context, "/s", "1")]).await.unwrap();
        node.advance(Duration::ZERO).await.unwrap();
    }
    for name in ["one", "both"] {
        node.processor(name).reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    }
    node.advance(Duration::ZERO).await.unwrap();
    for (context, count) in [("shared", 3), ("a", 1), ("default", 0)] {
        assert_eq!(node.context(context).read(Criteria::ANY).await.unwrap().events.len(), count);
    }
    assert_eq!(lines(&tree(&node, "a", 0).await), ["a both:handled one:handled", "-public", "-public"]);
    for (context, position) in [("b", 0), ("a+b", 1), ("shared", 2)] {
        assert_eq!(lines(&tree(&node, context, position).await), ["b both:handled", "-public"]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_id_is_found_without_a_search_unless_its_source_is_rare() {
    let node = Node::ephemeral().start().await.unwrap();
    node.append_raw([named("old", "/of-type", "a"), named("t", "/rare", "b")]).await.unwrap();
    for batch in 0..9 {
        node.append_raw((0..1_000).map(|nth| named("t", "/usual", &format!("{batch}-{nth}")))).await.unwrap();
    }
    for (id, source, positions, searches) in [
        ("0-0", None, &[2][..], false),
        ("a", None, &[0], false),
        ("b", Some("/rare"), &[1], false),
        ("b", Some("/usual"), &[], false),
        ("b", None, &[1], true),
        ("c", None, &[], true),
    ] {
        let mut request = FindEvent::default();
        (request.id, request.source) = (id.into(), source.map(String::from));
        let mut found = node.get(request.clone()).await.unwrap();
        while found.before.is_some() {
            request.before = found.before;
            found = node.get(request.clone()).await.unwrap();
        }
        assert_eq!((&found.positions[..], request.before.is_some()), (positions, searches), "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn skipping_time_does_not_wait_for_reports_of_unselected_events() {
    let node = Node::ephemeral().processor(Processor::new("p").on_any(publish).types(["due"])).start().await.unwrap();
    for day in 1..=12 {
        node.timer(Timer::raw_after(day.to_string(), day * DAY, event("due"))).await.unwrap();
    }
    let begun = tokio::time::Instant::now();
    node.advance(13 * DAY).await.unwrap();
    assert!(begun.elapsed() < Duration::from_secs(3), "{:?} of virtual time", begun.elapsed());
    assert_eq!(node.read(Criteria::types(["public"])).await.unwrap().events.len(), 12);
}

/// Only a running clock has fractions of milliseconds.
#[tokio::test]
async fn no_event_is_recorded_before_its_timer_is_due() {
    let node = Node::ephemeral().start().await.unwrap();
    let due = |day: u32| (30_000 + day) * DAY;
    for day in 0..20 {
        node.timer(Timer::raw_at(day.to_string(), std::time::UNIX_EPOCH + due(day), event("due"))).await.unwrap();
    }
    node.advance(due(0)).await.unwrap();
    let events = node.read(Criteria::ANY).await.unwrap().events;
    assert!((0..20).all(|day| Duration::from_millis(events[day as usize].recorded.0) >= due(day)));
}

#[tokio::test(start_paused = true)]
async fn only_a_test_node_skips_time() {
    let cluster = TestCluster::start(1, |node| node).await.unwrap();
    assert!(cluster.node(1).advance(DAY).await.unwrap_err().is(&codes::REFUSED_BY_CLUSTER));
}
