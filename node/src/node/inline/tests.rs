//! Tests of inline processors.

use std::{
    future::IntoFuture,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use super::*;
use crate::prelude::*;

#[derive(Event, Serialize, Deserialize)]
#[event(name = "order.paid.v1", key = order)]
struct Paid {
    order: u64,
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "order.sent.v1", key = order)]
struct Sent {
    order: u64,
}

async fn sum(paid: Paid, State(sum): State<Arc<AtomicU64>>) -> Result {
    if paid.order > sum.load(Relaxed) + 100 {
        Err(Error::retry("too much"))
    } else {
        sum.fetch_add(paid.order, Relaxed);
        Ok(())
    }
}

fn summing(sum_of: &Arc<AtomicU64>) -> Processor {
    Processor::new("sum").on(sum).with_state(sum_of.clone())
}

#[tokio::test(start_paused = true)]
async fn an_append_returns_after_its_events_are_handled() {
    let node = Node::ephemeral().start().await.unwrap();
    node.append("order-1", [Paid { order: 1 }]).await.unwrap();
    let (seen, others) = (Arc::default(), Arc::default());
    node.run_inline(summing(&seen)).await.unwrap();
    assert_eq!(seen.load(Relaxed), 1, "present events are handled before it returns");
    let other = Node::over(node.0.service.clone(), "other", Duration::ZERO);
    other.run_inline(summing(&others)).await.unwrap();
    for order in 2..50 {
        node.append("order-2", [Paid { order }]).await.unwrap();
        assert_eq!(seen.load(Relaxed), order * (order + 1) / 2);
    }
    // It waits for events that it handles, and for no others.
    node.append("order-2", [Sent { order: 2 }]).await.unwrap();
    node.context("other").create().await.unwrap();
    node.context("other").append("order-2", [Paid { order: 2 }]).await.unwrap();
    other.append("order-2", [Paid { order: 50 }]).await.unwrap();
    assert_eq!(others.load(Relaxed), 50 * 51 / 2, "each program handles the events of all");
}

