//! Traces from appends to handlers, as real processes export them over OTLP.

mod library;
mod receiver;

use std::{fs, path::Path};

use evener_core::common::Limits;
use evener_tests::test_cluster::TestCluster;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use receiver::{Receiver, id};
use serde_json::{Value, json};

const EVENER: &str = env!("CARGO_BIN_EXE_evener-under-test");
const ONE: &str = "00-11111111111111111111111111111111-1111111111111111-01";
const OTHER: &str = "00-22222222222222222222222222222222-2222222222222222-01";

async fn traced_node(variables: &[(&str, &str)]) -> TestCluster {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node_with("n1", Path::new(EVENER), &["--webhook-hosts", "127.0.0.1"], variables).await;
    cluster
}

fn event(id: &str) -> Value {
    json!({"id": id, "source": "/s", "type": "t", "subject": id, "data": "private", "zone": "a"})
}

async fn post(url: &str, parent: &str, state: &str, event: &Value) -> Value {
    let request = evener_tests::http::client().post(url).header("traceparent", parent).header("tracestate", state);
    request.json(&json!({"events": [event]})).send().await.unwrap().json().await.unwrap()
}

async fn stored(cluster: &TestCluster, stream: &str) -> Value {
    let lines = cluster.get("n1", &format!("/events?stream={stream}")).await;
    let event: Value = serde_json::from_str(lines.lines().next().unwrap()).unwrap();
    assert_eq!(event["subject"], stream);
    event
}

