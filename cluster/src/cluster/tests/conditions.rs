//! P10: conditions that search far back have a budget, and the longest ones delay only each other.

use evener_core::events::{Criteria, Criterion, append::Condition};

use super::*;
use crate::error::ErrorReason;

/// Returns a node with 2,000 events that have the tags `0` and `1` by turns.
async fn tagged(configure: fn(&mut Config)) -> TestCluster {
    let cluster = TestCluster::configured(80, 1, configure).await;
    let events = (0..2_000).map(|id| Event { tags: vec![(id % 2).to_string()], ..event(id).events.remove(0) });
    cluster.nodes[&1].append(&Request { events: events.collect(), ..Request::default() }).await.unwrap();
    cluster
}

/// Returns an append whose condition holds. Each of its items compares all events from the marker on.
fn guarded(id: u128, items: usize, marker: u64) -> Request {
    let criteria = Criteria(vec![Criterion { types: vec![], tags: vec!["0".into(), "1".into()] }; items]);
    Request { conditions: vec![Condition { criteria, marker: Position(marker) }], ..event(id) }
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p10_a_condition_beyond_the_budget_is_refused_until_it_has_a_later_marker() {
    let cluster = tagged(|config| config.searches.condition_probes_max = 50_000).await;
    let error = cluster.nodes[&1].append(&guarded(5_000, 100, 0)).await.unwrap_err();
    assert_eq!((error.class, error.reason), (Class::Invalid, Some(ErrorReason::ConditionBudget)), "{error}");
    let appended = cluster.nodes[&1].append(&guarded(5_000, 100, 2_000)).await.unwrap();
    assert_eq!((appended.first, appended.repeated), (Position(2_000), false));
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p3_an_append_whose_second_check_fails_has_an_unknown_outcome() {
    let cluster = tagged(|config| config.searches.condition_probes_max = 50_000).await;
    let (node, request) = (&cluster.nodes[&1], guarded(5_000, 100, 0));
    let answer =
        node.check_and_propose(&request, None, Instant::now() + TEST_TIMEOUT, Some(node.status().applied)).await;
    assert_eq!(answer.unwrap_err().class, Class::Unknown, "the first attempt may be stored");
}

#[tokio::test(start_paused = true, crate = "seeded")]
async fn p10_the_longest_conditions_delay_only_each_other() {
    let cluster = tagged(|_| {}).await;
    let (node, longest) = (&cluster.nodes[&1], guarded(5_000, 200, 0));
    let occupied = node.long_checks.occupy();
    let error = node.append(&longest).await.unwrap_err();
    assert!(error.class == Class::Overloaded && error.message.contains("not checked within"), "{error}");
    node.search(SearchPhase::Start, |_| ()).await.unwrap();
    node.append(&guarded(5_001, 8, 0)).await.unwrap();
    node.append(&event(5_002)).await.unwrap();
    drop(occupied);
    assert_eq!(node.append(&longest).await.unwrap().first, Position(2_002));
}
