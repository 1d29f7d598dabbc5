//! Three nodes are upgraded one by one under load. While the versions are mixed, leaders and followers of both versions
//! are killed and restarted.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use evener::{error::Class, prelude::*};
use evener_tests::test_cluster::{TIMEOUT, TestCluster, balanced_over, handled_events, pause};
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    EVENER, RECORD, previous,
    storage::events::{until, until_erased},
};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const WRITERS: usize = 8;
/// Enough events that the previous release writes index files, which are too large for the fixtures.
const HISTORY: u64 = 140_000;

#[derive(Event, Serialize, Deserialize)]
#[event(name = "counted")]
struct Counted(u64);

/// The stream and the number of each acknowledged event, by position.
type Acknowledged = BTreeMap<u64, (String, u64)>;

/// Writers that append to a stream each.
#[derive(Default)]
struct Load {
    acknowledged: Arc<Mutex<Acknowledged>>,
    stop: CancellationToken,
    writers: JoinSet<()>,
}

impl Load {
    fn start(cluster: &TestCluster) -> Self {
        let mut load = Self::default();
        for writer in 0..WRITERS {
            let mut urls = NODES.map(|name| cluster.url(name));
            urls.rotate_left(writer % NODES.len());
            let node = Node::connect(&urls.join(",")).unwrap();
            let (acknowledged, stop) = (load.acknowledged.clone(), load.stop.clone());
            load.writers.spawn(async move {
                let stream = format!("writer-{writer}");
                for number in (0..).take_while(|_| !stop.is_cancelled()) {
                    let position = append(&node, &stream, number).await;
                    let earlier = acknowledged.lock().insert(position, (stream.clone(), number));
                    assert_eq!(earlier, None, "position {position} was acknowledged twice");
                    pause().await;
                }
            });
        }
        load
    }

    /// Waits for more appends than can have been under way.
    async fn continues(&self, after: &str) {
        let (begun, wanted) = (Instant::now(), self.acknowledged.lock().len() + 5 * WRITERS);
        while self.acknowledged.lock().len() < wanted {
            assert!(begun.elapsed() < TIMEOUT, "appends stopped after {after}");
            pause().await;
        }
        println!("appends continued within {:.1?} after {after}", begun.elapsed());
    }

    async fn finish(self) -> Acknowledged {
        self.stop.cancel();
        self.writers.join_all().await;
        self.acknowledged.lock().clone()
    }
}

/// Repeats an append until it is acknowledged; returns its position.
async fn append(node: &Node, stream: &str, number: u64) -> u64 {
    let begun = Instant::now();
    loop {
        let append = node.append(stream, [Counted(number)]).named(&format!("{stream}-{number}"));
        match append.expecting(number.checked_sub(1).map(Revision)).await {
            Ok(appended) => return appended.first.0,
            Err(error) => assert!(error.class != Class::Conflict && begun.elapsed() < TIMEOUT, "{error}"),
        }
        pause().await;
    }
}

/// Sets the binary of a node's next start; returns the script that starts it.
fn install(cluster: &TestCluster, name: &str, binary: &str) -> PathBuf {
    let script = cluster.folder().join(format!("{name}.sh"));
    fs::write(&script, format!("#!/bin/sh\nexec '{binary}' serve \"$@\"\n")).unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    script
}

async fn restart(cluster: &mut TestCluster, name: &str) {
    cluster.start(name).await;
    cluster.run_ok(&["wait", "voters", "3"]).await;
}

async fn make_leader(cluster: &TestCluster, name: &str) {
    let begun = Instant::now();
    while cluster.leader().await != name {
        let output = cluster.run(&["cluster", "transfer", name]).await;
        assert!(begun.elapsed() < TIMEOUT, "{name} did not become the leader: {output:?}");
        pause().await;
    }
}

/// Kills a node of each version as the leader and as a follower of the other version, and then all nodes.
async fn disturb(cluster: &mut TestCluster, load: &Load) {
    let (new, old) = (NODES[0], NODES[2]);
    let cases =
        [(old, old, "old leader"), (new, new, "new leader"), (new, old, "old follower"), (old, new, "new follower")];
    for (leader, killed, role) in cases {
        make_leader(cluster, leader).await;
        cluster.kill(killed).await;
        load.continues(&format!("a kill of the {role}")).await;
        restart(cluster, killed).await;
    }
    for name in NODES {
        cluster.kill(name).await;
    }
    for name in NODES {
        cluster.launch(name);
    }
    load.continues("a kill of all nodes").await;
    for name in NODES {
        cluster.run_ok(&["wait", "ready", "--server", &cluster.url(name)]).await;
    }
}

