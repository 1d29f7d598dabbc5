//! Conditions are exact (P2): many clients append under conditions while leaders are killed. Then the log alone shows for
//! each accepted append that its condition held at its place, and for each refused one that it did not.

use std::sync::Arc;

use evener::{Node, client::Client, codes, engine::Consistency};
use evener_core::{
    common::{ContextId, Position},
    events::{
        Criteria, Criterion, Event,
        append::{Condition, Request},
    },
};
use evener_tests::test_cluster::TestCluster;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use uuid::Uuid;

use super::EVENER;

const WRITERS: u64 = 64;
/// The tags that conditions are about.
const KEYS: u64 = 40;
/// How far the marker of a condition may be behind the head.
const BEHIND_MAX: u64 = 60;

/// The outcome of one append.
struct Outcome {
    event: Event,
    conditions: Vec<Condition>,
    /// The position of the event, or that of the event because of which it was refused.
    decided: Result<u64, u64>,
}

fn kind(random: &mut SmallRng) -> String {
    format!("t{}", random.random_range(0..3))
}

/// Returns one of many tags, and sometimes one of a few.
fn tags(random: &mut SmallRng) -> Vec<String> {
    let group = random.random_bool(0.5).then(|| format!("group={}", random.random_range(0..2)));
    [format!("key={}", random.random_range(0..KEYS))].into_iter().chain(group).collect()
}

/// Returns a condition with one or two items, and a marker of its own.
fn condition(random: &mut SmallRng, head: Position) -> Condition {
    let marker = Position(head.0.saturating_sub(random.random_range(0..BEHIND_MAX)));
    let items = (0..random.random_range(1..=2)).map(|_| {
        let types = (0..random.random_range(0..3)).map(|_| kind(random)).collect();
        Criterion { types, tags: tags(random) }
    });
    Condition { criteria: Criteria(items.collect()), marker }
}

/// Returns whether the event at a position makes a condition fail.
fn fails(condition: &Condition, log: &[Event], position: u64) -> bool {
    let event = &log[position as usize];
    let matches = |item: &Criterion| {
        (item.types.is_empty() || item.types.contains(&event.kind))
            && item.tags.iter().all(|tag| event.tags.contains(tag))
    };
    position >= condition.marker.0 && condition.criteria.0.iter().any(matches)
}

async fn write(client: Arc<Client>, seed: u64, appends: u64) -> Vec<Outcome> {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut outcomes = Vec::new();
    for _ in 0..appends {
        let head = client.head(ContextId::DEFAULT, Consistency::Local).await.unwrap();
        let conditions = (0..random.random_range(1..=2)).map(|_| condition(&mut random, head)).collect();
        let event = Event {
            id: Uuid::from_u128(random.random()),
            source: "/t".into(),
            kind: kind(&mut random),
            tags: tags(&mut random),
            ..Event::default()
        };
        let request = Request { conditions, events: vec![event.clone()], ..Request::default() };
        let decided = match client.append(&request).await {
            Ok(appended) => Ok(appended.first.0),
            Err(error) if error.is(&codes::CONDITION) => Err(error.conflict.unwrap().position.unwrap()),
            Err(error) => panic!("{error:?}"),
        };
        outcomes.push(Outcome { event, conditions: request.conditions, decided });
    }
    outcomes
}

/// Returns all events of the log.
async fn events(cluster: &TestCluster) -> Vec<Event> {
    let page = Node::connect(&cluster.urls()).unwrap().read(Criteria::ANY).await.unwrap();
    assert!(page.events.iter().zip(0..).all(|(stored, nth)| stored.position.0 == nth), "no position is left out");
    page.events.into_iter().map(|stored| stored.event).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn p2_each_condition_is_decided_exactly_although_leaders_are_killed() {
    let appends: u64 = std::env::var("EVENER_APPENDS").ok().and_then(|number| number.parse().ok()).unwrap_or(3_200);
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let client = Arc::new(cluster.client());
    let writers = (0..WRITERS).map(|seed| tokio::spawn(write(client.clone(), seed, appends / WRITERS)));
    let writers: Vec<_> = writers.collect();
    for part in 1..4 {
        while client.head(ContextId::DEFAULT, Consistency::Local).await.unwrap().0 < appends * part / 8 {
            if writers.iter().all(tokio::task::JoinHandle::is_finished) {
                break;
            }
        }
        let is_writing = !writers.iter().all(tokio::task::JoinHandle::is_finished);
        assert!(is_writing || part > 1, "the writers have finished before the first kill");
        let leader = cluster.leader().await;
        cluster.kill(&leader).await;
        cluster.start(&leader).await;
    }
    let mut outcomes = Vec::new();
    for writer in writers {
        outcomes.extend(writer.await.unwrap());
    }

    let log = events(&cluster).await;
    let accepted = outcomes.iter().filter(|outcome| outcome.decided.is_ok()).count();
    assert_eq!(accepted, log.len(), "every accepted append is stored, and no other");
    assert!(accepted > outcomes.len() / 10 && accepted < outcomes.len() * 9 / 10, "{accepted} of {}", outcomes.len());
    for Outcome { event, conditions, decided } in outcomes {
        match decided {
            Ok(position) => {
                assert_eq!(log[position as usize].given_id, Some(event.id.to_string()));
                for condition in conditions {
                    let between = (condition.marker.0..position).find(|between| fails(&condition, &log, *between));
                    assert_eq!(between, None, "accepted at {position} with {condition:?}");
                }
            }
            Err(position) => {
                let is_one = conditions.iter().any(|condition| fails(condition, &log, position));
                assert!(is_one, "refused with {conditions:?} because of {position}");
            }
        }
    }
}
