//! Applications' processors in the list and the verdict, and changes to them.

mod application;

use evener::engine::{GetHealth, Processor};
use evener_axon::{
    proto::{
        InstructionResult,
        admin::{
            EventProcessorIdentifier, LoadBalanceRequest,
            event_processor_admin_service_client::EventProcessorAdminServiceClient,
        },
        control::EventProcessorInfo,
    },
    tonic::Code,
};
use evener_tests::test_cluster::{TestCluster, shares};

use crate::axon::bus::clients::*;
use application::{TokenStore, report};

const NAME: &str = "axon:orders";

async fn tell(control: &mut Control, info: EventProcessorInfo) {
    control.send(FromClient::EventProcessorInfo(info));
    control.sync().await;
}

async fn append(cluster: &TestCluster, events: usize) {
    for _ in 0..events {
        cluster.run_ok(&["append", "s", "--type", "t"]).await;
    }
}

/// Returns the findings about processors as text.
async fn findings(cluster: &TestCluster) -> String {
    let health = cluster.client().get(GetHealth::default()).await.unwrap();
    let found = health.findings.iter().filter(|it| it.subject.starts_with("processor/"));
    found.map(|it| format!("{} {} {} {}\n", health.summary, it.code, it.message, it.remedy)).collect()
}

fn identifier() -> EventProcessorIdentifier {
    EventProcessorIdentifier {
        processor_name: "orders".into(),
        token_store_identifier: "db".into(),
        ..Default::default()
    }
}

#[tokio::test]
async fn segments_are_balanced_and_any_node_changes_them() {
    let (mut nodes, store) = (Nodes::start(1, &[]).await, TokenStore::new(8));
    nodes.cluster.add_node("plain", &[]).await;
    for (name, threads) in [("a", 99), ("b", 99), ("c", 1)] {
        store.start_instance(&nodes.channel(1), name, threads).await;
    }
    let (cluster, server) = (&nodes.cluster, nodes.cluster.url("plain"));
    let run = async |args: &[&str]| cluster.run_ok(&[args, &["--server", &server]].concat()).await;
    until(async || run(&["processor", "list"]).await.contains(NAME)).await;
    run(&["wait", "balanced"]).await;
    let counts = |it: &Processor| shares(it).unwrap_or_default().into_values().collect::<Vec<_>>();
    let balanced = cluster.wait_for(NAME, "balanced", |it| counts(it) == [4, 3, 1]).await;

    assert_ne!(balanced.segments[0].owner, balanced.segments[4].owner);
    assert_has(&run(&["processor", "merge", NAME, "--segment=0", "--dry-run"]).await, &["segments 0 and 4"]);
    run(&["processor", "merge", NAME, "--segment=0"]).await;
    cluster.wait_for(NAME, "merged", |it| it.segments.len() == 7).await;
    assert_has(&cluster.run_err(&["processor", "merge", NAME, "--segment=0"]).await.1, &["no sibling"]);

    let id = uuid::Uuid::new_v4().to_string();
    for _ in 0..2 {
        run(&["processor", "split", NAME, "--segment=1", "--operation", &id, "--reason=a busy day"]).await;
        until(async || run(&["operations", "show", &id]).await.contains("done")).await;
        assert_eq!(cluster.processor(NAME).await.segments.len(), 8);
    }
    assert_has(&cluster.run_err(&["processor", "pause", NAME, "--operation", &id]).await.1, &["EV0310"]);
    assert_has(&run(&["operations", "--processor", NAME]).await, &["a busy day"]);
    run(&["processor", "pause", NAME]).await;
    cluster.wait_for(NAME, "paused", |it| it.state == "paused").await;
    assert_has(&run(&["why", NAME]).await, &["evener processor resume axon:orders"]);
    assert_has(&cluster.run_err(&["processor", "throttle", NAME, "--rate=1"]).await.1, &["runs in an application"]);
    assert_has(&cluster.run_err(&["processor", "delete", NAME, "--yes"]).await.1, &["is connected"]);
    EventProcessorAdminServiceClient::new(nodes.channel(1)).start_event_processor(identifier()).await.unwrap();
    cluster.wait_for(NAME, "resumed", |it| it.state == "caught-up").await;
}

#[tokio::test]
async fn a_start_is_sent_although_the_last_report_says_that_the_processor_runs() {
    let (nodes, channel) = &Nodes::with_channel().await;
    let mut control = Control::open(channel, "a").await;
    control.send(FromClient::EventProcessorInfo(report([(0, 1, 0)])));
    until(async || nodes.cluster.run_ok(&["processor", "list"]).await.contains(NAME)).await;
    let mut admin = EventProcessorAdminServiceClient::new(channel.clone());
    let _starting = tokio::spawn(async move { admin.start_event_processor(identifier()).await });
    let sent = crate::axon::bus::clients::soon(control.inbound.message()).await.unwrap().unwrap();
    assert!(format!("{sent:?}").contains("StartEventProcessor"), "{sent:?}");
}

