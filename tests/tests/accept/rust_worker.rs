//! A worker in Rust, which handles events without being a node of the cluster.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use evener::prelude::*;
use evener_tests::test_cluster::{TestCluster, pause};

use super::EVENER;

const KEYS: u64 = 20;

#[derive(Event, Serialize, Deserialize)]
#[event(name = "order.placed.v1", key = customer)]
struct Placed {
    customer: u64,
    nth: u64,
}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "invoice.issued.v1", key = customer)]
struct Invoiced {
    customer: u64,
    nth: u64,
}

type Seen = Arc<Mutex<BTreeMap<u64, Vec<u64>>>>;

async fn bill(event: Placed, emit: Emit, State(seen): State<Seen>) -> Result {
    let Placed { customer, nth } = event;
    seen.lock().unwrap().entry(customer).or_default().push(nth);
    emit.append(format!("invoices-{customer}"), [Invoiced { customer, nth }])
}

async fn place(node: &Node, round: std::ops::Range<u64>) -> Result {
    for nth in round {
        node.append("orders", (0..KEYS).map(|customer| Placed { customer, nth })).await?;
    }
    Ok(())
}

async fn invoices(node: &Node) -> usize {
    let criteria = Criteria(vec![Criterion { types: vec!["invoice.issued.v1".into()], tags: vec![] }]);
    node.read(criteria).await.unwrap().events.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_a_worker_outside_the_cluster_handles_every_event_in_order_while_nodes_are_killed() {
    check(|processor| processor).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_so_does_one_that_names_the_sequences_and_handles_several_events_of_a_segment_at_a_time() {
    check(|processor| processor.sequence_by("customer", |event| event.key().map(str::to_owned)).concurrency(4)).await;
}

/// Checks a worker whose processor is changed in this way.
async fn check(changed: fn(Processor<Seen>) -> Processor<Seen>) {
    let mut cluster = TestCluster::three_nodes(EVENER, &["--webhook-hosts", "*"]).await;
    let node = Node::connect(&cluster.all_urls()).unwrap();
    let seen = Seen::default();
    let worker = |seen: &Seen| {
        let processor = changed(Processor::new("bill").on(bill).segments(8)).with_state(seen.clone());
        let node = node.clone();
        tokio::spawn(async move { node.work(processor).await })
    };
    let workers = [worker(&seen), worker(&seen)];
    place(&node, 0..5).await.unwrap();
    while invoices(&node).await < 5 * KEYS as usize {
        pause().await;
    }
    cluster.kill("n2").await;
    place(&node, 5..10).await.unwrap();
    workers[0].abort();
    cluster.start("n2").await;
    place(&node, 10..15).await.unwrap();
    while invoices(&node).await < 15 * KEYS as usize {
        pause().await;
    }
    cluster.wait_passed("bill").await;
    assert_eq!(invoices(&node).await, 15 * KEYS as usize, "each is emitted exactly once");
    for (customer, handled) in &*seen.lock().unwrap() {
        let mut first_times = handled.clone();
        let mut next = 0;
        first_times.retain(|nth| {
            *nth == next && {
                next += 1;
                true
            }
        });
        assert_eq!(first_times, (0..15).collect::<Vec<_>>(), "customer {customer}: {handled:?}");
    }

    // Another processor that runs in nodes is not taken over by workers.
    cluster.run_ok(&["processor", "create", "mail", "--webhook", "http://127.0.0.1:1/"]).await;
    let error = node.work(Processor::new("mail").on(bill).with_state(seen)).await.unwrap_err().to_string();
    assert!(error.contains("not handled by workers"), "{error}");
}
