//! Reads of the aggregate store: ranges, snapshots, tokens and permits.

use evener_axon::{
    proto::event::{
        Event, GetAggregateEventsRequest, GetAggregateSnapshotsRequest, GetEventsRequest, GetTokenAtRequest,
        ReadHighestSequenceNrRequest,
    },
    tonic::{Code, Response, Streaming},
};
use futures::{TryStreamExt, channel::mpsc};

use super::{Client, Nodes, assert_refused, event, payload};

/// Returns the sequence numbers, with an `s` before those of snapshots.
async fn numbers(answer: Response<Streaming<Event>>) -> String {
    let number = |event: Event| format!("{}{}", if event.snapshot { "s" } else { "" }, event.aggregate_sequence_number);
    answer.into_inner().map_ok(number).try_collect::<Vec<_>>().await.unwrap().join(" ")
}

async fn load(client: &Client, initial_sequence: i64, max_sequence: i64, allow_snapshots: bool) -> String {
    let aggregate_id = "a".into();
    let request =
        GetAggregateEventsRequest { aggregate_id, initial_sequence, max_sequence, allow_snapshots, min_token: 9 };
    numbers(client.store().list_aggregate_events(request).await.unwrap()).await
}

async fn snapshots(client: &Client, initial_sequence: i64, max_sequence: i64, max_results: i32) -> String {
    let request =
        GetAggregateSnapshotsRequest { aggregate_id: "a".into(), initial_sequence, max_sequence, max_results };
    numbers(client.store().list_aggregate_snapshots(request).await.unwrap()).await
}

#[tokio::test]
async fn any_range_of_a_long_aggregate_is_found() {
    let (_nodes, client) = Nodes::one().await;
    client.append((0..1_500).flat_map(|n| [event("b", n), event("a", n)])).await.unwrap();
    for first in [0, 1, 255, 749, 750, 1_242, 1_243, 1_498] {
        assert_eq!(load(&client, first, first + 1, false).await, format!("{first} {}", first + 1));
    }
    assert_eq!(load(&client, i64::MIN, 0, false).await.split(' ').count(), 1_500);
    for (first, last, expected) in [(1_499, 9_999, "1499"), (1_500, 0, ""), (i64::MAX, i64::MAX, ""), (5, 4, "")] {
        assert_eq!(load(&client, first, last, true).await, expected);
    }
    for (aggregate, highest) in [("a", 1_499), ("unknown", -1), ("", -1)] {
        let request = ReadHighestSequenceNrRequest { aggregate_id: aggregate.into(), from_sequence_nr: 0 };
        assert_eq!(client.store().read_highest_sequence_nr(request).await.unwrap().get_ref().to_sequence_nr, highest);
    }
}

#[tokio::test]
async fn snapshots_are_ordered_by_sequence_number() {
    let (nodes, client) = Nodes::one().await;
    assert_eq!(snapshots(&client, 0, i64::MAX, 1).await + &load(&client, 0, 0, true).await, "");
    client.append((0..5).map(|n| event("a", n))).await.unwrap();
    for sequence in [0, 3, 3, 1] {
        client.store().append_snapshot(event("a", sequence)).await.unwrap();
    }
    for (first, last, count, expected) in
        [(0, i64::MAX, 0, "s3 s1 s0"), (0, 9, 1, "s3"), (0, 0, 0, "s0"), (1, 2, 0, "s1"), (0, -1, 0, "")]
    {
        assert_eq!(snapshots(&client, first, last, count).await, expected);
    }
    for (first, last, allows, expected) in
        [(0, 0, true, "s3 4"), (0, 2, true, "s1 2"), (4, 0, true, "4"), (2, 0, false, "2 3 4")]
    {
        assert_eq!(load(&client, first, last, allows).await, expected);
    }
    let text =
        "Invalid sequence number while storing snapshot. Highest aggregate a sequence number: 4, snapshot sequence 5.";
    assert_refused(client.store().append_snapshot(event("a", 5)).await, Code::OutOfRange, text);
    let large = Event { payload: payload(vec![1; 4_190_001]), ..event("a", 4) };
    assert_refused(client.store().append_snapshot(large).await, Code::InvalidArgument, "event_bytes_max");
    let read = ["read", "--context", "snapshots", "--stream", "a", "--type", "axon.snapshot.v1", "-o", "json"];
    assert_eq!(
        (nodes.cluster.run_ok(&read).await.matches("ofrevision").count(), client.last_token().await.unwrap()),
        (4, 4)
    );
}

