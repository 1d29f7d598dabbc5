//! The bridges against RabbitMQ.

use std::process::Command;

use serde_json::{Value, json};

use crate::{
    common::{self, binary},
    pki::write_private,
    process::Process,
    rig::{Rig, event},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java and RabbitMQ"]
async fn bridges_exchange_events_with_rabbitmq() {
    let rig = &mut Rig::new("amqp").await;
    let (_port_mapper, mut broker) = start(rig).await;
    common::the_sdk_reads_the_selected_events(rig, "structured", Value::Null).await;
    common::tls_and_logins_work(rig, [("user@", "--broker-password-file password"), ("", "")]).await;
    common::a_refused_event_delays_only_its_sequence(rig, Value::Null, "message size").await;
    only_unroutable_events_are_set_aside(rig).await;
    a_full_queue_is_an_outage(rig).await;
    every_message_is_stored_or_kept_by_one_bridge_at_a_time(rig).await;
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
    let letters = rig.cluster.run_ok(&["dead-letter", "list", "routes-out", "-o", "json"]).await;
    assert!(letters.contains("no queue takes") && letters.contains("255 bytes"), "{letters}");
    bridge.stop().await;
    let _bridge = rig.bridge("out", "routes", "--allow-unroutable");
    rig.cluster.wait_for("routes-out", "one dead letter", |processor| processor.set_aside.sequences == 1).await;
}

async fn a_full_queue_is_an_outage(rig: &mut Rig) {
    rig.create("full", json!({"x-max-length": 1, "x-overflow": "reject-publish"})).await;
    rig.append("full", &[0, 7, 14].map(event)).await;
    let outbound = rig.bridge("out", "full", "");
    outbound.logs("a queue may be full").await;
    assert!(rig.cluster.dead_letters("full-out").await.is_empty());
    let _inbound = rig.bridge("in", "full", "");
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

async fn start(rig: &Rig) -> (Process, Process) {
    let ([plain, secure, distribution, mapper], folder) = (rig.addresses(), rig.cluster.folder().display());
    // The second is the common name in the client certificate.
    let users = ["user", "rcgen self signed cert"];
    let definitions = json!({
        "vhosts": [{"name": "/"}],
        "users": users.map(|name| json!({"name": name, "password": "secret", "tags": ""})),
        "permissions": users.map(|user| json!({"user": user, "vhost": "/", "configure": ".", "read": ".", "write": "."})),
    });
    let definitions = write_private(&rig.cluster, "definitions.json", &definitions.to_string());
    let settings = format!(
        "listeners.tcp.1 = {plain}
        listeners.ssl.1 = {secure}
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
    let port = |address: &str| address.rsplit(':').next().unwrap().to_owned();
    let variables = [
        ("HOME", folder.to_string()),
        ("ERL_EPMD_ADDRESS", "127.0.0.1".into()),
        ("ERL_EPMD_PORT", port(&mapper)),
        ("RABBITMQ_DIST_PORT", port(&distribution)),
        ("RABBITMQ_NODENAME", "bridges@localhost".into()),
        ("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", "-kernel inet_dist_use_interface {127,0,0,1}".into()),
        ("RABBITMQ_CONFIG_FILE", write_private(&rig.cluster, "rabbitmq.conf", &settings)),
        ("RABBITMQ_ENABLED_PLUGINS_FILE", write_private(&rig.cluster, "plugins", "[rabbitmq_auth_mechanism_ssl].")),
        ("RABBITMQ_MNESIA_BASE", format!("{folder}/rabbitmq")),
        ("RABBITMQ_LOG_BASE", folder.to_string()),
        ("RABBITMQ_LOGS", "-".into()),
    ];
    let [mapper, broker] = ["epmd", "/usr/lib/rabbitmq/bin/rabbitmq-server"].map(|program| {
        let mut command = Command::new(program);
        command.envs(variables.clone()).current_dir(rig.cluster.folder());
        Process::new(command)
    });
    broker.logs("started TLS (SSL) listener").await;
    (mapper, broker)
}