#[tokio::test]
async fn a_trace_leads_from_http_to_programs_and_webhooks_but_not_to_a_replay() {
    let receiver = Receiver::start().await;
    let mut cluster = traced_node(&receiver.variables()).await;
    let (hook, seen) = (format!("{}/hook", receiver.url), cluster.folder().join("seen"));
    let program = format!(r#"head -n 1 > {seen:?}; echo '{{"delivery":1,"ok":true}}'"#);
    cluster.run_ok(&["processor", "create", "hook", "--webhook", &hook, "--retry-first", "100ms"]).await;
    cluster.run_ok(&["processor", "create", "program", "--exec", &program]).await;
    post(&(cluster.url("n1") + "/events"), ONE, "a=b", &event("e")).await;

    let [append] = receiver.children(ONE, "append").await;
    let [_] = receiver.children(&id(&append), "process program").await;
    let line: Value = serde_json::from_slice(&fs::read(seen).unwrap()).unwrap();
    assert_eq!(line["event"]["traceparent"], id(&append));
    let attempts: [_; 2] = receiver.children(&id(&append), "process hook").await;
    for (attempt, headers) in attempts.iter().zip(receiver.hooks.lock().iter()) {
        assert!(headers["traceparent"] == id(attempt) && headers["tracestate"] == "a=b", "{headers:?}");
    }
    assert_eq!(attempts.map(|attempt| attempt.status.unwrap().code), [2, 0], "an error, then none");

    cluster.run_ok(&["processor", "reset", "program", "--to", "beginning", "--yes"]).await;
    cluster.run_ok(&["wait", "caught-up", "program"]).await;
    cluster.stop("n1").await;
    let spans = receiver.spans.lock();
    assert!(spans.len() == 4 && !format!("{spans:?}").contains("private"), "{spans:?}");
}

#[tokio::test]
async fn grpc_and_batches_continue_a_trace_and_a_stopping_node_sends_its_spans() {
    let receiver = Receiver::start().await;
    let mut cluster = traced_node(&[receiver.variables()[0], ("OTEL_BSP_SCHEDULE_DELAY", "3600000")]).await;
    post(&(cluster.url("n1") + "/events/batch"), ONE, "", &event("b")).await;
    // An `AppendRequest` with one event, whose id, source, type and subject are "g".
    let message = axum::body::Body::from("\0\0\0\0\x0e\x0a\x0c\x0a\x01g\x12\x01g\x1a\x01g\x22\x01g");
    let request = axum::http::Request::post(cluster.url("n1") + "/evener.v1.Events/Append");
    let request = request.header("content-type", "application/grpc").header("traceparent", OTHER).body(message);
    Client::builder(TokioExecutor::new()).http2_only(true).build_http().request(request.unwrap()).await.unwrap();
    let events = [(ONE, stored(&cluster, "b").await), (OTHER, stored(&cluster, "g").await)];
    assert_eq!(cluster.stop("n1").await, Some(0));
    for (parent, event) in events {
        let [append] = receiver.children(parent, "append").await;
        assert_eq!(event["traceparent"], id(&append));
    }
}

#[tokio::test]
async fn p3_a_retry_in_another_trace_is_a_repetition_on_nodes_with_and_without_tracing() {
    let receiver = Receiver::start().await;
    let mut cluster = traced_node(&receiver.variables()).await;
    cluster.add_node("n2", &[]).await;
    cluster.run_ok(&["wait", "ready"]).await;
    let urls = ["n1", "n2"].map(|name| cluster.url(name) + "/events");
    for (position, name) in ["traced", "untraced"].into_iter().enumerate() {
        post(&urls[position], ONE, "a=b", &event(name)).await;
        assert_eq!(stored(&cluster, name).await["traceparent"].is_string(), name == "traced");
        for url in &urls {
            assert_eq!(post(url, OTHER, "", &event(name)).await["first"], position);
            for attribute in ["data", "type", "zone"] {
                let mut changed = event(name);
                changed[attribute] = "other".into();
                assert_eq!(post(url, OTHER, "", &changed).await["code"], "EV0203");
            }
        }
    }
    let raced = event("raced");
    let answers = futures::future::join_all(urls.iter().cycle().take(16).map(|url| post(url, ONE, "", &raced))).await;
    assert!(answers.iter().all(|answer| answer["first"] == 2), "{answers:?}");
}

#[tokio::test]
async fn a_context_is_stored_only_if_it_is_sampled_valid_and_within_the_limits() {
    let receiver = Receiver::start().await;
    let cluster = traced_node(&receiver.variables()).await;
    let append = async |parent: &str, state: &str, event: Value| {
        post(&(cluster.url("n1") + "/events"), parent, state, &event).await;
        stored(&cluster, event["subject"].as_str().unwrap()).await
    };
    assert!(append(&ONE.replace("-01", "-00"), "", event("unsampled")).await["traceparent"].is_null());
    let invalid = append("nonsense", "", event("invalid")).await;
    let [root] = receiver.children("", "append").await;
    assert_eq!(invalid["traceparent"], id(&root));
    for bytes in [512, 513] {
        let state = format!("a={},b={}", "x".repeat(256), "x".repeat(bytes - 261));
        assert_eq!(append(ONE, &state, event(&bytes.to_string())).await["tracestate"] == state, bytes == 512);
    }
    let (mut own, mut full) = (event("own"), event("full"));
    own["traceparent"] = OTHER.into();
    assert_eq!(append(ONE, "", own).await["traceparent"], OTHER);
    (1..Limits::DEFAULT.event_extensions_max).for_each(|nth| full[format!("x{nth}")] = 1.into());
    assert!(append(ONE, "", full).await["traceparent"].is_null());
}

#[tokio::test]
async fn an_import_stores_its_events_as_they_are() {
    let receiver = Receiver::start().await;
    let cluster = traced_node(&receiver.variables()).await;
    let file = cluster.folder().join("events.ndjson");
    fs::write(&file, event("e").to_string()).unwrap();
    cluster.run_ok(&["import", file.to_str().unwrap()]).await;
    assert!(stored(&cluster, "e").await["traceparent"].is_null());
}

#[tokio::test]
async fn a_node_runs_untraced_if_the_variables_say_so_or_are_wrong() {
    let receiver = Receiver::start().await;
    let with_password = receiver.url.replace("//", "//me:hunter2@") + "/a b";
    for (name, value, logged) in [
        ("OTEL_SDK_DISABLED", "TRUE", "ready"),
        ("OTEL_TRACES_EXPORTER", "none", "ready"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc", "\"grpc\" is not supported"),
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", receiver.url.trim_start_matches("http://"), "does not start with"),
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &with_password, "traces are not exported"),
    ] {
        let cluster = traced_node(&[receiver.variables()[0], (name, value)]).await;
        cluster.wait_logged("n1", logged).await;
        post(&(cluster.url("n1") + "/events"), ONE, "", &event("e")).await;
        assert!(stored(&cluster, "e").await["traceparent"].is_null(), "{name}");
        assert!(!fs::read_to_string(cluster.log("n1")).unwrap().contains("hunter2"));
    }
}