#[tokio::test]
async fn a_token_at_a_time_follows_the_producers_clocks() {
    let (_nodes, client) = Nodes::one().await;
    let at = async |instant| client.store().get_token_at(GetTokenAtRequest { instant }).await.unwrap().get_ref().token;
    assert_eq!((at(5).await, client.last_token().await.unwrap()), (-1, -1));
    let time = |n| if n == 4_000 { 6_000 } else { n };
    for start in [0, 3_000, 6_000] {
        client.append((start..start + 3_000).map(|n| Event { timestamp: time(n), ..event("", 0) })).await.unwrap();
    }
    for (instant, token) in
        [(i64::MAX, 9_000), (i64::MIN, 0), (5_000, 4_000), (6_001, 6_001), (8_192, 8_192), (8_193, 8_193)]
    {
        assert_eq!(at(instant).await, token, "at {instant}");
    }
}

#[tokio::test]
async fn a_stream_sends_one_event_for_each_permit_and_ends_when_the_client_closes_it() {
    let (_nodes, client) = Nodes::one().await;
    client.append((0..9).map(|n| event("a", n))).await.unwrap();
    let (grant, requests) = mpsc::unbounded();
    let mut events = client.store().list_events(requests).await.unwrap().into_inner();
    for (tracking_token, tokens) in [(3, [3, 4]), (0, [5, 6])] {
        grant.unbounded_send(GetEventsRequest { tracking_token, number_of_permits: 2, ..Default::default() }).unwrap();
        for token in tokens {
            assert_eq!(events.message().await.unwrap().unwrap().token, token);
        }
    }
    drop(grant);
    assert_eq!(events.message().await.unwrap(), None);
}

#[tokio::test]
async fn a_stream_waits_beyond_the_head_and_fails_when_its_node_stops() {
    let (mut nodes, client) = Nodes::one().await;
    let mut events = client.follow(2).await;
    nodes.cluster.wait_logged("n1", "beyond the head").await;
    client.append((0..3).map(|n| event("a", n))).await.unwrap();
    assert_eq!(events.message().await.unwrap().unwrap().token, 2);
    assert_eq!(nodes.cluster.stop("n1").await, Some(0));
    assert_refused(events.message().await, Code::Unavailable, "stop");
}

#[tokio::test]
async fn p11_an_erased_aggregate_cannot_be_loaded_and_processors_pass_over_it() {
    let (nodes, client) = Nodes::one().await;
    client.append([event("gone", 0), event("kept", 0), event("gone", 1)]).await.unwrap();
    nodes.cluster.run_ok(&["erase", "--stream", "gone", "--reason", "asked", "--yes"]).await;
    let request = GetAggregateEventsRequest { aggregate_id: "gone".into(), ..Default::default() };
    let loaded = async { client.store().list_aggregate_events(request).await?.into_inner().message().await };
    assert!(loaded.await.unwrap_err().message().contains("erased"));
    assert_eq!(client.follow(0).await.message().await.unwrap().unwrap().token, 1);
    let request = ReadHighestSequenceNrRequest { aggregate_id: "gone".into(), ..Default::default() };
    assert_eq!(client.store().read_highest_sequence_nr(request).await.unwrap().get_ref().to_sequence_nr, 1);
    assert_eq!(client.store().get_token_at(GetTokenAtRequest { instant: 0 }).await.unwrap().get_ref().token, 0);
}
