//! The lag of a processor and its busiest sequences, with skewed keys.

use std::{ops::Range, time::Duration};

use evener_core::common::hash;
use tokio::time::sleep;

use super::{Node, ProcessorHandle};
use crate::{ResetAt, ResetRequest, engine, prelude::*};

#[derive(Event, Serialize, Deserialize)]
#[event(name = "order.paid.v1", key = order)]
struct Paid {
    order: u64,
}

/// The order that has three quarters of the events from position 5,000 on.
const HOT: u64 = 1_000;

fn order_at(position: u64) -> u64 {
    if position >= 5_000 && !position.is_multiple_of(4) { HOT } else { position % 101 }
}

fn totals() -> Processor {
    Processor::new("totals").segments(4).on(async |_: Paid| {})
}

async fn paused(processor: Processor) -> (Node, ProcessorHandle) {
    let node = Node::ephemeral().processor(processor).start().await.unwrap();
    let handle = node.processor("totals");
    handle.pause().await.unwrap();
    (node, handle)
}

async fn append(node: &Node, positions: Range<u64>) {
    for chunk in positions.collect::<Vec<_>>().chunks(500) {
        node.append("a", chunk.iter().map(|at| Paid { order: order_at(*at) })).await.unwrap();
    }
}

fn holds(segment: &engine::Segment, order: u64) -> bool {
    hash::sequence(order.to_string().as_bytes()) as u32 & segment.mask == segment.id
}

fn true_lag(segment: &engine::Segment, head: u64) -> u64 {
    (segment.token..head).filter(|at| holds(segment, order_at(*at))).count() as u64
}

/// Requests the status until the lag is no longer estimated, and checks that it is exact then.
async fn exact(handle: &ProcessorHandle) -> engine::Processor {
    // Each request reads at least one page.
    for _ in 0..100 {
        let status = handle.status().await.unwrap();
        if !status.lag_is_estimated {
            status.segments.iter().for_each(|segment| assert_eq!(segment.lag_events, true_lag(segment, status.head)));
            return status;
        }
    }
    panic!("the lag is still estimated");
}

#[tokio::test(start_paused = true)]
async fn an_estimate_shows_a_hot_segment_and_becomes_exact() {
    let (node, handle) = paused(totals()).await;
    exact(&handle).await;
    append(&node, 0..15_000).await;
    let status = handle.status().await.unwrap();
    assert!(status.lag_is_estimated, "a client that polls reads only a part at a time");
    for segment in &status.segments {
        let lag = true_lag(segment, status.head);
        assert!(segment.lag_events.abs_diff(lag) < lag / 4, "{} instead of {lag}", segment.lag_events);
    }
    exact(&handle).await;
    assert!(!handle.status().await.unwrap().lag_is_estimated, "the count is kept");
}

#[tokio::test(start_paused = true)]
async fn the_lag_is_exact_after_progress_appends_a_split_and_a_reset() {
    let (node, handle) = paused(totals()).await;
    append(&node, 0..6_000).await;
    exact(&handle).await;
    handle.throttle(Some(100)).await.unwrap();
    handle.resume().await.unwrap();
    sleep(Duration::from_secs(5)).await;
    append(&node, 6_000..6_500).await;
    assert!(exact(&handle).await.segments.iter().all(|segment| (1..6_000).contains(&segment.token)));
    handle.split(None).await.unwrap();
    assert_eq!(exact(&handle).await.segments.len(), 5);
    handle.reset(ResetRequest::to(ResetAt::Beginning)).await.unwrap();
    exact(&handle).await;
}

#[tokio::test(start_paused = true)]
async fn the_lag_in_seconds_is_the_age_of_the_oldest_pending_event_of_each_segment() {
    let (node, handle) = paused(totals()).await;
    append(&node, 0..1).await;
    sleep(Duration::from_secs(20)).await;
    append(&node, 1..100).await;
    sleep(Duration::from_secs(10)).await;
    for segment in &exact(&handle).await.segments {
        assert_eq!(segment.lag_seconds.round(), if holds(segment, 0) { 30.0 } else { 10.0 });
    }
    handle.resume().await.unwrap();
    node.caught_up("totals").await.unwrap();
    assert!(exact(&handle).await.segments.iter().all(|segment| segment.lag_seconds == 0.0));
}

#[tokio::test(start_paused = true)]
async fn the_eta_is_the_time_that_catching_up_takes() {
    let (node, handle) = paused(totals()).await;
    append(&node, 0..4_000).await;
    assert_eq!(exact(&handle).await.eta_seconds, None, "it is paused");
    handle.throttle(Some(100)).await.unwrap();
    handle.resume().await.unwrap();
    sleep(Duration::from_secs(15)).await;
    let (eta, begun) = (exact(&handle).await.eta_seconds.unwrap(), tokio::time::Instant::now());
    node.caught_up("totals").await.unwrap();
    let took = begun.elapsed().as_secs_f64();
    assert!(took > 20.0 && (eta - took).abs() < 3.0, "{eta} instead of {took}");
    assert_eq!(exact(&handle).await.eta_seconds, None, "it has caught up");
}

#[tokio::test(start_paused = true)]
async fn segments_share_the_lag_equally_if_a_function_names_the_sequences() {
    let (node, handle) = paused(totals().sequence_by("nothing", |_| None)).await;
    append(&node, 0..400).await;
    let status = handle.status().await.unwrap();
    let lags: Vec<u64> = status.segments.iter().map(|segment| segment.lag_events).collect();
    assert_eq!((lags, status.lag_is_estimated), (vec![100; 4], true));
}

#[tokio::test(start_paused = true)]
async fn the_busiest_sequences_come_first_with_their_shares_and_segments() {
    let (node, handle) = paused(totals()).await;
    let orders = (100..150).chain([HOT; 300]).chain([7; 50]);
    node.append("a", orders.map(|order| Paid { order })).await.unwrap();
    let busiest = handle.busiest().await.unwrap();
    let first: Vec<_> = busiest[..3].iter().map(|busy| (&*busy.sequence, busy.events, busy.share)).collect();
    assert_eq!(first, [("1000", 300, 0.75), ("7", 50, 0.125), ("100", 1, 0.0025)]);
    let segments = handle.status().await.unwrap().segments;
    let hot = segments.iter().find(|segment| holds(segment, HOT)).map(|segment| segment.id);
    assert_eq!((busiest[0].segment, busiest.len()), (hot, 20));
}
