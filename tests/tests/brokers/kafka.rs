//! The bridges against a Kafka broker.

use evener::{Criteria, cloudevent};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::brokers::{
    common::{self, binary},
    pki::write_private,
    process::{Process, until},
    rig::{Rig, TLS, event, java},
};

/// `[1]`, compressed.
const GZIPPED: &str = "H4sIAAAAAAACA4s2jAUAuDIvTAMAAAA=";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java and Kafka"]
async fn bridges_exchange_events_with_kafka() {
    let rig = &mut Rig::new("kafka").await;
    let mut broker = start(rig).await;
    for mode in ["structured", "binary"] {
        common::the_sdk_reads_the_selected_events(rig, mode, json!({"partitions": "5"})).await;
    }
    let from_file = ("user@", "--sasl scram-sha-512 --broker-password-file password");
    common::tls_and_logins_work(rig, [("user:%73ecret@", "--sasl scram-sha-256"), from_file]).await;
    a_bridge_exits_cleanly_while_its_client_is_still_closing(rig).await;
    common::a_refused_event_delays_only_its_sequence(rig, json!({"max.message.bytes": "100000"}), "too large").await;
    every_message_is_stored_or_kept(rig).await;
    bytes_come_back_exactly(rig).await;
    unusual_messages_are_stored_and_rejected_ones_later(rig).await;
    an_oauth_login_is_renewed_and_the_group_has_the_offsets(rig).await;
    the_manuals_oauth_login_works(rig).await;
    compressed_batches_are_read_up_to_a_limit(rig).await;
    only_committed_transactions_are_stored(rig).await;
    gaps_of_compaction_are_passed(rig).await;
    changes_of_the_topic_are_noticed(rig).await;
    common::running_bridges_use_renewed_files(rig, &mut broker, "kafka.properties").await;
    rig.create("outage", json!({"partitions": "3"})).await;
    common::an_outage_costs_no_attempt(rig, &mut broker).await;
    common::kills_lose_repeat_and_reorder_nothing(rig, &mut broker, json!({"partitions": "3"})).await;
}

/// A client that reconnects at once is likely to be inside OpenSSL when its process exits.
async fn a_bridge_exits_cleanly_while_its_client_is_still_closing(rig: &Rig) {
    let url = format!("kafkas://user:secret@{}", rig.addresses()[1]);
    let flags = "--kafka-property reconnect.backoff.ms=0 --kafka-property enable.sparse.connections=false";
    for _ in 0..8 {
        for mut bridge in [(); 10].map(|()| rig.bridge_to(&url, "out", "tls", flags)) {
            bridge.exits(2, "TLS failed").await;
        }
    }
}

async fn every_message_is_stored_or_kept(rig: &mut Rig) {
    rig.cluster.run_ok(&["cluster", "set-limit", "event_bytes_max", "1000000"]).await;
    rig.create("mixed", json!({"max.message.bytes": "2000000"})).await;
    let messages = json!([
        {"max.request.size": 2_000_000},
        {"event": event(0)},
        {"event": event(0)},
        {"key": "k", "body": "[1]", "headers": {"empty": null, "traceparent": "00-1"}},
        {"key": "\0\u{7}"},
        {"body": "{", "headers": {"content-type": "application/cloudevents+json"}},
        binary("ce_", "a", "1"),
        binary("ce_", "a", "2"),
        {"body": "x", "times": 1_100_000},
        {"body": "9"},
    ]);
    rig.peer("send", "mixed", messages);
    // Two instances of a bridge store each message once, too.
    let _bridges = [(); 2].map(|()| rig.bridge("in", "mixed", "--type plain.v1"));
    let stored = rig.stored("mixed", 12).await;
    let fields = |at: usize, names: &[&str]| Value::from_iter(names.iter().map(|name| stored[at][name].clone()));
    assert_eq!(stored[0], event(0));
    assert_eq!(
        fields(1, &["source", "type", "subject", "data", "headers", "traceparent"]),
        json!(["/kafka/mixed", "plain.v1", "k", [1], [["empty", null]], "00-1"])
    );
    assert_eq!(fields(2, &["subject", "data"]), json!(["0x0007", null]));
    assert_eq!(fields(3, &["subject", "type"]), json!(["mixed-in-rejected", "bridge.message-rejected.v1"]));
    assert_eq!(json!([stored[3]["data"]["body"], stored[4]["data"], stored[5]["data"]["body"]]), json!(["{", 1, "2"]));
    let parts = stored[6..11].iter().flat_map(|part| cloudevent::from_json(&part.to_string()).unwrap().data);
    let whole: Value = serde_json::from_slice(&parts.collect::<Vec<_>>()).unwrap();
    assert!(whole["body"] == "x".repeat(1_100_000) && stored[11]["data"] == 9 && stored.len() == 12);
}