#[tokio::test]
async fn a_token_beyond_the_head_is_a_finding_until_it_is_reset() {
    let (nodes, channel) = &Nodes::with_channel().await;
    let cluster = &nodes.cluster;
    let mut control = Control::open(channel, "a").await;
    tell(&mut control, report([(0, 1, 0)])).await;
    assert_eq!(findings(cluster).await, "", "a new processor reports position 0");
    append(cluster, 2).await;
    tell(&mut control, report([(0, 1, 3)])).await;
    assert_eq!(findings(cluster).await, "", "it may read another source");
    let client = nodes.client("n1", "");
    let _stream = client.follow(4).await;
    cluster.wait_logged("n1", "beyond the head").await;
    append(cluster, 1).await;
    tell(&mut control, report([(0, 1, 3)])).await;
    let expected =
        ["1 critical finding", "token-beyond-head", "positions 2 to 3", "globalIndex to 1", "pause axon:orders"];
    assert_has(&findings(cluster).await, &expected);
    append(cluster, 3).await;
    tell(&mut control, report([(0, 1, 4)])).await;
    assert_has(&findings(cluster).await, &expected);
    tell(&mut control, report([(0, 1, 1)])).await;
    assert_eq!(findings(cluster).await, "");
    tell(&mut control, report([(0, 2, 5), (1, 2, 9)])).await;
    assert_has(&findings(cluster).await, &["positions 6 to 9"]);
}

#[tokio::test]
async fn lag_errors_and_missing_owners_are_findings() {
    let nodes = Nodes::start(1, &["--lag-max=1s"]).await;
    let (cluster, mut control) = (&nodes.cluster, Control::open(&nodes.channel(1), "a").await);
    append(cluster, 6).await;
    for (positions, lag) in [([4, 4], 1), ([4, 5], 1), ([5, 5], 0)] {
        tell(&mut control, report([(0, 2, positions[0]), (1, 2, positions[1])])).await;
        assert_eq!(cluster.processor(NAME).await.segments.iter().map(|it| it.lag_events).sum::<u64>(), lag);
    }
    let mut info = report([(0, 2, 1), (1, 4, 5), (-1, 4, 0), (3, 0, 0), (9, 4, 0), (3, 8_192, 0)]);
    info.segment_status[1].error_state = "x".repeat(1_000);
    tell(&mut control, info).await;
    let segments = cluster.processor(NAME).await.segments;
    let shown: Vec<_> = segments.iter().map(|it| (it.id, it.lag_events, it.state.as_str())).collect();
    assert_eq!(shown, [(0, 2, "running"), (1, 0, "stalled"), (3, 0, "moving")]);
    assert_eq!(segments[1].reason, Some("x".repeat(256)));
    until(async || findings(cluster).await.contains("segments-lagging")).await;
    assert_has(&findings(cluster).await, &["segments-stalled 1 of 3 segments"]);

    let refusing = async {
        let instruction_id = control.next().await.instruction_id;
        control.send(FromClient::Result(InstructionResult { instruction_id, ..Default::default() }));
    };
    let ((_, error), ()) = tokio::join!(cluster.run_err(&["processor", "split", NAME]), refusing);
    assert_has(&error, &["instance a failed"]);

    control.close().await;
    until(async || findings(cluster).await.contains("segments-unowned 3 of 3")).await;
    cluster.run_ok(&["processor", "delete", NAME, "--yes"]).await;
    assert_eq!(findings(cluster).await, "");
}

#[tokio::test]
async fn names_are_single_words_unique_and_limited_in_number() {
    let (Nodes { cluster, .. }, channel) = &Nodes::with_channel().await;
    let names = async || {
        cluster
            .client()
            .get(evener::engine::ask::Processors)
            .await
            .unwrap()
            .into_iter()
            .map(|it| it.name)
            .collect::<Vec<_>>()
    };
    let named = |name: &str, store: &str| EventProcessorInfo {
        processor_name: name.into(),
        token_store_identifier: store.into(),
        ..report([])
    };
    let (mut a, mut b) = (Control::open(channel, "a").await, Control::open(channel, "b").await);
    tell(&mut a, named("a:b/c $d", "1")).await;
    tell(&mut b, named("a:b/c $d", "2")).await;
    assert_eq!(names().await.len(), 2);
    for name in names().await {
        assert_eq!(cluster.processor(&name).await.definition["context"], "default");
    }
    a.close().await;
    tell(&mut b, named("a:b/c $d", "2")).await;
    assert_eq!(names().await, ["axon:a%3Ab%2Fc%20%24d"]);
    for number in 0..520 {
        tell(&mut b, named(&number.to_string(), "2")).await;
    }
    assert_eq!(names().await.len(), 512);
}

