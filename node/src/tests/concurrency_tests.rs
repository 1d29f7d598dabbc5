//! Processors that handle several events of a segment at the same time.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use super::Node;
use crate::prelude::*;

#[derive(Debug, Event, Serialize, Deserialize)]
#[event(name = "order.paid.v1", key = order)]
struct Paid {
    order: u64,
    nth: u64,
}

/// The calls that are running, the most there were at a time, and the events of each order that ended, in order.
#[derive(Default)]
struct Calls {
    running: usize,
    most: usize,
    ended: Vec<(u64, u64)>,
}

type Shared = Arc<Mutex<Calls>>;

async fn ship(paid: Paid, attempt: Attempt, State(calls): State<Shared>) -> Result {
    {
        let mut calls = calls.lock().unwrap();
        calls.running += 1;
        calls.most = calls.most.max(calls.running);
    }
    tokio::time::sleep(Duration::from_millis(10 + paid.order)).await;
    let mut calls = calls.lock().unwrap();
    calls.running -= 1;
    if paid.order == 3 && paid.nth == 1 && attempt.0 == 1 {
        return Err(Error::retry("the service is busy"));
    }
    calls.ended.push((paid.order, paid.nth));
    Ok(())
}

fn shipping() -> Processor<Shared> {
    Processor::new("shipping").segments(1).retry(100.millis(), 1.secs(), 5).on(ship)
}

#[tokio::test(start_paused = true)]
async fn events_of_a_segment_are_handled_at_the_same_time_once_and_in_order() {
    let calls = Shared::default();
    let node = Node::ephemeral().processor(shipping().concurrency(8).with_state(calls.clone())).start().await.unwrap();
    for nth in 0..5 {
        node.append("orders", (0..20).map(|order| Paid { order, nth })).await.unwrap();
    }
    node.caught_up("shipping").await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    let calls = calls.lock().unwrap();
    assert_eq!(calls.ended.len(), 100);
    // The retried event is handled beside those in order.
    assert!((8..=9).contains(&calls.most), "{}", calls.most);
    for order in 0..20 {
        let nths: Vec<u64> = calls.ended.iter().filter(|ended| ended.0 == order).map(|ended| ended.1).collect();
        assert_eq!(nths, [0, 1, 2, 3, 4], "order {order}");
    }
}

#[tokio::test]
async fn concurrency_is_refused_where_order_matters() {
    async fn count(_: Batch<Paid>) {}
    let stopping = shipping().on_error(OnError::Stop).with_state(Shared::default());
    for (processor, why) in [
        (stopping.concurrency(2), "stops at a failure"),
        (Processor::new("p").on_batch(count).concurrency(2), "batch handler"),
        (shipping().with_state(Shared::default()).concurrency(0), "at least one"),
    ] {
        let error = Node::ephemeral().processor(processor).start().await.err().unwrap().to_string();
        assert!(error.contains(why), "{error}");
    }
}
