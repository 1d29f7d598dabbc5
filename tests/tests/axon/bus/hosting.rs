//! Redirects, draining and failover.

use evener_axon::{
    proto::control::{ClientIdentification, platform_service_client::PlatformServiceClient},
    tonic::Code::Unavailable,
};

use super::clients::*;
use crate::axon::store::LONG_LEASE;

/// Waits until these nodes direct clients to a host.
async fn wait_for_host(nodes: &Nodes, asked: &[usize], host: usize) {
    for &node in asked {
        let mut client = PlatformServiceClient::new(nodes.channel(node));
        until(async || {
            let Ok(info) = client.get_platform_server(ClientIdentification::default()).await else { return false };
            let address = info.get_ref().primary.as_ref().map(|it| format!("{}:{}", it.host_name, it.grpc_port));
            (address, info.get_ref().same_connection) == (Some(nodes.address(&format!("n{host}"))), node == host)
        })
        .await;
    }
}

/// Returns the node that follows a failed host. Either may, because both can lose their sessions during an election.
async fn successor(nodes: &Nodes, mut others: [usize; 2]) -> usize {
    until(async || {
        others.reverse();
        Commands::open(&nodes.channel(others[0]), "a", 100, 1).await.is_ok()
    })
    .await;
    others[0]
}

async fn assert_sent_away(mut control: Control) {
    assert!(matches!(control.next().await.request, Some(ToClient::RequestReconnect(_))));
    control.close().await;
}

#[tokio::test]
async fn applications_move_only_when_their_host_stops_or_fails() {
    let mut nodes = Nodes::start(3, &LONG_LEASE).await;
    wait_for_host(&nodes, &[1, 2, 3], 1).await;
    assert_sent_away(Control::open(&nodes.channel(2), "a").await).await;
    assert_eq!(Commands::open(&nodes.channel(2), "a", 100, 1).await.err().unwrap().code(), Unavailable);
    assert_has(&dispatch(&nodes.channel(2), command([])).await.unwrap(), &["not delivered", "reconnecting"]);

    let host = nodes.channel(1);
    let (mut control, _queries) = (Control::open(&host, "a").await, Queries::open(&host, "a").await.unwrap());
    let mut subscription = Subscription::open(&host, "s", 1).await.unwrap();
    let mut handler = Commands::open(&host, "a", 100, 1).await.unwrap();
    let (sent, running) = (dispatch(&host, command([])), handler.command().await);
    until(async || nodes.cluster.leader().await != "n1").await;
    control.sync().await;

    nodes.cluster.signal("n1", "-TERM").await;
    assert_sent_away(control).await;
    assert_eq!(subscription.failure().await.code(), Unavailable);
    wait_for_host(&nodes, &[1, 2, 3], 3).await;
    handler.answer(running, "finished");
    assert_eq!(sent.await.unwrap(), "finished");
    assert_eq!(nodes.cluster.wait_exit("n1").await, Some(0));
    nodes.cluster.start("n1").await;
    wait_for_host(&nodes, &[1, 2, 3], 3).await;
    nodes.cluster.stop("n2").await;
    wait_for_host(&nodes, &[1, 3], 3).await;
    nodes.cluster.start("n2").await;
    wait_for_host(&nodes, &[1, 2, 3], 3).await;

    nodes.cluster.kill("n3").await;
    let successor = successor(&nodes, [1, 2]).await;
    wait_for_host(&nodes, &[1, 2], successor).await;
    let early = dispatch(&nodes.channel(successor), command([]));
    Commands::open(&nodes.channel(successor), "a", 100, 1).await.unwrap().answer_all("moved");
    assert_eq!(early.await.unwrap(), "moved");
}

#[tokio::test]
async fn streams_are_bounded_and_leave_room_for_loads() {
    let (nodes, channel) = Nodes::with_channel().await;
    let (client, mut open) = (nodes.client("n1", ""), Vec::new());
    for _ in 0..2_048 {
        open.push((client.follow(0).await, Commands::open(&channel, "a", 100, 0).await.unwrap()));
    }
    assert!(client.all().await.is_empty());
    assert_has(Commands::open(&channel, "a", 100, 0).await.err().unwrap().message(), &["client_streams_max"]);
}

#[tokio::test]
async fn a_handler_may_send_a_command_while_its_only_node_stops() {
    let (nodes, channel) = Nodes::with_channel().await;
    let mut handler = Commands::open(&channel, "a", 100, 99).await.unwrap();
    let _outer = (dispatch(&channel, command([])), handler.command().await);
    handler.answer_all("nested");
    nodes.cluster.signal("n1", "-TERM").await;
    nodes.cluster.wait_logged("n1", "stopping").await;
    for _ in 0..10 {
        assert_eq!(dispatch(&channel, command([])).await.unwrap(), "nested");
    }
}

#[tokio::test]
async fn a_host_that_was_frozen_sends_its_applications_to_its_successor() {
    let mut nodes = Nodes::start(3, &[]).await;
    let mut control = Control::open(&nodes.channel(1), "a").await;
    control.sync().await;
    nodes.cluster.freeze("n1").await;
    let successor = successor(&nodes, [2, 3]).await;
    nodes.cluster.thaw("n1").await;
    // After a long pause, either side may have given up the connection.
    if let Ok(message) = soon(control.inbound.message()).await {
        assert!(matches!(message.unwrap().request, Some(ToClient::RequestReconnect(_))));
    }
    wait_for_host(&nodes, &[1, 2, 3], successor).await;
}
