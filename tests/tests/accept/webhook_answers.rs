//! What the responses of a webhook mean: a success, a failure of the event, or a failure of the endpoint.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use super::webhook_receiver::{Receiver, events, node_with};

/// Answers all events with a status until the segment waits, and checks that all are delivered afterwards.
async fn outages(cases: &[(u16, &[&str])], is_certain: bool) {
    let cluster = node_with(&events(40)).await;
    for (nth, &(status, more)) in cases.iter().enumerate() {
        let (name, is_up) = (format!("p{nth}"), Arc::new(AtomicBool::new(false)));
        let answers = is_up.clone();
        let receiver = Receiver::start(move |_| match answers.load(Relaxed) {
            true => (204, String::new()),
            false => (status, r#"{"error":"Not now"}"#.into()),
        })
        .await;
        // A slow machine must not reach a second attempt before it has tried five events.
        let create = ["processor", "create", &name, "--webhook", &receiver.url, "--segments", "1", "--retry-first"];
        cluster.run_ok(&[&create[..], &[if status == 400 { "3s" } else { "200ms" }], more].concat()).await;
        let answered = format!("answered {status}");
        let waiting = cluster
            .wait_for(&name, "stalled", |p| p.segments[0].reason.as_ref().is_some_and(|why| why.contains(&answered)))
            .await;
        assert!(!is_certain || waiting.set_aside.sequences == 0, "{status}: {waiting:?}");
        assert!(cluster.dead_letters(&name).await.iter().all(|dead_letter| dead_letter.state != "dead"), "{status}");
        is_up.store(true, Relaxed);
        cluster.wait_for(&name, "done", |p| p.segments[0].token == p.head && p.set_aside.sequences == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_status_that_describes_the_endpoint_makes_the_segment_wait() {
    outages(&[(429, &[]), (503, &["--webhook-batch", "8"]), (502, &["--concurrency", "8"]), (410, &[])], true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_that_every_event_gets_makes_the_segment_wait() {
    outages(&[(404, &[]), (404, &["--webhook-batch", "8"]), (400, &["--concurrency", "8"]), (500, &[])], false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn p6_events_that_get_404_among_others_are_set_aside_even_in_a_row() {
    let (cluster, unknown) = (node_with(&events(12)).await, ["s0", "s3", "s4", "s5", "s6", "s7", "s8"]);
    let is_unknown = move |body: &str| unknown.iter().any(|stream| body.contains(stream));
    let receiver = Receiver::start(move |body| (if is_unknown(body) { 404 } else { 204 }, String::new())).await;
    receiver.subscribe(&cluster, "p", &[]).await;
    cluster.wait_for("p", "done", |p| p.segments[0].token == p.head && p.set_aside.dead == 7).await;
    assert_eq!(receiver.requests.lock().iter().filter(|(_, body)| !is_unknown(body)).count(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_success_with_an_empty_error_is_posted_once() {
    let cluster = node_with(&events(1)).await;
    let receiver = Receiver::start(|_| (200, r#"{"ok":true,"error":""}"#.into())).await;
    receiver.subscribe(&cluster, "p", &[]).await;
    assert_eq!(cluster.wait_passed("p").await.set_aside.sequences, 0);
    assert_eq!(receiver.requests.lock().len(), 1);
}
