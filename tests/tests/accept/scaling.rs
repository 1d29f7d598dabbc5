//! The shares of workers and nodes, while those come and go or are drained.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use evener::{engine::ask, prelude::*};
use evener_tests::{
    progress::Progress,
    test_cluster::{TestCluster, pause},
};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{EVENER, findings};

const KEYS: u64 = 64;

#[derive(Event, Serialize, Deserialize)]
#[event(name = "tick.v1", key = key)]
struct Tick {
    key: u64,
    nth: u64,
}

/// The events of each key, with the time at which each was handled.
type Seen = Arc<Mutex<BTreeMap<u64, Vec<(u64, Instant)>>>>;

fn worker(url: &str, seen: &Seen) -> AbortOnDropHandle<()> {
    async fn record(tick: Tick, State(seen): State<Seen>) {
        seen.lock().unwrap().entry(tick.key).or_default().push((tick.nth, Instant::now()));
    }
    let (node, processor) =
        (Node::connect(url).unwrap(), Processor::new("p").on(record).segments(12).with_state(seen.clone()));
    AbortOnDropHandle::new(tokio::spawn(async move { node.work(processor).await.unwrap() }))
}

/// Starts a load balancer that prefers the last of these nodes that accepts a connection, and returns its URL.
async fn balancer(nodes: Arc<Mutex<Vec<String>>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let nodes = nodes.lock().unwrap().clone();
            for node in nodes.iter().rev() {
                if let Ok(mut far) = TcpStream::connect(node.trim_start_matches("http://")).await {
                    [&near, &far].iter().for_each(|stream| stream.set_nodelay(true).unwrap());
                    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
                    break;
                }
            }
        }
    });
    url
}

