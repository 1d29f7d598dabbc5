//! Handlers that emit events, as a program uses them.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use evener_core::events::Event as RawEvent;

use super::Node;
use crate::{ResetAt, ResetRequest, event::Stored, prelude::*};

#[derive(Debug, Event, Serialize, Deserialize)]
#[event(name = "order.placed.v1", key = order)]
struct Ordered {
    order: u64,
}

#[derive(Debug, PartialEq, Event, Serialize, Deserialize)]
#[event(name = "invoice.issued.v1", key = order)]
struct Invoiced {
    order: u64,
    part: u64,
}

/// How often the handler fails after it has emitted.
type Failures = Arc<AtomicU32>;

/// Issues as many invoices as the number of the order.
async fn bill(event: Ordered, emit: Emit, State(failures): State<Failures>) -> Result {
    let order = event.order;
    emit.append(format!("invoice-{order}"), (0..order).map(|part| Invoiced { order, part }))?;
    match failures.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)) {
        Ok(_) => Err(Error::retry("planned")),
        Err(_) => Ok(()),
    }
}

/// Returns the invoices in the log: order and part of each, and the ids of all.
async fn invoices(node: &Node) -> (Vec<(u64, u64)>, Vec<String>) {
    let criteria = Criteria(vec![Criterion { types: vec!["invoice.issued.v1".into()], tags: vec![] }]);
    let events = node.read(criteria).await.unwrap().events;
    let ids = events.iter().map(|stored| stored.event.given_id.clone().unwrap()).collect();
    let read = |stored: Stored| crate::handler::decode::<Invoiced>(&stored.into()).unwrap().next().unwrap();
    (events.into_iter().map(read).map(|invoice| (invoice.order, invoice.part)).collect(), ids)
}

async fn replay(node: &Node) {
    node.processor("billing").reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    loop {
        let status = node.processor("billing").status().await.unwrap();
        if status.replay.is_some_and(|replay| replay.phase == "ended") {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn p5_emitted_events_are_stored_once_despite_failures_and_replays() {
    let failures = Failures::new(AtomicU32::new(3));
    let processor = Processor::new("billing").on(bill).segments(2).with_state(failures);
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("a", (0..4).map(|order| Ordered { order })).await.unwrap();
    node.caught_up("billing").await.unwrap();
    // Events set aside are tried again later, and emit then.
    while !node.dead_letters("billing").list().await.unwrap().is_empty() {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
    let (mut found, ids) = invoices(&node).await;
    found.sort_unstable();
    assert_eq!(found, [(1, 0), (2, 0), (2, 1), (3, 0), (3, 1), (3, 2)]);
    let cause = node.read(Criteria::ANY).await.unwrap().events[3].event.id;
    assert!(ids.contains(&format!("billing/1/0/{cause}/2")), "{ids:?}");
    replay(&node).await;
    assert_eq!(invoices(&node).await.0.len(), 6, "a replay emits nothing");
}

#[tokio::test(start_paused = true)]
async fn a_replay_emits_what_was_not_emitted_before_if_that_is_requested() {
    async fn more(event: Ordered, emit: Emit, State(extra): State<Failures>) -> Result {
        let order = event.order;
        emit.append("all", (0..=u64::from(extra.load(SeqCst))).map(|part| Invoiced { order, part }))
    }
    let extra = Failures::default();
    let processor = Processor::new("billing").on(more).emit_in_replay().segments(1).with_state(extra.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("a", [Ordered { order: 7 }, Ordered { order: 8 }]).await.unwrap();
    node.caught_up("billing").await.unwrap();
    assert_eq!(invoices(&node).await.0, [(7, 0), (8, 0)]);
    extra.store(1, SeqCst);
    replay(&node).await;
    node.caught_up("billing").await.unwrap();
    assert_eq!(invoices(&node).await.0, [(7, 0), (8, 0), (7, 1), (8, 1)]);
}

#[tokio::test(start_paused = true)]
async fn p10_emitted_events_have_the_limits_of_an_append() {
    async fn emit_too_much(_: Ordered, emit: Emit) {
        emit.append_raw([RawEvent { kind: "t".into(), data: vec![0; 4_200_000], ..RawEvent::default() }]);
    }
    let node = Node::ephemeral().processor(Processor::new("billing").on(emit_too_much)).start().await.unwrap();
    node.append("a", [Ordered { order: 7 }]).await.unwrap();
    let cause = loop {
        if let Some(dead_letter) = node.dead_letters("billing").list().await.unwrap().pop() {
            break dead_letter.cause;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    };
    assert!(cause.contains("the events that the handler emitted cannot be appended"), "{cause}");
    assert!(cause.contains("event_bytes_max"), "{cause}");
}

#[tokio::test(start_paused = true)]
async fn events_of_merged_contexts_that_share_an_id_are_different_causes() {
    let processor = Processor::new("billing").on(bill).contexts(["a", "b"]).segments(1);
    let node = Node::ephemeral().processor(processor.with_state(Failures::default())).start().await.unwrap();
    for (context, order) in [("a", 1), ("b", 2)] {
        node.context(context).append("s", [Ordered { order }]).named("first").await.unwrap();
    }
    node.caught_up("billing").await.unwrap();
    assert_eq!(invoices(&node).await.0, [(1, 0), (2, 0), (2, 1)]);
}