async fn bytes_come_back_exactly(rig: &mut Rig) {
    // Protobuf that looks like JSON, an empty value, a tombstone, JSON with line breaks, and gzip.
    let bodies = json!(["Cg0xMjM0NTY3ODkwMTIz", "", null, "ew0KICAiYSI6IDEuMAp9Cg==", GZIPPED]);
    let messages = bodies.as_array().unwrap().iter().map(|body| match body {
        Value::Null => json!({"key": "k"}),
        body => json!({"key": "k", "base64": body}),
    });
    rig.create("bytes", Value::Null).await;
    rig.peer("send", "bytes", [json!({})].into_iter().chain(messages).collect());
    let _inbound = rig.bridge("in", "bytes", "");
    let stored = rig.stored("bytes", 5).await;
    assert_eq!(json!([stored[0]["data_base64"], stored[3]["data"]]), json!([bodies[0], {"a": 1.0}]));
    rig.create("copy", Value::Null).await;
    let events = rig.node.context("bytes-in").read(Criteria::ANY).await.unwrap().events;
    rig.node.context("copy-out").append_raw(events.into_iter().map(|stored| stored.event)).await.unwrap();
    let _outbound = rig.bridge("out", "copy", "--mode plain");
    rig.published("copy").await;
    assert_eq!(rig.peer("read-bytes", "copy", Value::Null), bodies);
}

async fn unusual_messages_are_stored_and_rejected_ones_later(rig: &mut Rig) {
    rig.create("unusual", Value::Null).await;
    let mut old = binary("ce_", "old", "3");
    (old["headers"]["ce_specversion"], old["headers"]["ce_partitionkey"]) = ("0.3".into(), "p".into());
    let mut tagged = binary("ce_", "tagged", "4");
    tagged["headers"]["ce_tags"] = "t".repeat(300).into();
    let messages = json!([
        {},
        {"base64": GZIPPED, "headers": {"content-type": "application/json", "content-encoding": "gzip"}},
        {"key": "k".repeat(551), "body": "1"},
        {"body": "2", "headers": {"long": "h".repeat(5_000)}},
        old,
        tagged,
    ]);
    rig.peer("send", "unusual", messages);
    let _bridge = rig.bridge("in", "unusual", "");
    let stored = rig.stored("unusual", 5).await;
    assert_eq!(stored[0]["data_base64"], GZIPPED);
    assert_eq!(
        json!([stored[1]["data"], stored[2]["data"], stored[3]["data"], stored[3]["key"]]),
        json!([1, 2, 3, "p"])
    );
    let retry = ["bridge", "retry", "unusual-in", "--context", "unusual-in"];
    assert!(rig.cluster.run_ok(&retry).await.contains("1 still rejected"));
    rig.cluster.run_ok(&["cluster", "set-limit", "tag_bytes_max", "512"]).await;
    assert!(rig.cluster.run_ok(&retry).await.starts_with("stored 1 message"));
    assert!(rig.cluster.run_ok(&retry).await.contains("1 stored before"));
    assert_eq!(rig.stored("unusual", 6).await.pop().unwrap()["data"], 4);
}

