//! The offsets of a RabbitMQ stream that AMQP does not deliver. RabbitMQ's stream client writes them.

use evener::Criteria;
use serde_json::{Value, json};

use crate::brokers::rig::{Rig, TLS, port};

pub(crate) async fn compressed_batches_are_never_passed_silently(rig: &mut Rig) {
    // The steps, how many messages precede the first compressed one, and the offsets of the gap.
    let cases = [
        ("between", json!([0, ["GZIP", 1, 21], 21, ["ZSTD", 22, 522], 522]), 1, Some("offsets 1 to 20")),
        ("single", json!([0, ["LZ4", 1, 2], 2]), 1, Some("offsets 1 to 1")),
        ("first", json!([["SNAPPY", 0, 5], 5]), 0, Some("offsets 0 to 4")),
        ("last", json!([0, ["GZIP", 1, 5]]), 1, None),
        ("only", json!([["GZIP", 0, 5]]), 0, None),
    ];
    let mut bridges = Vec::new();
    for (name, steps, ..) in &cases {
        rig.create(name, json!({"x-queue-type": "stream"})).await;
        write(rig, name, steps.clone());
        bridges.push(rig.bridge("in", name, ""));
    }
    for ((name, _, before, gap), bridge) in cases.into_iter().zip(bridges) {
        waits_for(rig, name, "may be compressed messages").await;
        if name == "last" {
            rig.finding("bridge-delayed", "last-in", true).await;
        }
        bridge.stop().await;
        let mut bridge = rig.bridge("in", name, &format!("--skip-lost {}", stream_port(rig)));
        match gap {
            Some(gap) => bridge.exits(2, &format!("has compressed messages at {gap}")).await,
            None => waits_for(rig, name, &format!("has compressed messages from offset {before}")).await,
        }
        let stored = rig.node.context(format!("{name}-in")).read(Criteria::ANY).await.unwrap();
        assert_eq!(stored.events.len(), before, "{name}");
    }
    for (name, flags, data) in [("between", "", json!([0, 21, 522])), ("single", &stream_port(rig), json!([0, 2]))] {
        let bridge = rig.bridge("in", name, &format!("--skip-unreadable {flags}"));
        rig.expect(name, data).await;
        bridge.logs("skipping offsets that the broker does not deliver").await;
    }
}

pub(crate) async fn a_busy_stream_does_not_hide_its_first_batch(rig: &mut Rig) {
    rig.create("busy", json!({"x-queue-type": "stream"})).await;
    write(rig, "busy", json!([["GZIP", 0, 2], 2]));
    let _bridge = rig.bridge("in", "busy", "");
    // The load outlasts the bridge's probes.
    let begun = std::time::Instant::now();
    while begun.elapsed().as_secs() < 16 {
        write(rig, "busy", json!([["NONE", 0, 5]]));
        evener_tests::test_cluster::pause().await;
    }
    assert_eq!(rig.node.context("busy-in").read(Criteria::ANY).await.unwrap().events.len(), 0);
    waits_for(rig, "busy", "does not deliver offsets 0 to 1").await;
}

pub(crate) async fn only_the_stream_protocol_explains_the_brokers_own_records(rig: &mut Rig) {
    rig.create("tracked", json!({"x-queue-type": "stream"})).await;
    write(rig, "tracked", json!([0, "track", "track", ["NONE", 1, 10], "track"]));
    let [amqp, secure, .., secure_streams] = rig.addresses();
    let bridge = rig.bridge("in", "tracked", &format!("--stream-port {}", port(&amqp)));
    waits_for(rig, "tracked", "does not deliver offsets 1 to 2").await;
    bridge.stop().await;
    let flags = format!("{TLS} --stream-port {}", port(&secure_streams));
    let mut bridge = rig.bridge_to(&format!("amqps://{secure}"), "in", "tracked", &flags);
    rig.expect("tracked", (0..10).collect()).await;
    write(rig, "tracked", (10..50).flat_map(|number| [json!(number), json!("track")]).collect());
    rig.expect("tracked", (0..50).collect()).await;
    rig.status("tracked-in", |it| it.state == "running").await;
    // This gap is too far ahead for the same subscription.
    write(rig, "tracked", json!([["NONE", 0, 10_001], "track", ["GZIP", 0, 3], "track", 0]));
    bridge.exits(2, "has compressed messages at offsets 10095 to 10097").await;
}

pub(crate) async fn retention_is_noticed_with_and_without_the_stream_protocol(rig: &mut Rig) {
    for (name, flags) in [("expired", String::new()), ("inspected", stream_port(rig))] {
        let sizes =
            json!({"x-queue-type": "stream", "x-stream-max-segment-size-bytes": 500, "x-max-length-bytes": 1_000});
        rig.create(name, sizes).await;
        write(rig, name, (0..100).collect());
        let bridge = rig.bridge("in", name, &flags);
        let oldest = rig.stored(name, 1).await[0]["data"].as_u64().unwrap();
        assert!(oldest > 0);
        rig.expect(name, (oldest..100).collect()).await;
        bridge.stop().await;
        write(rig, name, (100..200).collect());
        rig.bridge("in", name, &format!("--skip-unreadable {flags}")).exits(4, "has deleted offsets 100 to").await;
        let _bridge = rig.bridge("in", name, &format!("--skip-lost {flags}"));
        rig.stored(name, 101 - oldest as usize).await;
    }
}

fn write(rig: &mut Rig, name: &str, mut steps: Value) {
    steps.as_array_mut().unwrap().insert(0, port(&rig.addresses()[4]).into());
    rig.peer("stream", name, steps);
}

fn stream_port(rig: &Rig) -> String {
    format!("--stream-port {}", port(&rig.addresses()[4]))
}

async fn waits_for(rig: &Rig, name: &str, cause: &str) {
    rig.status(&format!("{name}-in"), |it| it.waits_for.as_ref().is_some_and(|why| why.contains(cause))).await;
}
