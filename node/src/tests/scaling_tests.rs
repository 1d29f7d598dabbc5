//! How many calls a node makes at the same time, with and without options.

use std::time::Duration;

use tokio::{sync::watch, time::sleep};

use super::Node;
use crate::prelude::*;

const KEYS: u64 = 64;
const ROUNDS: u64 = 3;

#[derive(Debug, Event, Serialize, Deserialize)]
#[event(name = "order.paid.v1", key = order)]
struct Paid {
    order: u64,
    nth: u64,
}

#[derive(Debug, Event, Serialize, Deserialize)]
#[event(name = "order.shipped.v1", key = order)]
struct Shipped {
    order: u64,
}

#[derive(Default)]
struct Calls {
    /// Whether calls may end.
    is_open: bool,
    running: usize,
    most: usize,
    ended: Vec<(u64, u64)>,
}

type Shared = watch::Sender<Calls>;

async fn until(calls: &Shared, is_so: impl FnMut(&Calls) -> bool) {
    calls.subscribe().wait_for(is_so).await.map(drop).unwrap();
}

async fn wait(paid: Paid, State(calls): State<Shared>) {
    calls.send_modify(|calls| (calls.running, calls.most) = (calls.running + 1, calls.most.max(calls.running + 1)));
    until(&calls, |calls| calls.is_open).await;
    sleep(Duration::from_millis(10 + paid.order % 7)).await;
    calls.send_modify(|calls| {
        calls.running -= 1;
        calls.ended.push((paid.order, paid.nth));
    });
}

/// Checks that a processor handles each key in order, with this many calls at a time and no more. Returns whether it is
/// automatic, and its number of segments.
async fn overlaps(options: fn(Processor<Shared>) -> Processor<Shared>, expected: usize) -> (bool, usize) {
    let calls = Shared::new(Calls::default());
    let processor = options(Processor::new("p").on(wait)).with_state(calls.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    for nth in 0..ROUNDS {
        node.append("orders", (0..KEYS).map(|order| Paid { order, nth })).await.unwrap();
    }
    until(&calls, |calls| calls.running >= expected).await;
    calls.send_modify(|calls| calls.is_open = true);
    until(&calls, |calls| calls.ended.len() as u64 >= KEYS * ROUNDS).await;
    let status = node.processor("p").status().await.unwrap();
    let calls = calls.borrow();
    assert_eq!(calls.most, expected);
    for order in 0..KEYS {
        let nths = calls.ended.iter().filter(|ended| ended.0 == order).map(|ended| ended.1);
        assert!(nths.eq(0..ROUNDS), "order {order}: {:?}", calls.ended);
    }
    (status.automatic, status.segments.len())
}

#[tokio::test(start_paused = true)]
async fn a_node_makes_sixteen_calls_at_a_time_by_default() {
    assert_eq!(overlaps(|processor| processor, 16).await, (true, 16));
}

#[tokio::test(start_paused = true)]
async fn slots_set_the_calls_of_a_node() {
    assert_eq!(overlaps(|processor| processor.slots(3), 3).await, (true, 16));
    assert_eq!(overlaps(|processor| processor.slots(40), 40).await, (true, 16));
}

#[tokio::test(start_paused = true)]
async fn stated_segments_each_make_one_call_at_a_time() {
    assert_eq!(overlaps(|processor| processor.segments(4), 4).await, (false, 4));
}

#[tokio::test(start_paused = true)]
async fn a_slow_key_does_not_delay_the_emits_of_other_keys() {
    async fn ship(Paid { order, .. }: Paid, emit: Emit, State(calls): State<Shared>) -> Result {
        until(&calls, |calls| calls.is_open || order != 0).await;
        emit.append(format!("shipment-{order}"), [Shipped { order }])?;
        Ok(())
    }
    let calls = Shared::new(Calls::default());
    // A missed deadline would set the slow key aside, which also lets the others pass.
    let processor = Processor::new("p").on(ship).no_deadline().with_state(calls.clone());
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    node.append("orders", (0..KEYS).map(|order| Paid { order, nth: 0 })).await.unwrap();
    let shipped = async || node.read(Criteria::types(["order.shipped.v1"])).await.unwrap().events.len() as u64;
    while shipped().await < KEYS - 1 {
        sleep(Duration::from_millis(50)).await;
    }
    calls.send_modify(|calls| calls.is_open = true);
    node.caught_up("p").await.unwrap();
    assert_eq!(shipped().await, KEYS);
}

#[tokio::test(start_paused = true)]
async fn a_handle_switches_a_processor_between_automatic_and_bounds() {
    async fn ignore(_: Paid) {}
    let node = Node::ephemeral().processor(Processor::new("p").on(ignore)).start().await.unwrap();
    let handle = node.processor("p");
    let bounded = handle.scale(None, Some(32)).await.unwrap();
    assert!(bounded.why.unwrap().contains("p is no longer automatic"));
    assert!(handle.status().await.unwrap().note.unwrap().contains("between 1 and 32"));
    let refused = handle.scale(Some(0), Some(0)).await.unwrap_err();
    assert!(refused.message.contains("they are 0 and 0"), "{refused}");
    assert_eq!(handle.clone().dry_run().scale_automatically().await.unwrap().changed, Some(1));
    assert!(!handle.status().await.unwrap().automatic);
    assert_eq!(handle.scale_automatically().await.unwrap().changed, Some(1));
    assert!(handle.status().await.unwrap().automatic);
}

#[tokio::test(start_paused = true)]
async fn a_rate_limit_covers_retries_and_halved_batches() {
    async fn one(Paid { order, .. }: Paid, Attempt(attempt): Attempt, State(calls): State<Shared>) -> Result {
        calls.send_modify(|calls| calls.ended.push((order, 0)));
        if order % 8 == 0 && attempt == 1 { Err(Error::retry("not yet")) } else { Ok(()) }
    }
    async fn many(batch: Batch<Paid>, State(calls): State<Shared>) -> Result {
        calls.send_modify(|calls| calls.ended.push((0, 0)));
        if batch.len() > 1 { Err(Error::retry("too many")) } else { Ok(()) }
    }
    for processor in [Processor::new("p").on(one), Processor::new("p").on_batch(many)] {
        let calls = Shared::new(Calls::default());
        let processor = processor.rate_limit(10).with_state(calls.clone());
        let node = Node::ephemeral().processor(processor).start().await.unwrap();
        node.append("orders", (0..KEYS).map(|order| Paid { order, nth: 0 })).await.unwrap();
        let began = tokio::time::Instant::now();
        node.caught_up("p").await.unwrap();
        let (count, allowed) = (calls.borrow().ended.len() as f64, 10.0 * began.elapsed().as_secs_f64());
        assert!(count > KEYS as f64 && (0.75 * allowed..=allowed + 2.0).contains(&count), "{count} of {allowed} calls");
    }
}

#[tokio::test]
async fn a_rate_limit_of_zero_is_refused() {
    let processor = Processor::new("p").on(wait).rate_limit(0).with_state(Shared::new(Calls::default()));
    let error = Node::ephemeral().processor(processor).start().await.map(drop).unwrap_err();
    assert!(error.to_string().contains("cannot have `.rate_limit(0)`"), "{error}");
}
