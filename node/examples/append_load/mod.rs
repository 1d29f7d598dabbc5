//! The loads with which the stores in databases are measured.

use std::time::{Duration, Instant};

use evener::{
    RawEvent,
    stores::{
        EventStore,
        append::{Condition, Request},
    },
};
use evener_core::{
    common::Position,
    events::{Criteria, Criterion, DataKind},
};
use futures::future::try_join_all;
use uuid::Uuid;

/// How long each line is measured.
pub(crate) const TIME: Duration = Duration::from_secs(5);
pub(crate) const PAYLOAD_BYTES: usize = 200;

pub(crate) type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The writers, the events of each append, and whether it has a condition.
type Load = (usize, usize, bool);

pub(crate) const LOADS: [Load; 7] =
    [(1, 1, false), (16, 1, false), (64, 1, false), (1, 100, false), (16, 100, false), (1, 1, true), (64, 1, true)];

/// Returns the appends per second.
pub(crate) async fn append_rate(
    store: &(impl EventStore + Clone + 'static),
    (writers, events, is_unique): Load,
) -> Result<f64> {
    let begun = Instant::now();
    let appends = try_join_all((0..writers).map(|_| {
        let store = store.clone();
        async move { tokio::spawn(write(store, events, is_unique, begun + TIME)).await? }
    }));
    Ok(appends.await?.iter().sum::<usize>() as f64 / begun.elapsed().as_secs_f64())
}

/// Appends until then, one append after the other, and returns their number. With `is_unique`, each has the condition
/// that no event has its tag.
async fn write(store: impl EventStore, events: usize, is_unique: bool, until: Instant) -> Result<usize> {
    let (writer, mut appends) = (Uuid::new_v4(), 0);
    while Instant::now() < until {
        let tag = format!("name={}", Uuid::new_v4());
        let event = || RawEvent {
            id: Uuid::new_v4(),
            source: "/rate".into(),
            kind: "rate.measured.v1".into(),
            stream: Some(format!("writer-{writer}")),
            tags: vec![tag.clone()],
            data_kind: DataKind::Binary,
            data: vec![7; PAYLOAD_BYTES],
            ..RawEvent::default()
        };
        let criteria = Criteria(vec![Criterion { types: Vec::new(), tags: vec![tag.clone()] }]);
        let conditions = is_unique.then_some(Condition { criteria, marker: Position(0) });
        let events = (0..events).map(|_| event()).collect();
        store.append(Request { events, conditions: conditions.into_iter().collect(), ..Request::default() }).await?;
        appends += 1;
    }
    Ok(appends)
}
