//! Contexts on the command line and over HTTP, on every node.

use evener_tests::test_cluster::{TestCluster, handled_events};

use super::{EVENER, RECORD};

#[tokio::test(flavor = "multi_thread")]
async fn a_context_is_created_once_and_used_by_its_name_on_every_node() {
    let cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let (_, stderr) = cluster.run_err(&["append", "order-1", "--type", "t.v1", "--context", "orders"]).await;
    assert!(stderr.contains("there is no such context") && stderr.contains("evener context create"), "{stderr}");
    cluster.run_ok(&["context", "create", "orders"]).await;
    let again = cluster.run_ok(&["context", "create", "orders"]).await;
    assert!(again.contains("already in this state"), "{again}");
    cluster.run_ok(&["append", "default-1", "--type", "t.v1"]).await;
    for (nth, node) in cluster.running().iter().enumerate() {
        let (server, stream) = (cluster.url(node), format!("order-{nth}"));
        cluster.run_ok(&["append", &stream, "--type", "t.v1", "--context", "orders", "--server", &server]).await;
        let read = cluster.run_ok(&["read", "--context", "orders", "--server", &server]).await;
        assert!(read.lines().count() == nth + 1 && !read.contains("default-1"), "{read}");
        let read =
            evener_tests::http::get(format!("{server}/events?context=orders")).await.unwrap().text().await.unwrap();
        assert!(read.contains(&format!("\"subject\":\"{stream}\"")), "{read}");
    }
    let create = ["processor", "create", "seen", "--exec", "cat", "--context", "orders", "--start", "head"];
    cluster.run_ok(&create).await;
    let shown = cluster.run_ok(&["context", "list"]).await;
    let orders = shown.lines().find(|line| line.starts_with("orders")).unwrap();
    assert_eq!(orders.split_whitespace().collect::<Vec<_>>(), ["orders", "3", "seen"]);
    cluster.run_ok(&["wait", "caught-up", "seen"]).await;
    let (_, stderr) = cluster.run_err(&["context", "delete", "orders"]).await;
    assert!(stderr.contains("has 3 events"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_processor_of_a_merged_context_handles_the_events_of_all_in_order() {
    let cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let folder = cluster.new_folder("seen");
    for context in ["orders", "payments"] {
        cluster.run_ok(&["context", "create", context]).await;
    }
    let append = async |nth: u64| {
        let context = if nth.is_multiple_of(3) { "orders" } else { "payments" };
        let (stream, data) = (format!("s{nth}"), nth.to_string());
        cluster.run_ok(&["append", &stream, "--type", "t.v1", "--data", &data, "--context", context]).await;
    };
    for nth in 0..5 {
        append(nth).await;
    }
    cluster.run_ok(&["context", "merge", "sales", "orders", "payments"]).await;
    let exec = format!("exec {RECORD} {}", folder.display());
    let create = ["processor", "create", "totals", "--context", "sales", "--sequencing", "whole", "--exec", &exec];
    cluster.run_ok(&create).await;
    for nth in 5..10 {
        append(nth).await;
    }
    cluster.run_ok(&["wait", "caught-up", "totals"]).await;
    let seen = handled_events(&folder);
    let expected: Vec<_> = (0..10).map(|nth| (nth, format!("s{nth}"))).collect();
    assert_eq!(seen.iter().map(|seen| (seen.position, seen.stream.clone())).collect::<Vec<_>>(), expected);
    let (_, stderr) = cluster.run_err(&["append", "s", "--type", "t.v1", "--context", "sales"]).await;
    assert!(stderr.contains("name one of those"), "{stderr}");
    let (_, stderr) = cluster.run_err(&["context", "merge", "sales", "nothing"]).await;
    assert!(stderr.contains("there is no context nothing"), "{stderr}");
    let (_, stderr) = cluster.run_err(&["context", "merge", "sales", "default"]).await;
    assert!(
        stderr.contains("would lose orders, payments") && stderr.contains("sales orders payments default"),
        "{stderr}"
    );
    let shown = cluster.run_ok(&["context", "list"]).await;
    assert!(shown.contains("orders, payments"), "{shown}");
    cluster.run_ok(&["context", "merge", "sales", "default", "--remove"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_events_of_several_clusters_are_copied_in_the_order_of_their_times() {
    let [mut berlin, mut paris, mut here] = [(); 3].map(|()| TestCluster::new(EVENER));
    for cluster in [&mut berlin, &mut paris, &mut here] {
        cluster.add_node("n1", &[]).await;
    }
    for (nth, cluster) in [&paris, &berlin, &berlin, &paris].into_iter().enumerate() {
        cluster.run_ok(&["append", &format!("s{nth}"), "--type", "t.v1"]).await;
    }
    let mut copy = tokio::process::Command::new(EVENER);
    copy.args(["copy", &berlin.url("n1"), &here.url("n1"), "--follow", "berlin", "--patience", "5s", "--and"]);
    let _copy = copy.arg(format!("paris={}", paris.url("n1"))).kill_on_drop(true).spawn().unwrap();
    let copied = here.run_ok(&["tail", "--from", "0", "--limit", "4", "-o", "ndjson"]).await;
    let stream = |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["subject"].clone();
    assert_eq!(copied.lines().map(stream).collect::<Vec<_>>(), ["s0", "s1", "s2", "s3"]);
}
