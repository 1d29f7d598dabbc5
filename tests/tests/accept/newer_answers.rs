//! Readers ignore the fields that a newer server adds to its answers, and servers refuse unknown fields in requests.

use std::future::IntoFuture;

use axum::{
    Json, Router,
    body::Bytes,
    http::{Method, Uri},
};
use evener::{codes, prelude::*};
use evener_tests::test_cluster::{TIMEOUT, TestCluster};
use serde_json::{Value, json};
use tokio::{net::TcpListener, time::timeout};

use super::{EVENER, RECORD};

fn add_fields(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            // The keys of these are the names of members or processors, not fields.
            let maps = ["directories", "disallowed", "versions", "workers_balanced", "zones"];
            fields.iter_mut().filter(|(key, _)| !maps.contains(&key.as_str())).for_each(|(_, value)| add_fields(value));
            fields.insert("added_later".into(), json!({"any": [1]}));
        }
        Value::Array(values) => values.iter_mut().for_each(add_fields),
        _ => {}
    }
}

/// Starts a node; returns it with the URL of a proxy that adds a field to each object of its JSON answers.
async fn newer_server() -> (TestCluster, String) {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let node = cluster.url("n1");
    let forward = move |method: Method, uri: Uri, body: Bytes| async move {
        let request = evener_tests::http::client().request(method, format!("{node}{}", uri.path_and_query().unwrap()));
        let answer = request.header("content-type", "application/json").body(body).send().await.unwrap();
        let (status, mut body) = (answer.status(), answer.json::<Value>().await.unwrap_or_default());
        add_fields(&mut body);
        (status, Json(body))
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().fallback(forward)).into_future());
    (cluster, url)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_ignores_unknown_fields() {
    let (cluster, url) = newer_server().await;
    std::fs::write(cluster.folder().join("fail-always"), "bad").unwrap();
    let exec = format!("'{RECORD}' '{}'", cluster.folder().display());
    cluster.run_ok(&["processor", "create", "p", "--exec", &exec, "--server", &url]).await;
    cluster.run_ok(&["append", "bad", "--type", "t"]).await;
    cluster.wait_for("p", "failing", |processor| processor.set_aside.letters == 1).await;
    // Members and `wait` read statuses into the same types. The proxy does not speak gRPC, which `wait` needs too.
    for command in [
        "status",
        "cluster status",
        "cluster limits",
        "context list",
        "processor list",
        "processor show p",
        "processor busiest p",
        "dead-letter list p",
        "processor pause p",
        "operations",
    ] {
        cluster.run_ok(&command.split(' ').chain(["--server", &url]).collect::<Vec<_>>()).await;
    }
    let error = async |url: &str| Node::connect(url).unwrap().processor("missing").status().await.unwrap_err();
    assert_eq!(error(&url).await, error(&cluster.url("n1")).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connected_program_still_compares_a_definition_that_has_unknown_fields() {
    async fn ignore(_: Raw) {}
    let (cluster, url) = newer_server().await;
    cluster.run_ok(&["processor", "create", "p", "--remote", "--type", "a"]).await;
    let other: Processor = Processor::new("p").on_any(ignore).types(["b"]);
    let refused = timeout(TIMEOUT, Node::connect(&url).unwrap().work(other)).await.unwrap().unwrap_err();
    let error = refused.cause().downcast_ref::<evener::error::ApiError>();
    assert!(error.is_some_and(|error| error.is(&codes::EXISTS)), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_skips_a_trailer_that_has_unknown_fields() {
    let (cluster, _) = newer_server().await;
    let file = cluster.folder().join("read.ndjson");
    let lines = [r#"{"id":"1","source":"/s","type":"t"}"#, r#"{"next":1,"marker":1,"added_later":true}"#];
    std::fs::write(&file, lines.join("\n")).unwrap();
    cluster.run_ok(&["import", file.to_str().unwrap()]).await;
    assert_eq!(cluster.status().await.head, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_with_an_unknown_field_is_refused() {
    let (cluster, _) = newer_server().await;
    for (path, body) in [
        ("/events", json!({"events": [], "misspelt": 1})),
        ("/events/read", json!({"criteria": [{"misspelt": 1}]})),
        ("/processors", json!({"name": "p", "remote": true, "misspelt": 1})),
        ("/processors", json!({"name": "p", "remote": true, "retry": {"misspelt": 1}})),
        ("/cluster/limits", json!({"limit": "event_tags_max", "value": 9, "misspelt": 1})),
    ] {
        let answer = evener_tests::http::client().post(cluster.url("n1") + path).json(&body).send().await.unwrap();
        assert!(answer.status().is_client_error(), "{body}");
        assert!(answer.text().await.unwrap().contains("misspelt"), "{body}");
    }
}
