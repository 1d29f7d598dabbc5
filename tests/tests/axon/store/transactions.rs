//! Appends: conflicts, ids, limits and failover.

use std::cell::Cell;

use evener_axon::{proto::event::Event, tonic::Code};
use evener_tests::test_cluster::pause;
use futures::future::join_all;

use super::{Nodes, assert_refused, event, payload, with_note};

#[tokio::test]
async fn a_wrong_sequence_number_refuses_the_whole_transaction() {
    let (_nodes, client) = Nodes::one().await;
    let first = event("a", 0);
    client.append([first.clone()]).await.unwrap();
    for wrong in [&[0][..], &[2], &[1, 1], &[1, 3], &[-1], &[i64::MIN], &[i64::MAX, 0]] {
        let events = [event("b", 0), event("", 0)].into_iter().chain(wrong.iter().map(|n| event("a", *n)));
        assert_refused(client.append(events).await, Code::OutOfRange, "AXONIQ-2000");
    }
    assert_refused(client.append([first.clone()]).await, Code::OutOfRange, "AXONIQ-2000");
    client.append([]).await.unwrap();
    assert_eq!(client.all().await, [first]);
}

#[tokio::test]
async fn identifiers_need_not_be_unique() {
    let (_nodes, client) = Nodes::one().await;
    let with = |id: &str, timestamp| Event { message_identifier: id.into(), timestamp, ..event("", 0) };
    let appends =
        [vec![with("x", 1)], vec![with("x", 1)], vec![with("x", 2)], vec![with("y", 1), with("y", 1), with("x", 1)]];
    for events in appends.clone() {
        client.append(events).await.unwrap();
    }
    assert_eq!(client.all().await, appends.concat());
}

#[tokio::test]
async fn each_refusal_names_its_limit() {
    let (nodes, client) = Nodes::one().await;
    let of_size = |bytes| Event { payload: payload(vec![1; bytes]), ..event("", 0) };
    let aggregates: Vec<_> = (0..1_025).map(|n| event(&n.to_string(), 0)).collect();
    for (events, limit) in [
        (vec![of_size(2_600_000); 2], "append_bytes_max"),
        (vec![with_note(200_000)], "event_extensions_max"),
        (vec![event(&"a".repeat(600), 0)], "name_bytes_max"),
        (aggregates.clone(), "conditions_max"),
    ] {
        assert_refused(client.append(events).await, Code::InvalidArgument, limit);
    }
    let refused = client.append([of_size(5 << 20)]).await.unwrap_err();
    assert!(refused.message().contains("at most 4194304 bytes"), "{refused}");
    nodes.cluster.run_ok(&["cluster", "set-limit", "append_events_max", "102"]).await;
    assert_refused(client.append(vec![event("", 0); 103]).await, Code::InvalidArgument, "append_events_max");
    let accepted = [aggregates[..100].to_vec(), vec![with_note(170_000), of_size(700_000)]].concat();
    client.append(accepted.clone()).await.unwrap();
    assert!(client.all().await == accepted);
}

#[tokio::test]
async fn an_append_whose_leader_dies_is_stored_once_and_reported_as_stored() {
    for signal in ["-KILL", "-STOP"] {
        let nodes = Nodes::start(3, &[]).await;
        let leader = nodes.cluster.leader().await;
        let client = nodes.client(if leader == "n2" { "n3" } else { "n2" }, "");
        let (count, end) = (Cell::new(0), Cell::new(usize::MAX));
        // Half of the writers have no aggregate, so only their ids prevent duplicates.
        let write = async |writer: u32| {
            let (aggregate, mut sent) = (if writer < 16 { writer.to_string() } else { String::new() }, Vec::new());
            while count.replace(count.get() + 1) < end.get() {
                let event = event(&aggregate, sent.len() as i64);
                sent.push(event.message_identifier.clone());
                client.append([event]).await.unwrap();
            }
            sent
        };
        let fail = async {
            while count.get() < 200 {
                pause().await;
            }
            nodes.cluster.signal(&leader, signal).await;
            end.set(count.get() + 200);
            client.last_token().await.unwrap();
        };
        let mut sent = tokio::join!(join_all((0..32).map(write)), fail).0.concat();
        let mut stored: Vec<_> = client.all().await.into_iter().map(|event| event.message_identifier).collect();
        sent.sort();
        stored.sort();
        assert_eq!(stored, sent);
    }
}

#[tokio::test]
async fn a_new_cluster_takes_what_axon_server_takes() {
    let (_nodes, client) = Nodes::one().await;
    let large = Event { payload: payload(vec![1; 4_100_000]), ..event("large", 0) };
    let transactions =
        [vec![large.clone()], Vec::from_iter((0..5_000).map(|n| event(&(n % 1_000).to_string(), n / 1_000)))];
    for events in transactions.clone() {
        client.append(events).await.unwrap();
    }
    client.store().append_snapshot(large).await.unwrap();
    assert!(client.all().await == transactions.concat());
}

#[tokio::test]
async fn a_wrong_sequence_number_has_the_text_that_clients_parse() {
    let (_nodes, client) = Nodes::one().await;
    client.append([event("a", 0), event("a", 1)]).await.unwrap();
    for (events, text) in [
        (vec![event("b", 0), event("a", 1)], "1 for aggregate a, expected 2"),
        (vec![event("b", 3)], "3 for aggregate b, expected 0"),
        (vec![event("a", 2), event("a", 4)], "4 for aggregate a, expected 3"),
    ] {
        let refusal = client.append(events).await.unwrap_err();
        assert_eq!(refusal.message(), format!("[AXONIQ-2000] Invalid sequence number {text}"));
    }
}