/// Gives the leader a reason to write a baseline.
async fn expire_with_stubs(cluster: &TestCluster) {
    cluster.run_ok(&["context", "create", "clicks"]).await;
    cluster.run_ok(&["context", "retain", "clicks", "1s", "--drop-stubs", "--yes"]).await;
    cluster.run_ok(&["append", "s", "--type", "clicked", "--context", "clicks"]).await;
    until(cluster, &["read", "--context", "clicks", "--erased", "skip"], |it| !it.to_string().contains("clicked"))
        .await;
    until_erased(cluster).await;
}

/// Returns both upgraded nodes to the previous release, lets each lead, and upgrades them again.
async fn roll_back_and_forward(cluster: &mut TestCluster, load: &Load) {
    make_leader(cluster, NODES[0]).await;
    expire_with_stubs(cluster).await;
    for binary in [&previous(), EVENER] {
        for name in &NODES[..2] {
            assert_eq!(cluster.stop(name).await, Some(0));
            install(cluster, name, binary);
            restart(cluster, name).await;
            make_leader(cluster, name).await;
            load.continues(&format!("a restart of {name} with {binary}")).await;
        }
        cluster.run_ok(&["cluster", "verify"]).await;
    }
}

/// Checks that a node's own copy of the log has exactly the acknowledged events.
async fn check_stored(url: &str, acknowledged: &Acknowledged) {
    let node = Node::connect(url).unwrap();
    let events = node.read(Criteria::ANY).from(Position(HISTORY)).await.unwrap().events;
    let stored = events.into_iter().map(|stored| {
        (stored.position.0, (stored.event.stream.unwrap(), serde_json::from_slice(&stored.event.data).unwrap()))
    });
    assert_eq!(&stored.collect::<Acknowledged>(), acknowledged, "{url}");
    let indexed = node.read(Criteria::ANY).stream("history-7").await.unwrap().events;
    assert!(indexed.iter().map(|event| event.position.0).eq((7..HISTORY).step_by(1_000)), "{url}");
}

/// Checks that each event was handled, and first after its predecessor in the stream.
fn check_handled(records: &Path, acknowledged: &Acknowledged) {
    let (mut seen, mut last) = (BTreeSet::new(), BTreeMap::new());
    for first in handled_events(records).into_iter().filter(|handled| seen.insert(handled.position)) {
        assert!(last.insert(first.stream.clone(), first.position) < Some(first.position), "out of order: {first:?}");
    }
    assert_eq!(seen, acknowledged.keys().copied().collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn p1_a_rolling_upgrade_with_kills_loses_no_acknowledged_event() {
    // All commands use the previous CLI.
    let mut cluster = TestCluster::new(&previous());
    for name in NODES {
        let script = install(&cluster, name, &previous());
        cluster.add_node_with(name, &script, &["--chunk-bytes", "1MiB"], &[]).await;
    }
    cluster.run_ok(&["wait", "voters", "3"]).await;
    let (history, records) = (cluster.folder().join("history.ndjson"), cluster.new_folder("records"));
    let line = |n| format!(r#"{{"id":"{n}","source":"/t","type":"t","subject":"history-{}"}}"#, n % 1_000) + "\n";
    fs::write(&history, (0..HISTORY).map(line).collect::<String>()).unwrap();
    cluster.run_ok(&["import", history.to_str().unwrap()]).await;
    let exec = format!("exec '{RECORD}' '{}'", records.display());
    cluster.run_ok(&["processor", "create", "counts", "--exec", &exec, "--segments", "6", "--start", "head"]).await;
    let load = Load::start(&cluster);
    load.continues("the start").await;

    for name in NODES {
        assert_eq!(cluster.stop(name).await, Some(0));
        assert!(fs::read_dir(cluster.folder().join(name).join("index")).unwrap().count() > 0);
        install(&cluster, name, EVENER);
        restart(&mut cluster, name).await;
        load.continues(&format!("the upgrade of {name}")).await;
        if name != NODES[2] {
            disturb(&mut cluster, &load).await;
        }
        if name == NODES[1] {
            roll_back_and_forward(&mut cluster, &load).await;
        }
    }

    let acknowledged = load.finish().await;
    for name in NODES {
        check_stored(&cluster.url(name), &acknowledged).await;
    }
    cluster.run_ok(&["wait", "caught-up", "counts"]).await;
    let is_settled = |processor: &evener::engine::Processor| {
        processor.set_aside.letters == 0 && balanced_over(processor, &cluster.running())
    };
    cluster.wait_for("counts", "balanced and free of dead letters", is_settled).await;
    check_handled(&records, &acknowledged);
    cluster.run_ok(&["cluster", "verify"]).await;
    println!("{} events were acknowledged, stored once and handled", acknowledged.len());
}
