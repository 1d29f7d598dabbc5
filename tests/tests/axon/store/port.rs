//! The port: its address, contexts, TLS and tokens, and its capacity.

use evener::Credentials;
use evener_axon::{Channel, proto::event::GetEventsRequest, tonic::Code};
use evener_tests::test_cluster::{TIMEOUT, TestCluster};
use futures::{StreamExt, future::join_all, stream};
use tokio::time::timeout;

use super::{Client, Nodes, assert_refused, event};
use crate::axon::EVENER;

#[tokio::test]
async fn contexts_are_separate_and_must_exist() {
    let (nodes, default) = Nodes::one().await;
    let orders = nodes.client("n1", "orders");
    assert_refused(orders.append([event("a", 0)]).await, Code::NotFound, "1302] Unknown Context: orders");
    nodes.cluster.run_ok(&["context", "create", "orders"]).await;
    orders.append([event("a", 0)]).await.unwrap();
    assert_eq!((orders.all().await.len(), default.all().await.len()), (1, 0));
}

#[tokio::test]
async fn a_secure_node_needs_tls_and_a_token_with_the_role_in_the_context() {
    let mut nodes = Nodes::start(1, &["--secure"]).await;
    nodes.cluster.log_in_at("n1");
    let (cluster, address) = (&nodes.cluster, nodes.address("n1"));
    let trusting = Credentials::new().ca_file(cluster.folder().join("n1/tls/ca.pem"));
    let connect = |credentials| Client(Channel::new(&format!("axons://{address}"), credentials).unwrap());
    let with_token = async |args: &str| {
        let args: Vec<_> = ["token", "create"].into_iter().chain(args.split(' ')).collect();
        connect(trusting.clone().token(cluster.run_ok(&args).await))
    };
    cluster.run_ok(&["context", "create", "other"]).await;
    for (client, why) in [
        (nodes.client("n1", ""), "plaintext"),
        (connect(trusting.clone()), "no access token"),
        (connect(trusting.clone().token("wrong")), "unknown"),
        (with_token("other --role read --role append --context other").await, "in this context"),
    ] {
        assert_refused(client.last_token().await, Code::PermissionDenied, why);
        assert_refused(client.append([event("", 0)]).await, Code::PermissionDenied, why);
    }
    let reader = with_token("reader --role read").await;
    with_token("app --role read --role append --context default").await.append([event("a", 0)]).await.unwrap();
    assert_refused(reader.store().append_snapshot(event("a", 0)).await, Code::PermissionDenied, "role append");
    let mut events = reader.follow(0).await;
    assert!(events.message().await.unwrap().is_some());
    cluster.run_ok(&["token", "revoke", "reader"]).await;
    assert_refused(events.message().await, Code::PermissionDenied, "revoked");
}

#[tokio::test]
async fn thousands_of_open_calls_do_not_block_a_connection() {
    let (_nodes, client) = Nodes::one().await;
    let open = async |_| client.store().list_events(stream::pending()).await.unwrap();
    let calls = timeout(TIMEOUT, join_all((0..2_000).map(open))).await.unwrap();
    client.append([event("a", 0)]).await.unwrap();
    drop(calls);
    assert_eq!(client.last_token().await.unwrap(), 0);
}

#[tokio::test]
async fn a_long_call_may_send_more_than_the_memory_budget_of_requests() {
    let (_nodes, client) = Nodes::one().await;
    let requests = stream::repeat(GetEventsRequest { processor: "p".repeat(1 << 20), ..Default::default() });
    let mut events = client.store().list_events(requests.take(270)).await.unwrap().into_inner();
    assert_eq!(events.message().await.unwrap(), None);
}

#[tokio::test]
async fn mistakes_with_the_address_are_explained() {
    let nodes = Nodes::start(1, &[]).await;
    let taken = nodes.address("n1");
    let page = evener_tests::http::get(format!("http://{taken}/")).await.unwrap().text().await.unwrap();
    assert!(page.contains("only gRPC"), "{page}");
    for (args, why) in [
        (["--axon-listen", "0.0.0.0:0"], "without any protection"),
        (["--axon-listen", &taken], "another address with --axon-listen"),
        (["--axon-advertise", &taken], "no effect"),
    ] {
        let mut cluster = TestCluster::new(EVENER);
        cluster.define_node("n1", &args);
        let (status, _, stderr) = cluster.run_to_exit("n1").await;
        assert!(status != 0 && stderr.contains(why), "{stderr}");
    }
}
