//! The requests of a webhook: their ids, their secrets, and their events.

use evener::cloudevent;
use serde_json::{Map, Value, json};

use super::webhook_receiver::{Receiver, SECRET, events, node_with};

/// Events as a read returns them, and as a webhook delivers them. `tests/sdks/run` gives the latter to the SDKs.
const STORED: &str = include_str!("../../sdks/stored.ndjson");
const DELIVERED: &str = include_str!("../../sdks/delivered.ndjson");

async fn refusing(error: &str) -> Receiver {
    let body = json!({"error": error, "verdict": "set-aside"}).to_string();
    Receiver::start(move |_| (422, body.clone())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edited_payload_gets_a_new_webhook_id() {
    let (cluster, receiver) = (node_with(&events(1)).await, refusing("no").await);
    receiver.subscribe(&cluster, "p", &[]).await;
    let last_id = async || {
        cluster.wait_for("p", "dead", |p| p.set_aside.dead == 1).await;
        receiver.requests.lock().last().unwrap().0["webhook-id"].clone()
    };
    let mut ids = vec![last_id().await];
    for edit in ["--data=1", "--data=1", "--data=2", "--original"] {
        cluster.run_ok(&["dead-letter", "edit", "p", "--sequence", "s0", edit]).await;
        cluster.run_ok(&["dead-letter", "retry", "p", "--all"]).await;
        ids.push(last_id().await);
    }
    let first_uses: Vec<_> = ids.iter().filter_map(|id| ids.iter().position(|other| other == id)).collect();
    assert_eq!(first_uses, [0, 1, 1, 3, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_header_refers_to_a_secret_that_is_never_stored() {
    let (mut cluster, receiver) = (node_with(&events(1)).await, refusing(&format!("{SECRET} has expired")).await);
    receiver.subscribe(&cluster, "p", &["--webhook-header", "Authorization: Bearer {secret:OTHER}"]).await;
    let is_missing = |why: &String| why.contains("started without EVENER_SECRET_OTHER");
    cluster.wait_for("p", "stalled", |p| p.segments[0].reason.as_ref().is_some_and(is_missing)).await;
    assert!(receiver.requests.lock().is_empty());

    let edit = ["processor", "edit", "p", "--webhook", &receiver.url, "--webhook-header"];
    let (_, stderr) = cluster.run_err(&[&edit[..], &[&format!("Authorization: Bearer {SECRET}")]].concat()).await;
    assert!(stderr.contains("{secret:NAME}") && !stderr.contains(SECRET), "{stderr}");
    cluster.run_ok(&[&edit[..], &["Authorization: Bearer {secret:CRM}"]].concat()).await;
    let processor = cluster.wait_for("p", "dead", |p| p.set_aside.dead == 1).await;
    assert_eq!(processor.definition["webhook_headers"], json!({"Authorization": "Bearer {secret:CRM}"}));
    assert_eq!(receiver.requests.lock()[0].0["authorization"], format!("Bearer {SECRET}"));
    assert_eq!(cluster.dead_letters("p").await[0].cause, "*** has expired");

    cluster.stop("n1").await;
    let is_stored = |text: &str| {
        let grep = std::process::Command::new("grep").args(["-rqF", text]).arg(cluster.folder()).status();
        grep.unwrap().success()
    };
    assert!(is_stored("{secret:CRM}") && !is_stored(SECRET));
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_in_urls_are_never_shown() {
    let cluster = node_with(&events(1)).await;
    let mut receiver = Receiver::start(|_| (422, "Cannot POST /hook/hunter2path?key=hunter2".into())).await;
    receiver.url += "/hunter2path?key=hunter2";
    receiver.subscribe(&cluster, "p", &[]).await;
    cluster.wait_for("p", "dead", |p| p.set_aside.dead == 1).await;
    let other = receiver.url.clone() + "b";
    let with_password = cluster.url("n1").replace("//", "//me:hunter2@") + "/path";
    for command in [
        &["processor", "show", "p"][..],
        &["dead-letter", "list", "p", "-o", "json"],
        &["processor", "edit", "p", "--webhook", &other],
        &["processor", "edit", "p", "--webhook", &with_password],
        &["processor", "edit", "p", "--exec", &format!("true '{other}'")],
        &["processor", "show", "p", "-o", "json"],
        &["status", "--server", &with_password],
    ] {
        let output = cluster.run(command).await;
        let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            (shown.contains("***") || command[0] == "status") && !shown.contains("hunter2"),
            "{command:?}: {shown}"
        );
    }
    let (_, refused) = cluster.run_err(&["processor", "edit", "p", "--exec", "true http://h/***"]).await;
    assert!(refused.contains("give the whole URL"), "{refused}");
    for path in ["/processors", "/operations", "/status", "/events?context=system"] {
        assert!(!cluster.get("n1", path).await.contains("hunter2"), "{path}");
    }
    assert!(!std::fs::read_to_string(cluster.log("n1")).unwrap().contains("hunter2"));
}

#[test]
fn delivered_attributes_have_the_types_of_cloudevents_at_any_position() {
    assert_eq!(STORED.lines().count(), DELIVERED.lines().count());
    for (stored, delivered) in STORED.lines().zip(DELIVERED.lines()) {
        let stored = cloudevent::stored_from_json(stored).unwrap();
        let parse = |json: &str| serde_json::from_str::<Map<String, Value>>(json).unwrap();
        assert_eq!(parse(&cloudevent::to_strict_json(&stored)), parse(delivered));
        for (name, value) in parse(delivered).iter().filter(|(name, _)| *name != "data") {
            let is_integer = value.as_i64().is_some_and(|number| i32::try_from(number).is_ok());
            assert!(value.is_string() || value.is_boolean() || is_integer, "{name} in {delivered}");
        }
        assert_eq!(cloudevent::stored_from_json(delivered).unwrap().position, stored.position);
        cloudevent::from_json(delivered).expect("another cluster can be the receiver");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_deliver_valid_cloudevents_and_reads_return_what_was_given() {
    let without_places =
        |lines: &str| -> Vec<_> { lines.lines().map(|line| cloudevent::from_json(line).unwrap()).collect() };
    let (cluster, receiver) = (node_with(STORED).await, Receiver::start(|_| (204, String::new())).await);
    receiver.subscribe(&cluster, "p", &[]).await;
    cluster.wait_passed("p").await;
    let bodies: String = receiver.requests.lock().iter().flat_map(|(_, body)| [body, "\n"]).collect();
    assert_eq!(without_places(&bodies), without_places(DELIVERED));
    assert_eq!(without_places(&cluster.run_ok(&["export"]).await), without_places(STORED));
}
