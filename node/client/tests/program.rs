//! A program that has only the client, against a real node.

extern crate evener_client as evener;

use evener::prelude::*;
use tokio::sync::mpsc;

#[derive(Event, Serialize, Deserialize)]
#[event(name = "account.credited.v1")]
struct Credited {
    cents: i64,
}

async fn report(event: Credited, State(handled): State<mpsc::Sender<i64>>) -> Result {
    Ok(handled.send(event.cents).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_alone_appends_reads_and_handles_events() -> Result {
    let data = tempfile::tempdir()?;
    let flags = ["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--data", &data.path().to_string_lossy()];
    let node = evener_node::Node::from_args(flags)?.start().await?;
    let client = Node::connect(node.url().expect("the node serves clients"))?;
    client.append("account-7", [Credited { cents: 100 }]).await?;
    assert_eq!(client.read(Criteria::ANY).await?.events.len(), 1);
    let (sender, mut handled) = mpsc::channel(1);
    tokio::select! {
        ended = client.work(Processor::new("report").on(report).with_state(sender)) => panic!("it ended: {ended:?}"),
        cents = handled.recv() => assert_eq!(cents, Some(100)),
    }
    node.stop().await;
    Ok(())
}

/// A crate of events that depends on the client can be used with a node.
const _: fn(Node, Processor) -> (evener_node::Node, evener_node::Processor) = |node, processor| (node, processor);