async fn an_oauth_login_is_renewed_and_the_group_has_the_offsets(rig: &mut Rig) {
    rig.create("oauth", Value::Null).await;
    let properties = "\u{feff}# The broker accepts unsigned tokens.\r\nsasl.mechanism = OAUTHBEARER\r\n\
                      sasl.oauthbearer.config=principal=user lifeSeconds=3\r\n";
    write_private(&rig.cluster, "oauth.properties", properties);
    let flags = "--broker-ca ca.pem --broker-cert leaf.pem --broker-key leaf.pem --kafka-properties oauth.properties \
                 --kafka-property enable.sasl.oauthbearer.unsecure.jwt=true";
    let bridge = rig.bridge_to(&format!("kafkas://{}", rig.addresses()[1]), "in", "oauth", flags);
    for count in 1..=4 {
        rig.peer("send", "oauth", json!([{}, {"body": "1"}]));
        until("the commit", async || rig.peer("committed", "oauth", "evener-bridge-oauth-in".into()) == count).await;
    }
    rig.expect("oauth", json!([1, 1, 1, 1])).await;
    bridge.stop().await;
}

async fn the_manuals_oauth_login_works(rig: &mut Rig) {
    // An unsigned token of `user`, which expires in 2100.
    let token = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJ1c2VyIiwiZXhwIjo0MTAyNDQ0ODAwfQ.";
    let issue =
        async move |_: String| ([("content-type", "application/json")], json!({"access_token": token}).to_string());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("sasl.oauthbearer.token.endpoint.url=http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(issue)).into_future());
    let mut blocks = include_str!("../../../docs/reference/bridges.md").split("```");
    let example = blocks.find_map(|block| block.strip_prefix("text").filter(|block| block.contains("oidc")));
    write_private(&rig.cluster, "oidc.properties", example.unwrap());
    rig.create("oidc", Value::Null).await;
    rig.append("oidc", &[event(1)]).await;
    let flags = format!("{TLS} --kafka-properties oidc.properties --kafka-property {endpoint}");
    let url = format!("kafkas://{}", rig.addresses()[1]);
    let _bridges = ["out", "in"].map(|direction| rig.bridge_to(&url, direction, "oidc", &flags));
    rig.expect("oidc", json!([1])).await;
}

async fn compressed_batches_are_read_up_to_a_limit(rig: &mut Rig) {
    rig.create("packed", Value::Null).await;
    let codecs = ["gzip", "snappy", "lz4", "zstd"];
    for codec in codecs {
        let body = format!("[{}{codec:?}]", " ".repeat(100_000));
        rig.peer("send", "packed", json!([{"compression.type": codec}, {"body": body}]));
    }
    let mut bridge = rig.bridge("in", "packed", "");
    rig.expect("packed", json!(codecs.map(|codec| [codec]))).await;
    let settings = json!({"compression.type": "zstd", "max.request.size": 99 << 20, "buffer.memory": 99 << 20});
    rig.peer("send", "packed", json!([settings, {"body": "x", "times": 64 << 20}]));
    bridge.exits(2, "raise the Kafka property receive.message.max.bytes").await;
}

async fn only_committed_transactions_are_stored(rig: &mut Rig) {
    rig.create("atomic", Value::Null).await;
    // The first aborted transaction spans several fetches, and the last one stays open.
    let (producer, large) = (json!({"transactional.id": "t"}), json!({"body": "x", "times": 700_000}));
    let steps = json!([
        producer, "begin", {"body": "1"}, "commit", "begin", large, large, large, "abort",
        "begin", {"body": "2"}, "commit", "begin", {"body": "-1"}, "abort", "begin", {"body": "-2"},
    ]);
    rig.peer("send", "atomic", steps);
    rig.peer("send", "atomic", json!([{}, {"body": "3"}]));
    let _bridge = rig.bridge("in", "atomic", "");
    rig.expect("atomic", json!([1, 2])).await;
    rig.peer("send", "atomic", json!([producer, "begin", {"body": "4"}, "commit"]));
    rig.expect("atomic", json!([1, 2, 3, 4])).await;
}

async fn gaps_of_compaction_are_passed(rig: &mut Rig) {
    let settings = json!({"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"});
    rig.create("compact", settings).await;
    // Compaction leaves the last batch of each producer behind, without records.
    for (key, body) in [("a", "1"), ("b", "2"), ("b", "3"), ("b", "4"), ("c", "5")] {
        rig.peer("send", "compact", json!([{}, {"key": key, "body": body}]));
    }
    until("compaction", async || rig.peer("read", "compact", Value::Null) == json!(["1", "4", "5"])).await;
    let _bridge = rig.bridge("in", "compact", "");
    rig.expect("compact", json!([1, 4, 5])).await;
}

async fn changes_of_the_topic_are_noticed(rig: &mut Rig) {
    rig.create("changes", Value::Null).await;
    rig.peer("send", "changes", json!([{}, {"body": "0"}]));
    let bridge = rig.bridge("in", "changes", "--only-new");
    bridge.logs("connected").await;
    bridge.stop().await;
    rig.peer("send", "changes", json!([{}, {"body": "1"}, {"body": "2"}, {"body": "3"}]));
    rig.peer("expire", "changes", 3.into());
    rig.bridge("in", "changes", "--only-new").exits(4, "has deleted offsets 1 to 2").await;
    let bridge = rig.bridge("in", "changes", "--only-new --skip-lost");
    rig.expect("changes", json!([3])).await;
    rig.peer("grow", "changes", Value::Null);
    rig.peer("send", "changes", json!([{}, {"body": "4", "partition": 1}]));
    rig.expect("changes", json!([3, 4])).await;
    rig.peer("delete", "changes", Value::Null);
    rig.peer("create", "changes", Value::Null);
    rig.peer("send", "changes", json!([{}, {"body": "5"}]));
    rig.expect("changes", json!([3, 4, 5])).await;
    bridge.logs("created again").await;
}

async fn start(rig: &Rig) -> Process {
    let ([plain, secure, controller, ..], folder) = (rig.addresses(), rig.cluster.folder().display());
    let (listener, module) = ("listener.name.sasl_ssl", "sasl.jaas.config=org.apache.kafka.common.security");
    let unsigned = "unsecuredLoginStringClaim_sub=\"broker\"";
    let settings = format!(
        "process.roles=broker,controller
        node.id=1
        log.dirs={folder}/kafka
        listeners=PLAINTEXT://{plain},SASL_SSL://{secure},CONTROLLER://{controller}
        listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT
        controller.listener.names=CONTROLLER
        controller.quorum.voters=1@{controller}
        broker.heartbeat.interval.ms=300
        broker.session.timeout.ms=3000
        log.cleaner.backoff.ms=100
        offsets.topic.replication.factor=1
        offsets.topic.num.partitions=1
        transaction.state.log.replication.factor=1
        transaction.state.log.min.isr=1
        transaction.state.log.num.partitions=1
        ssl.keystore.type=PEM
        ssl.keystore.location={folder}/leaf.pem
        ssl.truststore.type=PEM
        ssl.truststore.location={folder}/ca.pem
        sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
        {listener}.oauthbearer.connections.max.reauth.ms=3000
        {listener}.oauthbearer.{module}.oauthbearer.OAuthBearerLoginModule required {unsigned};
        {listener}.ssl.client.auth=required
        {listener}.plain.{module}.plain.PlainLoginModule required user_user=\"secret\" user_renewed=\"first-secret\";
        {listener}.scram-sha-256.{module}.scram.ScramLoginModule required;
        {listener}.scram-sha-512.{module}.scram.ScramLoginModule required;"
    );
    let settings = write_private(&rig.cluster, "kafka.properties", &settings);
    let mut format = java(&["kafka.tools.StorageTool", "format", "-t", "bridges", "-c", &settings]);
    format.args([256, 512].map(|bits| format!("--add-scram=SCRAM-SHA-{bits}=[name=user,password=secret]")));
    Process::new(format).exits(0, "").await;
    let broker = Process::new(java(&["kafka.Kafka", &settings]));
    broker.logs("Kafka Server started").await;
    broker
}
