//! Events posted to a web service that is started late, and that rejects one of them.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, Router, extract::State, http::StatusCode, routing::post};
use evener_cli::ReservedPort;
use evener_tests::test_cluster::TestCluster;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::watch;

use super::EVENER;

/// The numbers received of each stream.
type Received = Arc<Mutex<BTreeMap<String, Vec<u64>>>>;

async fn receive(State(received): State<Received>, Json(event): Json<Value>) -> StatusCode {
    let stream = event["subject"].as_str().unwrap();
    if stream == "poison" {
        return StatusCode::UNPROCESSABLE_ENTITY;
    }
    received.lock().entry(stream.into()).or_default().push(event["data"].as_u64().unwrap());
    StatusCode::NO_CONTENT
}

/// Takes a batch of events, unless one of them is unacceptable.
async fn receive_batch(State(received): State<Received>, Json(events): Json<Vec<Value>>) -> StatusCode {
    let stream = |event: &Value| event["subject"].as_str().unwrap().to_owned();
    if events.iter().any(|event| stream(event) == "poison") {
        return StatusCode::UNPROCESSABLE_ENTITY;
    }
    for event in &events {
        received.lock().entry(stream(event)).or_default().push(event["data"].as_u64().unwrap());
    }
    received.lock().entry("batches".into()).or_default().push(events.len() as u64);
    StatusCode::NO_CONTENT
}

/// How many requests the receiver gets before it answers the first one.
const AT_ONCE: usize = 4;

/// Records the number of an event when its request begins and when it ends.
async fn receive_at_once(
    State((received, requests)): State<(Received, watch::Sender<usize>)>,
    Json(event): Json<Value>,
) -> StatusCode {
    requests.send_modify(|begun| *begun += 1);
    receive(State(received.clone()), Json(event.clone())).await;
    requests.subscribe().wait_for(|begun| *begun >= AT_ONCE).await.unwrap();
    receive(State(received), Json(event)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_p6_a_webhook_gets_events_of_one_segment_at_the_same_time_in_order_within_each_sequence() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--webhook-hosts", "127.0.0.1"]).await;
    for number in 0..24 {
        let stream = format!("s{}", number % AT_ONCE);
        cluster.run_ok(&["append", &stream, "--type", "t.v1", "--data", &number.to_string()]).await;
    }
    let (received, requests) = (Received::default(), watch::Sender::new(0));
    let router = Router::new().route("/hook", post(receive_at_once)).with_state((received.clone(), requests));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/hook", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    let create = ["processor", "create", "hooks", "--segments", "1", "--webhook", &url, "--concurrency"];
    let (_, stderr) = cluster.run_err(&[&create[..], &["1025"]].concat()).await;
    assert!(stderr.contains("`concurrency` must be 1 to 1024 events"), "{stderr}");
    cluster.run_ok(&[&create[..], &["4"]].concat()).await;
    cluster.wait_passed("hooks").await;
    let twice = |stream| (0_u64..6).flat_map(move |nth| [stream + nth * 4; 2]).collect::<Vec<u64>>();
    let expected = (0_u64..4).map(|stream| (format!("s{stream}"), twice(stream)));
    assert_eq!(*received.lock(), expected.collect());
    assert!(cluster.run_ok(&["processor", "show", "hooks"]).await.contains("concurrency 4"));

    let (_, stderr) = cluster.run_err(&["processor", "edit", "hooks", "--on-error", "stop"]).await;
    assert!(stderr.contains("cannot have `concurrency` if it stops at an event that fails"), "{stderr}");
    cluster.run_ok(&["processor", "edit", "hooks", "--on-error", "stop", "--concurrency", "1"]).await;
    assert!(!cluster.run_ok(&["processor", "show", "hooks"]).await.contains("concurrency"));
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_p6_a_webhook_of_batches_gets_every_event_in_order() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--webhook-hosts", "127.0.0.1"]).await;
    for number in 0..40 {
        let stream = if number == 17 { "poison".to_owned() } else { format!("s{}", number % 5) };
        cluster.run_ok(&["append", &stream, "--type", "t.v1", "--data", &number.to_string()]).await;
    }
    let received = Received::default();
    let router = Router::new().route("/hook", post(receive_batch)).with_state(received.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/hook", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    let create = ["processor", "create", "hooks", "--segments", "1", "--webhook", &url, "--webhook-batch", "16"];
    cluster.run_ok(&create).await;
    cluster.wait_passed("hooks").await;
    let mut received = std::mem::take(&mut *received.lock());
    let batches = received.remove("batches").unwrap();
    assert!(batches.iter().any(|events| *events > 4), "{batches:?}");
    assert_eq!(batches.iter().sum::<u64>(), 39, "{batches:?}");
    assert!(received.values().all(|numbers| numbers.is_sorted()), "{received:?}");
    let dead_letters = cluster.dead_letters("hooks").await;
    assert_eq!((dead_letters.len(), dead_letters[0].sequence.as_str()), (1, "poison"));
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_p6_a_webhook_gets_every_event_in_order_once_it_can_be_reached() {
    let mut cluster = TestCluster::new(EVENER);
    for name in ["n1", "n2"] {
        cluster.add_node(name, &["--webhook-hosts", "127.0.0.1"]).await;
    }
    let reserved = ReservedPort::new().unwrap();
    let address = reserved.address();
    let url = format!("http://{address}/hook");
    for number in 0..20 {
        let stream = format!("s{}", number % 5);
        cluster.run_ok(&["append", &stream, "--type", "t.v1", "--data", &number.to_string()]).await;
    }
    cluster.run_ok(&["append", "poison", "--type", "t.v1"]).await;
    cluster.run_ok(&["processor", "create", "hooks", "--segments", "4", "--webhook", &url]).await;
    let stalled = cluster.wait_for("hooks", "stalled", |processor| processor.state == "stalled").await;
    assert_eq!(stalled.set_aside.sequences, 0, "no event is at fault");
    assert!(stalled.segments.iter().any(|segment| {
        segment.reason.as_ref().is_some_and(|reason| reason.contains(&format!("{url} cannot be reached")))
    }));

    let received = Received::default();
    let router = Router::new().route("/hook", post(receive)).with_state(received.clone());
    let listener = tokio::net::TcpListener::bind(address).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move { axum::serve(listener, router).await });
    cluster.wait_passed("hooks").await;
    let expected = (0..5).map(|stream| (format!("s{stream}"), (0..4).map(|nth| stream + nth * 5).collect()));
    assert_eq!(*received.lock(), expected.collect());
    let dead_letters = cluster.dead_letters("hooks").await;
    assert_eq!((dead_letters.len(), dead_letters[0].sequence.as_str()), (1, "poison"));
    assert!(dead_letters[0].cause.contains("answered 422 Unprocessable Entity"), "{}", dead_letters[0].cause);

    let unlisted = format!("localhost:{port}");
    let (_, stderr) =
        cluster.run_err(&["processor", "create", "inside", "--webhook", &format!("http://{unlisted}/")]).await;
    assert!(
        stderr.contains(&format!("does not allow webhooks to {unlisted}")) && stderr.contains("--webhook-hosts"),
        "{stderr}"
    );
}