#[tokio::test(start_paused = true)]
async fn it_starts_on_a_long_history_while_others_append() {
    let node = Node::ephemeral().start().await.unwrap();
    let pay = |count: u64| (0..count).map(|order| Paid { order });
    node.append("orders", pay(1_200)).await.unwrap();
    let slow = async |_: Paid, State(seen): State<Arc<AtomicU64>>| {
        sleep(Duration::from_millis(100)).await;
        seen.fetch_add(1, Relaxed);
    };
    let seen: Arc<AtomicU64> = Arc::default();
    let others = Node::over(node.0.service.clone(), "others", Duration::ZERO);
    let appending = async {
        loop {
            others.append("orders", pay(1)).await.unwrap();
            sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        started = node.run_inline(Processor::new("slow").on(slow).with_state(seen.clone())).into_future() => {
            started.unwrap();
        }
        () = appending => {}
    }
    assert!(seen.load(Relaxed) > 2_000);
}

#[tokio::test(start_paused = true)]
async fn an_append_fails_while_an_event_is_not_handled() {
    let node = Node::ephemeral().start().await.unwrap();
    let seen = Arc::new(AtomicU64::new(0));
    node.run_inline(summing(&seen)).await.unwrap();
    let error = node.append("order-1", [Paid { order: 200 }]).await.unwrap_err();
    assert!(
        error.is(&codes::NOT_HANDLED) && error.message.contains("position 0") && error.message.contains("too much"),
        "{error}"
    );
    let later = node.append("order-2", [Paid { order: 1 }]).await.unwrap_err();
    assert!(later.message.contains("from position 1 on") && later.message.contains("position 0"), "{later}");
    seen.store(150, Relaxed);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(seen.load(Relaxed), 351, "both are handled, once");
    node.append("order-2", [Paid { order: 1 }]).await.unwrap();
    let merged = summing(&seen).contexts(["a", "b"]);
    assert!(node.run_inline(merged).await.unwrap_err().is(&codes::INVALID_CHANGE));
    for name in ["a", "b"] {
        node.context(name).create().await.unwrap();
    }
    node.context("both").merge(["a", "b"]).await.unwrap();
    let merged = node.run_inline(summing(&seen).context("both")).await.unwrap_err();
    assert!(merged.message.contains("which has the events of a and b"), "{merged}");
    let refused = node.run_inline(Processor::new("later").on(sum).with_state(Arc::default())).await.unwrap_err();
    assert!(refused.is(&codes::NOT_HANDLED), "a present event fails: {refused}");
    assert!(node.run_inline(summing(&seen)).await.unwrap_err().is(&codes::EXISTS));
    // What failed to start does not run, and can be started again.
    node.append("order-2", [Paid { order: 1 }]).await.unwrap();
    node.run_inline(Processor::new("later").on(sum).with_state(Arc::new(AtomicU64::new(150)))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_start_that_is_cancelled_or_fails_late_leaves_nothing_running() {
    let node = Node::ephemeral().start().await.unwrap();
    node.append("order-1", [Paid { order: 1 }]).await.unwrap();
    let stuck = async |_: Paid| std::future::pending::<()>().await;
    let starting = node.run_inline(Processor::new("p").on(stuck));
    assert!(timeout(Duration::from_secs(1), starting).await.is_err());
    assert!(node.0.inline.0.lock().is_empty());
    // An event that is appended while it starts fails.
    let refuse = async |_: Paid, State(node): State<Node>| {
        if node.0.inline.0.lock().values().flatten().next().is_some() {
            return Err(Error::retry("no"));
        }
        node.append("order-1", [Paid { order: 2 }]).await?;
        Ok(())
    };
    let start = Processor::new("p").start(Start::Position(0)).on(refuse).with_state(node.clone());
    assert!(node.run_inline(start).await.unwrap_err().is(&codes::NOT_HANDLED));
    assert!(node.0.inline.0.lock().is_empty());
    timeout(Duration::from_secs(1), node.append("order-1", [Paid { order: 3 }])).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn filtered_events_are_not_waited_for() {
    use crate::{Node, stores::FilteringStore};

    let inner = Node::ephemeral().start().await.unwrap();
    let store = FilteringStore::new(inner.clone(), |event| !event.data.ends_with(b"7}"));
    let (node, seen) = (Node::on(store), Arc::default());
    node.run_inline(summing(&seen)).await.unwrap();
    let begun = tokio::time::Instant::now();
    for (orders, sum) in [([7, 1], 1), ([1, 7], 2), ([7, 17], 2), ([3, 2], 7)] {
        node.append("orders", orders.map(|order| Paid { order })).await.unwrap();
        assert_eq!(seen.load(Relaxed), sum, "{orders:?}");
    }
    assert!(begun.elapsed() < WAIT_MAX);
}

fn block(paid: Paid, State(node): State<Node>) -> Result {
    let events = [Paid { order: paid.order - 1 }];
    if paid.order > 1 {
        tokio::runtime::Handle::current().block_on(node.append("shop", events).into_future())?;
    }
    Ok(())
}

#[tokio::test]
async fn a_blocking_inline_handler_may_append() {
    let node = Node::ephemeral().start().await.unwrap();
    node.run_inline(Processor::new("block").on_blocking(block).with_state(node.clone())).await.unwrap();
    let begun = std::time::Instant::now();
    node.append("shop", [Paid { order: 3 }]).await.unwrap();
    assert!(begun.elapsed() < WAIT_MAX, "it does not wait for itself");
}

async fn ship(paid: Paid, State(node): State<Node>) -> Result {
    node.append("shop", [Paid { order: paid.order - 1 }]).await?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_inline_handler_may_append() {
    let node = Node::ephemeral().start().await.unwrap();
    let shop = Node::over(node.0.service.clone(), "shop", Duration::ZERO);
    shop.run_inline(Processor::new("ship").on(ship).with_state(shop.clone())).await.unwrap();
    let appended = tokio::time::timeout(Duration::from_secs(60), shop.append("shop", [Paid { order: 1 }])).await;
    assert!(appended.is_ok_and(|appended| appended.is_ok()), "it does not wait for itself");
}