#[tokio::test]
async fn a_processor_belongs_to_its_context() {
    let mut nodes = Nodes::start(1, &["--secure"]).await;
    let (channel, reader) = nodes.log_in("application", "shop", &["--role=process", "--role=observe"]).await;
    let (_, operator) = nodes.log_in("operator", "shop", &["--role=operate"]).await;
    let (elsewhere, stranger) = nodes.log_in("stranger", "default", &["--role=operate", "--role=read"]).await;
    let (mut control, mut info, name) = (Control::open(&channel, "a").await, report([(0, 1, 0)]), "axon:shop:orders");
    info.segment_status[0].error_state = "card 1234".into();
    tell(&mut control, info).await;
    let run = async |token: &str, args: &[&str]| {
        let output = nodes.cluster.run(&[args, &["--token-file", token, "-o", "json"]].concat()).await;
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    for args in [&["processor", "show", name][..], &["why", name]] {
        assert_has(&run(&reader, args).await, &["card 1234"]);
        assert_has(&run(&operator, args).await, &["only with the role read"]);
        assert_has(&run(&stranger, args).await, &["EV0300"]);
    }
    for args in [["processor", "list"], ["token", "whoami"]] {
        assert!(run(&operator, &args).await.contains(name) && !run(&stranger, &args).await.contains(name));
    }
    for (token, expected) in [(&operator, "it would stop"), (&reader, "lacks the role"), (&stranger, "EV0300")] {
        assert_has(&run(token, &["processor", "pause", name, "--dry-run"]).await, &[expected]);
    }

    let [mut own, mut other] = [channel, elsewhere].map(EventProcessorAdminServiceClient::new);
    assert_eq!(own.pause_event_processor(identifier()).await.unwrap_err().code(), Code::PermissionDenied);
    let disable = LoadBalanceRequest { processor: Some(identifier()), strategy: "disabled".into() };
    own.set_auto_load_balance_strategy(disable).await.unwrap();
    let listed = own.get_all_event_processors(()).await.unwrap().into_inner().message().await.unwrap().unwrap();
    assert_eq!(listed.load_balancing_strategy_name, "disabled");
    assert_eq!(other.get_all_event_processors(()).await.unwrap().into_inner().message().await.unwrap(), None);
}

#[tokio::test]
async fn retention_and_deletion_wait_for_a_processor_and_stubs_are_no_lag() {
    let mut nodes = Nodes::start(1, &["--secure", "--chunk-bytes", "64KiB"]).await;
    let (channel, _) = nodes.log_in("application", "shop", &["--role=process"]).await;
    let run = async |args: &str| nodes.cluster.run_ok(&args.split(' ').collect::<Vec<_>>()).await;
    for stream in ["a", "a", "b"] {
        run(&format!("append {stream} --type t --data 123456789 --context shop")).await;
    }
    let mut control = Control::open(&channel, "a").await;
    tell(&mut control, report([(0, 1, 1)])).await;
    let delete = ["context", "delete", "shop", "--erase-events", "--reason", "r", "--yes"];
    assert_has(&nodes.cluster.run_err(&delete).await.1, &["axon:shop:orders"]);
    run("context retain shop 1s --yes").await;
    until(async || run("erasures").await.contains("axon:shop:orders")).await;
    until(async || run("read --context shop").await.matches("123456789").count() == 1).await;
    run("erase --context shop --stream b --reason r --yes").await;
    tell(&mut control, report([(0, 1, 1)])).await;
    run("wait caught-up axon:shop:orders").await;
}

#[tokio::test]
async fn retention_and_deletion_wait_across_restarts_until_the_processor_is_deleted() {
    let mut nodes = Nodes::start(1, &["--secure", "--chunk-bytes", "64KiB"]).await;
    let (channel, _) = nodes.log_in("application", "shop", &["--role=process"]).await;
    let run = async |nodes: &Nodes, args: &str| nodes.cluster.run_ok(&args.split(' ').collect::<Vec<_>>()).await;
    let left = async |nodes: &Nodes| run(nodes, "read --context shop").await.matches("123456789").count();
    for _ in 0..4 {
        run(&nodes, "append s --type t --data 123456789 --context shop").await;
    }
    let mut control = Control::open(&channel, "a").await;
    tell(&mut control, report([(0, 2, 3), (1, 2, 1)])).await;
    run(&nodes, "context retain shop 1s --yes").await;
    until(async || left(&nodes).await == 2).await;
    nodes.cluster.kill("n1").await;
    nodes.cluster.start("n1").await;
    let delete = ["context", "delete", "shop", "--erase-events", "--reason", "r", "--yes"];
    assert_has(&nodes.cluster.run_err(&delete).await.1, &["axon:shop:orders"]);
    assert_has(&run(&nodes, "why axon:shop:orders").await, &["evener processor delete axon:shop:orders"]);

    // Neither the segment that is ahead nor another token store speaks for the segment that is behind.
    let (channel, _) = nodes.log_in("restarted", "shop", &["--role=process"]).await;
    let mut control = Control::open(&channel, "a").await;
    tell(&mut control, EventProcessorInfo { token_store_identifier: "other".into(), ..report([(0, 1, 3)]) }).await;
    until(async || run(&nodes, "erasures").await.contains("axon:shop:orders+")).await;
    tell(&mut control, report([(0, 2, 3)])).await;
    let listed = run(&nodes, "erasures").await;
    let name = listed.split_whitespace().find(|word| word.starts_with("axon:")).unwrap();
    nodes.cluster.kill("n1").await;
    nodes.cluster.start("n1").await;
    assert_eq!(left(&nodes).await, 2);
    run(&nodes, &format!("processor delete {name} --yes")).await;
    until(async || left(&nodes).await == 0).await;
}