/// Waits until the status lists so many workers, with equal shares of all segments.
async fn shared_by(cluster: &TestCluster, count: usize) {
    let mut progress = Progress::begin();
    loop {
        let workers = cluster.client().get(ask::ClusterStatus).await.unwrap().workers;
        if workers.len() == count && workers.iter().all(|worker| worker.segments == 12 / count as u64) {
            cluster.run_ok(&["wait", "balanced"]).await;
            return;
        }
        assert!(progress.continues(Vec::from_iter(workers.iter().map(|worker| worker.segments))), "{workers:#?}");
        pause().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_p7_workers_with_one_address_follow_a_cluster_that_grows_to_five_nodes_and_shrinks_to_three() {
    let (mut cluster, seen, stop) = (TestCluster::new(EVENER), Seen::default(), CancellationToken::new());
    cluster.add_node("n1", &[]).await;
    let nodes = Arc::new(Mutex::new(vec![cluster.url("n1")]));
    let url = balancer(nodes.clone()).await;
    let mut workers = vec![worker(&url, &seen)];
    shared_by(&cluster, 1).await;
    let (node, stopped) = (Node::connect(&url).unwrap(), stop.clone());
    let load = tokio::spawn(async move {
        let mut nth = 0;
        while stopped.run_until_cancelled(pause()).await.is_some() {
            node.append("ticks", (0..KEYS).map(|key| Tick { key, nth })).await.unwrap();
            nth += 1;
        }
        nth
    });
    for (name, count) in [("n2", 1), ("n3", 1), ("n4", 3), ("n5", 4)] {
        cluster.add_node(name, &[]).await;
        nodes.lock().unwrap().push(cluster.url(name));
        workers.resize_with(count, || worker(&url, &seen));
        shared_by(&cluster, count).await;
    }
    for name in ["n1", "n5"] {
        cluster.run_ok(&["cluster", "leave", name, "--yes"]).await;
        cluster.wait_exit(name).await;
        shared_by(&cluster, 4).await;
    }
    stop.cancel();
    let rounds = load.await.unwrap();
    cluster.run_ok(&["wait", "caught-up", "p", "--strict"]).await;
    workers.truncate(2);
    shared_by(&cluster, 2).await;

    let (seen, mut longest) = (seen.lock().unwrap(), Duration::ZERO);
    for handled in (0..KEYS).map(|key| &seen[&key]) {
        let next = handled.iter().try_fold(0, |next, (nth, _)| (*nth <= next).then_some(next.max(nth + 1)));
        assert_eq!(next, Some(rounds), "every event is handled, in order");
        longest = handled.windows(2).map(|pair| pair[1].1 - pair[0].1).fold(longest, Duration::max);
    }
    let again = seen.values().map(|handled| handled.len() as u64 - rounds).sum::<u64>();
    println!("{} events, {again} handled again; the longest pause of a segment was {longest:?}", rounds * KEYS);
}

#[tokio::test(flavor = "multi_thread")]
async fn p7_the_first_worker_gets_all_segments_without_waiting_for_their_back_off() {
    let cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let create = "processor create p --remote --segments 12 --type tick.v1 --retry-first 10m --retry-max 10m";
    cluster.run_ok(&create.split(' ').collect::<Vec<_>>()).await;
    Node::connect(&cluster.urls()).unwrap().append("ticks", (0..KEYS).map(|key| Tick { key, nth: 0 })).await.unwrap();
    assert!(findings::appears(&cluster, "segments-stalled").await.message.contains("none is connected"));
    let _worker = worker(&cluster.url("n2"), &Seen::default());
    cluster.wait_passed("p").await;
    findings::clears(&cluster, "segments-stalled").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_are_balanced_without_a_node_that_does_not_allow_their_handler() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--webhook-hosts", "127.0.0.1"]).await;
    cluster.add_node("n2", &[]).await;
    cluster.stop("n2").await;
    cluster.args("n2").retain(|arg| arg != "--allow-exec");
    cluster.start("n2").await;
    cluster.run_ok(&["wait", "alive"]).await;
    let url = cluster.url("n1");
    for (name, flag, handler) in [("program", "--exec", "cat"), ("hook", "--webhook", &url)] {
        cluster.run_ok(&["processor", "create", name, flag, handler, "--segments", "4", "--server", &url]).await;
        cluster.run_ok(&["wait", "balanced", name]).await;
    }
}

/// Waits until `wait balanced` succeeds with so many connections, and returns the shares that the status shows then.
async fn balanced_shares(cluster: &TestCluster, connections: usize) -> Vec<u64> {
    let (mut progress, client) = (Progress::begin(), cluster.client());
    let connected = async || client.get(ask::ClusterStatus).await.unwrap().workers;
    while let workers = connected().await
        && workers.len() != connections
    {
        assert!(progress.continues(workers.len()), "{workers:#?}");
        pause().await;
    }
    let first = cluster.url("n1");
    cluster.run_ok(&["wait", "balanced", "--server", &first]).await;
    let mut shares = BTreeMap::<u32, u64>::new();
    for worker in Node::connect(&first).unwrap().get(ask::ClusterStatus).await.unwrap().workers {
        *shares.entry(worker.instance).or_default() += worker.segments;
    }
    let mut shares: Vec<u64> = shares.into_values().collect();
    shares.sort_unstable();
    shares
}

#[tokio::test(flavor = "multi_thread")]
async fn p7_workers_differ_by_at_most_one_segment_however_they_are_connected() {
    let (cluster, seen) = (TestCluster::three_nodes(EVENER, &[]).await, Seen::default());
    cluster.run_ok(&["processor", "create", "p", "--remote", "--segments", "16", "--type", "tick.v1"]).await;
    let start = |nodes: &str| worker(&Vec::from_iter(nodes.split(' ').map(|it| cluster.url(it))).join(","), &seen);
    let mut workers = Vec::from(["n1 n2 n3"; 8].map(start));
    assert_eq!(balanced_shares(&cluster, 24).await, [2; 8]);
    workers.truncate(1);
    workers.extend(["n1", "n1", "n1 n2", "n3"].map(start));
    assert_eq!(balanced_shares(&cluster, 8).await, [3, 3, 3, 3, 4]);
    cluster.run_ok(&["cluster", "drain", "n3"]).await;
    assert_eq!(balanced_shares(&cluster, 8).await, [0, 4, 4, 4, 4]);
    Node::connect(&cluster.urls()).unwrap().append("ticks", (0..KEYS).map(|key| Tick { key, nth: 0 })).await.unwrap();
    cluster.wait_passed("p").await;
    assert_eq!(seen.lock().unwrap().len() as u64, KEYS);
}

#[tokio::test(flavor = "multi_thread")]
async fn p7_a_drained_node_votes_and_serves_without_segments_until_it_is_undrained() {
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let run = async |cluster: &TestCluster, line: &str| cluster.run_ok(&Vec::from_iter(line.split(' '))).await;
    let shares = async |cluster: &TestCluster| {
        run(cluster, "wait balanced").await;
        let status = Node::connect(&cluster.urls()).unwrap().get(ask::ClusterStatus).await.unwrap();
        Vec::from_iter(status.members.iter().map(|member| member.segments))
    };
    run(&cluster, "processor create p --exec cat --segments 6").await;
    assert!(run(&cluster, "cluster drain n2 --dry-run").await.contains("nothing was changed"));
    assert_eq!(shares(&cluster).await, [2, 2, 2]);

    run(&cluster, "cluster drain n2 --reason repair").await;
    assert_eq!(shares(&cluster).await, [3, 0, 3]);
    assert!(run(&cluster, "operations --kind drain").await.contains("repair"));
    cluster.stop("n2").await;
    cluster.start("n2").await;
    run(&cluster, "wait voters 3").await;
    assert_eq!(shares(&cluster).await, [3, 0, 3]);
    let status = run(&cluster, &format!("cluster status --server {}", cluster.url("n2"))).await;
    assert!(status.lines().any(|line| line.contains("n2") && line.contains("alive, drained")), "{status}");

    run(&cluster, "cluster drain n3").await;
    let (_, refusal) = cluster.run_err(&["cluster", "drain", "n1"]).await;
    assert!(refusal.contains("n1 is the last node that can run p") && refusal.contains("pause"), "{refusal}");
    run(&cluster, "processor pause p").await;
    run(&cluster, "cluster drain n1").await;
    cluster.wait_for("p", "released", |it| it.segments.iter().all(|segment| segment.owner.is_none())).await;
    let (_, waited) = cluster.run_err(&["wait", "balanced", "--timeout", "0s"]).await;
    assert!(waited.contains("are drained (n1, n2, n3)"), "{waited}");

    for node in ["n1", "n2", "n3"] {
        run(&cluster, &format!("cluster undrain {node}")).await;
    }
    assert_eq!(shares(&cluster).await, [2, 2, 2]);
}
