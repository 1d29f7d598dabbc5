//! The bridges against RabbitMQ.

use std::{ops::Range, process::Command};

use serde_json::{Value, json};

use crate::brokers::{
    common::{self, binary},
    pki::write_private,
    process::{Process, until},
    rig::{Rig, event, port},
    streams,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java and RabbitMQ"]
async fn bridges_exchange_events_with_rabbitmq() {
    let rig = &mut Rig::new("amqp").await;
    let (_port_mapper, mut broker) = start(rig).await;
    // RabbitMQ loses a quorum queue if it is killed just after it has created it.
    rig.create("outage", json!({"x-queue-type": "quorum"})).await;
    common::the_sdk_reads_the_selected_events(rig, "structured", Value::Null).await;
    common::tls_and_logins_work(rig, [("user@", "--broker-password-file password"), ("", "")]).await;
    common::a_refused_event_delays_only_its_sequence(rig, Value::Null, "message size").await;
    only_unroutable_events_are_set_aside(rig).await;
    a_full_queue_is_an_outage(rig).await;
    every_message_is_stored_or_kept_by_one_bridge_at_a_time(rig).await;
    a_bridge_that_cannot_append_takes_no_message_and_is_reported(rig).await;
    only_a_message_with_garbled_properties_is_rejected(rig).await;
    a_stream_is_read_from_its_tracked_offset(rig).await;
    streams::compressed_batches_are_never_passed_silently(rig).await;
    streams::a_busy_stream_does_not_hide_its_first_batch(rig).await;
    streams::only_the_stream_protocol_explains_the_brokers_own_records(rig).await;
    streams::retention_is_noticed_with_and_without_the_stream_protocol(rig).await;
    common::running_bridges_use_renewed_files(rig, &mut broker, "definitions.json").await;
    common::an_outage_costs_no_attempt(rig, &mut broker).await;
    common::kills_lose_repeat_and_reorder_nothing(rig, &mut broker, json!({"x-queue-type": "quorum"})).await;
}

async fn only_unroutable_events_are_set_aside(rig: &mut Rig) {
    rig.create("routes", Value::Null).await;
    let mut events: Vec<_> = (0..7).map(event).collect();
    (events[2]["type"], events[4]["type"]) = ("unbound.v1".into(), "long".repeat(64).into());
    rig.append("routes", &events).await;
    let bridge = rig.bridge("out", "routes", "--mode plain");
    rig.published("routes").await;
    let mut read: Vec<String> = serde_json::from_value(rig.peer("read", "routes", Value::Null)).unwrap();
    read.sort();
    assert_eq!(read, ["0", "1", "3", "5", "6"]);
    let dead_letters = rig.cluster.run_ok(&["dead-letter", "list", "routes-out", "-o", "json"]).await;
    assert!(dead_letters.contains("no queue takes") && dead_letters.contains("255 bytes"), "{dead_letters}");
    bridge.stop().await;
    let _bridge = rig.bridge("out", "routes", "--allow-unroutable");
    rig.cluster.wait_for("routes-out", "one dead letter", |processor| processor.set_aside.sequences == 1).await;
}

async fn a_full_queue_is_an_outage(rig: &mut Rig) {
    rig.create("full", json!({"x-max-length": 1, "x-overflow": "reject-publish"})).await;
    rig.append("full", &[0, 7, 14].map(event)).await;
    // Stopping a bridge during the outage fails no event either.
    for _ in 0..2 {
        let outbound = rig.bridge("out", "full", "");
        outbound.logs("a queue may be full").await;
        assert!(rig.cluster.dead_letters("full-out").await.is_empty());
        outbound.stop().await;
    }
    let _bridges = (rig.bridge("out", "full", ""), rig.bridge("in", "full", ""));
    rig.expect("full", json!([0, 7, 14])).await;
}

async fn every_message_is_stored_or_kept_by_one_bridge_at_a_time(rig: &mut Rig) {
    rig.create("mixed", json!({"x-queue-type": "quorum"})).await;
    let plain = json!({"id": "p", "body": "3", "headers": {"table": {"list": [1, true, "a"]}}});
    let messages = json!([binary("cloudEvents:", "a", "1"), binary("ce-", "b", "2"), plain, plain, {"body": "4"}]);
    rig.peer("send", "mixed", messages);
    let first = rig.bridge("in", "mixed", "");
    rig.expect("mixed", json!([1, 2, 3, 4])).await;
    let second = rig.bridge("in", "mixed", "");
    second.logs("another consumer").await;
    first.stop().await;
    rig.peer("send", "mixed", json!([{"body": "4"}, {"body": "5", "headers": {"cloudEvents_id": "c"}}]));
    let stored = rig.stored("mixed", 6).await;
    assert_eq!(stored[2]["headers"], json!([["table", r#"{"list":[1,true,"a"]}"#]]));
    assert_eq!(json!([stored[4]["data"], stored[5]["data"]["body"]]), json!([4, "5"]));
    second.logs("`source` is missing").await;
}

fn numbered(numbers: Range<usize>) -> Value {
    numbers.map(|number| json!({"id": number.to_string(), "body": number.to_string()})).collect()
}

async fn a_bridge_that_cannot_append_takes_no_message_and_is_reported(rig: &mut Rig) {
    rig.peer("create", "early", json!({"x-queue-type": "quorum", "x-delivery-limit": 1}));
    rig.peer("send", "early", numbered(0..300));
    let mut bridge = rig.bridge("in", "early", "");
    for _ in 0..3 {
        bridge.logs("the bridge waits").await;
        bridge.kill();
        bridge.start();
    }
    rig.status("early-in", |it| it.state == "waiting" && it.context == "early-in" && it.lag_messages == Some(300))
        .await;
    rig.node.context("early-in").create().await.unwrap();
    rig.expect("early", (0..300).collect()).await;
    rig.status("early-in", |it| it.state == "running" && it.lag_messages == Some(0)).await;
    // A node shows a report before it has registered the bridge, and only a registered one is listed as stopped.
    let events = async || rig.cluster.run_ok(&["read", "--context", "system", "-o", "ndjson"]).await;
    let is_registration = |line: &str| line.contains("evener.bridge-started.v1") && line.contains("early-in");
    until("the registration", async || events().await.lines().any(is_registration)).await;

    bridge.kill();
    rig.status("early-in", |it| it.state == "stopped").await;
    rig.finding("bridge-stopped", "bridge/", true).await;
    let metric = r#"evener_bridge_running{bridge="early-in",context="early-in",direction="in"} 0"#;
    until("the metric", async || rig.cluster.get("n1", "/metrics").await.contains(metric)).await;
    rig.cluster.run_ok(&["bridge", "forget", "early-in", "--context", "early-in"]).await;
    until("its removal", async || !rig.cluster.run_ok(&["bridge", "list"]).await.contains("early-in")).await;
}

async fn only_a_message_with_garbled_properties_is_rejected(rig: &mut Rig) {
    rig.create("garbled", json!({"x-queue-type": "quorum", "x-delivery-limit": 1})).await;
    rig.peer("send", "garbled", numbered(0..100));
    rig.peer("send", "garbled", json!([{"body": "-1", "correlation": "a~"}]));
    rig.peer("send", "garbled", numbered(101..200));
    let _bridge = rig.bridge("in", "garbled", "");
    let mut stored = rig.stored("garbled", 200).await;
    let rejected = stored.remove(100);
    assert_eq!(json!([rejected["subject"], rejected["data"]["body"]]), json!(["garbled-in-rejected", "-1"]));
    let retried = rig.cluster.run_ok(&["bridge", "retry", "garbled-in", "--context", "garbled-in"]).await;
    assert!(retried.contains("1 still rejected"), "{retried}");
    assert!(stored.iter().map(|event| &event["data"]).eq(&Vec::from_iter((0..100).chain(101..200).map(Value::from))));
}

async fn a_stream_is_read_from_its_tracked_offset(rig: &mut Rig) {
    rig.create("stream", json!({"x-queue-type": "stream"})).await;
    for count in [20, 40] {
        // Without ids, only the offset prevents repeats.
        rig.peer("send", "stream", (count - 20..count).map(|number| json!({"body": number.to_string()})).collect());
        let bridge = rig.bridge("in", "stream", "");
        rig.expect("stream", (0..count).collect()).await;
        bridge.stop().await;
    }
    rig.peer("delete", "stream", Value::Null);
    rig.peer("create", "stream", json!({"x-queue-type": "stream"}));
    rig.peer("send", "stream", numbered(100..150));
    rig.bridge("in", "stream", "").exits(4, "was deleted and created again").await;

    rig.create("new", json!({"x-queue-type": "stream"})).await;
    rig.peer("send", "new", numbered(0..5));
    let bridge = rig.bridge("in", "new", "--only-new");
    bridge.logs("connected").await;
    rig.peer("send", "new", numbered(5..7));
    rig.expect("new", json!([5, 6])).await;
}

async fn start(rig: &Rig) -> (Process, Process) {
    let ([plain, secure, distribution, mapper, streams, secure_streams], folder) =
        (rig.addresses(), rig.cluster.folder().display());
    // The second is the common name in the client certificate.
    let users = [("user", "secret"), ("rcgen self signed cert", "secret"), ("renewed", "first-secret")];
    let permit = |(user, _)| json!({"user": user, "vhost": "/", "configure": ".", "read": ".", "write": "."});
    let definitions = json!({
        "vhosts": [{"name": "/"}],
        "users": users.map(|(name, password)| json!({"name": name, "password": password, "tags": ""})),
        "permissions": users.map(permit),
    });
    let definitions = write_private(&rig.cluster, "definitions.json", &definitions.to_string());
    let settings = format!(
        "listeners.tcp.1 = {plain}
        listeners.ssl.1 = {secure}
        stream.listeners.tcp.1 = {streams}
        stream.listeners.ssl.1 = {secure_streams}
        ssl_options.cacertfile = {folder}/ca.pem
        ssl_options.certfile = {folder}/leaf.pem
        ssl_options.keyfile = {folder}/leaf.pem
        ssl_options.verify = verify_peer
        ssl_cert_login_from = common_name
        auth_mechanisms.1 = PLAIN
        auth_mechanisms.2 = EXTERNAL
        load_definitions = {definitions}
        max_message_size = 100000\n"
    );
    let plugins = "[rabbitmq_auth_mechanism_ssl, rabbitmq_stream].";
    let variables = [
        ("HOME", folder.to_string()),
        ("ERL_EPMD_ADDRESS", "127.0.0.1".into()),
        ("ERL_EPMD_PORT", port(&mapper).to_string()),
        ("RABBITMQ_DIST_PORT", port(&distribution).to_string()),
        ("RABBITMQ_NODENAME", "bridges@localhost".into()),
        ("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", "-kernel inet_dist_use_interface {127,0,0,1}".into()),
        ("RABBITMQ_CONFIG_FILE", write_private(&rig.cluster, "rabbitmq.conf", &settings)),
        ("RABBITMQ_ENABLED_PLUGINS_FILE", write_private(&rig.cluster, "plugins", plugins)),
        ("RABBITMQ_MNESIA_BASE", format!("{folder}/rabbitmq")),
        ("RABBITMQ_LOG_BASE", folder.to_string()),
        ("RABBITMQ_LOGS", "-".into()),
    ];
    // Distributions still have RabbitMQ 3, whose queues have no delivery limit by default.
    let installed = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/ci/rabbitmq");
    let path = format!("{installed}/bin:{}", std::env::var("PATH").unwrap());
    let [mapper, broker] = ["bin/epmd", "lib/rabbitmq/sbin/rabbitmq-server"].map(|program| {
        let mut command = Command::new(format!("{installed}/{program}"));
        command.envs(variables.clone()).env("PATH", &path).current_dir(rig.cluster.folder());
        Process::new(command)
    });
    broker.logs(&format!("started TLS (SSL) listener on {secure}")).await;
    (mapper, broker)
}
