//! Automatic processors: their calls for each node, and the commands that switch them.

use axum::{Router, extract::State, http::StatusCode, routing::post};
use evener::prelude::{Deserialize, Event, Node, Serialize};
use evener_tests::test_cluster::TestCluster;
use tokio::{net::TcpListener, sync::watch};

use super::EVENER;

const KEYS: u64 = 256;

#[derive(Event, Serialize, Deserialize)]
#[event(name = "tick.v1", key = key)]
struct Tick {
    key: u64,
}

#[derive(Default)]
struct Requests {
    /// Whether requests are answered.
    is_open: bool,
    running: usize,
    most: usize,
}

async fn receive(State(requests): State<watch::Sender<Requests>>, _event: String) -> StatusCode {
    requests.send_modify(|it| (it.running, it.most) = (it.running + 1, it.most.max(it.running + 1)));
    requests.subscribe().wait_for(|it| it.is_open).await.map(drop).unwrap();
    requests.send_modify(|it| it.running -= 1);
    StatusCode::NO_CONTENT
}

/// A cluster, and the receiver of its webhooks.
struct Setup {
    cluster: TestCluster,
    requests: watch::Sender<Requests>,
    url: String,
}

impl Setup {
    async fn start(nodes: &[&str]) -> Self {
        let mut cluster = TestCluster::new(EVENER);
        for name in nodes {
            cluster.add_node(name, &["--webhook-hosts", "127.0.0.1"]).await;
        }
        let requests = watch::Sender::new(Requests::default());
        let router = Router::new().route("/hook", post(receive)).with_state(requests.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/hook", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { cluster, requests, url }
    }

    /// Runs a command, in which `URL` stands for the receiver, and returns its output on one line.
    async fn run(&self, line: &str) -> String {
        let line = line.replace("URL", &self.url);
        let output = self.cluster.run_ok(&Vec::from_iter(line.split(' '))).await;
        Vec::from_iter(output.split_whitespace()).join(" ")
    }

    async fn is_automatic(&self, name: &str) -> bool {
        self.cluster.processor(name).await.automatic
    }

    /// Appends a backlog, and checks that the receiver gets this many requests at a time and no more.
    async fn assert_overlap(&self, expected: usize) {
        self.run("wait balanced").await;
        let node = Node::connect(&self.cluster.urls()).unwrap();
        node.append("ticks", (0..KEYS).map(|key| Tick { key })).await.unwrap();
        self.requests.subscribe().wait_for(|it| it.running >= expected).await.map(drop).unwrap();
        self.requests.send_modify(|it| it.is_open = true);
        self.run("wait caught-up p --strict").await;
        assert_eq!(self.requests.send_replace(Requests::default()).most, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_gets_sixteen_calls_from_each_node() {
    let setup = Setup::start(&["n1", "n2"]).await;
    setup.run("processor create p --webhook URL").await;
    setup.assert_overlap(32).await;
    assert!(setup.run("processor show p").await.contains("it is automatic"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_switches_a_processor_to_automatic_and_back() {
    let setup = Setup::start(&["n1"]).await;
    setup.run("processor create p --webhook URL --segments 2").await;
    setup.assert_overlap(2).await;
    assert!(setup.run("processor scale p --auto --dry-run").await.contains("p would be automatic"));
    assert!(!setup.is_automatic("p").await);

    // The pause ends the segment workers, so that none with the old settings gets the next backlog.
    setup.run("processor pause p").await;
    assert!(setup.run("processor scale p --auto").await.contains("p is automatic"));
    setup.run("processor resume p").await;
    setup.assert_overlap(16).await;
    assert!(setup.run("operations --kind scale").await.contains("made automatic"));
    let (_, refusal) = setup.cluster.run_err(&["processor", "scale", "p", "--auto", "--max", "4"]).await;
    assert!(refusal.contains("cannot be used with"), "{refusal}");

    for choice in ["edit p --concurrency 1", "scale p --fixed", "split p"] {
        let said = setup.run(&format!("processor {choice}")).await;
        assert!(said.contains("no longer automatic and now keeps its segments"), "{said}");
        assert!(!setup.is_automatic("p").await, "{choice}");
        setup.run("processor scale p --auto").await;
    }
    setup.run("processor edit p --webhook URL/other").await;
    assert!(setup.is_automatic("p").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_request_that_creates_a_processor_decides_whether_it_is_automatic() {
    let setup = Setup::start(&["n1"]).await;
    for (name, first, again, is_automatic) in [
        ("open", "", " --segments 16", true),
        ("fixed", " --segments 16", "", false),
        ("serial", " --concurrency 1", "", false),
    ] {
        for options in [first, again] {
            setup.run(&format!("processor create {name} --webhook URL{options}")).await;
            assert_eq!(setup.is_automatic(name).await, is_automatic, "{name}{options}");
        }
    }
}
