//! Contexts and the events in `system`, as a program uses them.

use std::sync::{Arc, Mutex};

use super::Node;
use crate::{api::OperationState, codes, prelude::*};

#[derive(Debug, Event, Serialize, Deserialize)]
#[event(name = "order.paid.v1", key = order)]
struct Paid {
    order: u64,
}

type Seen = Arc<Mutex<Vec<String>>>;

async fn pay(paid: Paid, State(seen): State<Seen>) {
    seen.lock().unwrap().push(format!("paid {}", paid.order));
}

async fn refuse(paid: Paid) -> Result {
    Err(Error::set_aside(format!("order {} is unknown", paid.order)))
}

/// Fails for each reported failure: this must not cause further reports.
async fn alert(event: Raw, State(seen): State<Seen>) -> Result {
    let kind = event.event.kind.clone();
    seen.lock().unwrap().push(kind.clone());
    if kind == "evener.sequence-dead.v1" { Err(Error::set_aside("nobody can be reached")) } else { Ok(()) }
}

#[tokio::test(start_paused = true)]
async fn a_context_is_an_event_store_of_its_own() {
    let seen = Seen::default();
    let processor = Processor::new("payments").context("orders").on(pay).with_state(seen.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    let orders = node.context("orders");
    assert_eq!(orders.create().await.unwrap().changed, Some(0), "the processor's node has created it");
    node.append("order-1", [Paid { order: 1 }]).await.unwrap();
    assert_eq!(orders.append("order-2", [Paid { order: 2 }]).expecting(NoStream).await.unwrap().first, Position(0));
    node.caught_up("payments").await.unwrap();
    assert_eq!(*seen.lock().unwrap(), ["paid 2"]);
    let subjects = |page: crate::api::Page| page.events.into_iter().filter_map(|stored| stored.event.stream);
    assert!(subjects(node.read(Criteria::ANY).await.unwrap()).eq(["order-1"]));
    assert!(subjects(orders.read(Criteria::ANY).await.unwrap()).eq(["order-2"]));
    let shown = node.processor("payments").status().await.unwrap();
    assert_eq!((shown.definition["context"].as_str(), shown.head), (Some("orders"), 1));

    let error = orders.delete().await.unwrap_err();
    assert!(error.is(&codes::INVALID_CHANGE) && error.message.contains("has 1 events"), "{error}");
    let other = node.context("returns");
    let error = other.append("order-3", [Paid { order: 3 }]).await.unwrap_err();
    assert!(error.is(&codes::UNKNOWN_CONTEXT) && error.hint.contains("evener context create"), "{error}");
    assert!(other.read(Criteria::ANY).await.unwrap_err().is(&codes::UNKNOWN_CONTEXT));
    other.create().await.unwrap();
    assert_eq!(other.delete().await.unwrap().state, OperationState::Done);
    let error = node.context("7").create().await.unwrap_err();
    assert!(error.message.contains("the name of a context is a number"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn failures_are_reported_once_in_the_context_system() {
    let seen = Seen::default();
    let alerts = Processor::new("alerts").context("system").on_any(alert).with_state(seen.clone());
    let node = Node::ephemeral().processor(Processor::new("payments").on(refuse)).processor(alerts);
    let node = node.start().await.unwrap();
    node.append("order-1", [Paid { order: 1 }]).await.unwrap();
    let mut tail = node.context("system").tail(Position(0));
    let dead = loop {
        let stored = tail.next().await.unwrap();
        if stored.event.kind == "evener.sequence-dead.v1" {
            break stored.event;
        }
    };
    let data: serde_json::Value = serde_json::from_slice(&dead.data).unwrap();
    assert_eq!(
        (&data["processor"], &data["sequence"], &data["position"]),
        (&"payments".into(), &"1".into(), &0.into())
    );
    assert_eq!(data["cause"], "order 1 is unknown");
    super::passed(&node, "alerts").await;
    // The failures of `alerts` would be reported by now: the next report follows them in the log.
    node.processor("payments").pause().await.unwrap();
    while tail.next().await.unwrap().event.kind != "evener.processor-paused.v1" {}
    let stored = node.context("system").read(Criteria::ANY).await.unwrap().events;
    let count = |kind: &str| stored.iter().filter(|stored| stored.event.kind == kind).count();
    let all = [count("evener.processor-created.v1"), count("evener.sequence-dead.v1"), stored.len()];
    assert_eq!(all, [2, 1, 4], "{stored:#?}");
    assert!(seen.lock().unwrap().iter().any(|kind| kind == "evener.sequence-dead.v1"));
}

#[tokio::test(start_paused = true)]
async fn caught_up_waits_for_the_events_of_the_processors_own_context() {
    async fn slow(paid: Paid, State(seen): State<Seen>) {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        seen.lock().unwrap().push(paid.order.to_string());
    }
    let seen = Seen::default();
    let processor = Processor::new("p").context("orders").on(slow).with_state(seen.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.context("orders").append("order", [Paid { order: 1 }]).await.unwrap();
    node.caught_up("p").await.unwrap();
    assert_eq!(seen.lock().unwrap().len(), 1, "the context `default` has no events");
    node.append("order", [Paid { order: 2 }, Paid { order: 3 }]).await.unwrap();
    node.caught_up("p").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_processor_handles_the_events_of_several_contexts_in_order() {
    async fn log(paid: Paid, Position(at): Position, State(seen): State<Seen>, emit: Emit) -> Result {
        seen.lock().unwrap().push(format!("{} at {at}", paid.order));
        if paid.order == 3 {
            return Err(Error::set_aside("unknown"));
        }
        emit.append("receipts", [Paid { order: 100 + paid.order }])?;
        Ok(())
    }
    let seen = Seen::default();
    let processor = || Processor::new("all").contexts(["orders", "returns"]).segments(1).on(log);
    let node = Node::ephemeral().processor(processor().with_state(seen.clone())).start().await.unwrap();
    let (orders, returns) = (node.context("orders"), node.context("returns"));
    for order in [1, 3, 5] {
        orders.append("order", [Paid { order }]).await.unwrap();
        returns.append("return", [Paid { order: order + 1 }]).await.unwrap();
    }
    super::passed(&node, "all").await;
    let expected = ["1 at 0", "2 at 1", "3 at 2", "4 at 3", "5 at 4", "6 at 5"];
    assert_eq!(*seen.lock().unwrap(), expected);
    let emitted = node.read(Criteria::ANY).await.unwrap().events;
    assert_eq!(emitted.len(), 5, "emitted events are stored in the context `default`");
    let dead_letters = node.dead_letters("all").list().await.unwrap();
    assert_eq!(dead_letters[0].letters[0].position, 2);

    let merged = node.context("orders+returns");
    let error = merged.append("order", [Paid { order: 9 }]).await.unwrap_err();
    assert!(error.message.contains("name one of those"), "{error}");
    let read = merged.read(Criteria::ANY).await.unwrap().events;
    assert_eq!(read.iter().map(|stored| stored.position.0).collect::<Vec<_>>(), [0, 1, 2, 3, 4, 5]);
    // A source that is removed no longer takes part, and positions stay.
    let error = merged.merge(["returns"]).await.unwrap_err();
    assert!(error.message.contains("would lose orders"), "{error}");
    merged.merge_only(["returns"]).await.unwrap();
    orders.append("order", [Paid { order: 7 }]).await.unwrap();
    returns.append("return", [Paid { order: 8 }]).await.unwrap();
    super::passed(&node, "all").await;
    assert_eq!(seen.lock().unwrap().last().unwrap(), "8 at 6");
}
