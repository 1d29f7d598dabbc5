//! Traces in a Rust program. The test starts itself as that program, because tracing is on for a whole process.

use evener::prelude::*;
use evener_otlp::Traces;
use tracing::{Instrument, info_span};
use tracing_subscriber::prelude::*;

use crate::traces::{
    receiver::{Receiver, id},
    traced_node,
};

const SERVER: &str = "TRACED_SERVER";

#[derive(Event, Serialize, Deserialize)]
#[event(name = "ordered")]
struct Ordered {}

#[derive(Event, Serialize, Deserialize)]
#[event(name = "billed")]
struct Billed {}

async fn bill(_: Ordered, emit: Emit) -> Result {
    info_span!("bill").in_scope(|| emit.append("invoice", [Billed {}]))
}

fn mail(_: Billed) {
    drop(info_span!("mail"));
}

async fn program(server: &str) {
    let order = async |node: &Node| node.append("order", [Ordered {}]).named("first").await.unwrap().repeated;
    let node = Node::ephemeral().processor(Processor::new("billing").on(bill));
    let node = node.processor(Processor::new("mailing").on_blocking(mail)).start().await.unwrap();
    for (parent, is_repeated) in [("\"a\"", false), ("\"b\"", true)] {
        let extensions = vec![("traceparent".into(), parent.into())];
        let event = evener::RawEvent { source: "/s".into(), kind: "t".into(), extensions, ..Default::default() };
        assert_eq!(node.append_raw([event]).named("untraced").await.unwrap().repeated, is_repeated);
    }

    let traces = Traces::from_env("shop", "shop-1").unwrap().unwrap();
    tracing_subscriber::registry().with(traces.layer()).init();
    node.run_inline(Processor::new("inline").on(async |_: Ordered| ())).await.unwrap();
    assert!(!order(&node).instrument(info_span!("embedded")).await && order(&node).await);
    node.caught_up("billing").await.unwrap();
    node.caught_up("mailing").await.unwrap();

    let client = Node::connect(server).unwrap();
    assert!(!order(&client).instrument(info_span!("client")).await && order(&client).await);
    tokio::select! {
        ended = client.work(Processor::new("remote").on(bill)) => panic!("{ended:?}"),
        () = async { while client.caught_up("remote").await.is_err() {} } => {}
    }
}

#[tokio::test]
async fn a_trace_leads_from_a_span_of_a_program_to_those_of_its_handlers() {
    if let Ok(server) = std::env::var(SERVER) {
        return tokio::time::timeout(evener_tests::test_cluster::TIMEOUT, program(&server)).await.unwrap();
    }
    let receiver = Receiver::start().await;
    let cluster = traced_node(&[]).await;
    let mut program = tokio::process::Command::new(std::env::current_exe().unwrap());
    let output = program.arg("library::").env(SERVER, cluster.url("n1")).envs(receiver.variables()).output().await;
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    for path in [
        "embedded/append/process billing/bill",
        "embedded/append/process mailing/mail",
        "embedded/append/process inline",
        "client/append/process remote/bill",
    ] {
        let mut parent = String::new();
        for name in path.split('/') {
            let [span] = receiver.children(&parent, name).await;
            parent = id(&span);
        }
    }
}
