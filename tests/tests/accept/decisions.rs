//! Decisions on three nodes: what their loads cost, and what confirms those of pure functions, which skip the quorum.

use std::{
    process::Command,
    sync::atomic::{AtomicU32, Ordering::SeqCst},
};

use evener::{Node, codes, prelude::*};
use evener_tests::test_cluster::TestCluster;

use super::EVENER;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "counted.v1")]
struct Counted {}

#[derive(Default)]
struct Count(usize);

impl Aggregate for Count {
    type Event = Counted;

    fn evolve(&mut self, _: Counted) {
        self.0 += 1;
    }
}

type Decided = std::result::Result<Vec<Counted>, String>;

async fn follower() -> (TestCluster, String, Node) {
    let cluster = TestCluster::three_nodes(EVENER, &[]).await;
    cluster.run_ok(&["wait", "voters", "3"]).await;
    let name = if cluster.leader().await == "n2" { "n3" } else { "n2" };
    let node = Node::connect(&cluster.url(name)).unwrap();
    (cluster, name.into(), node)
}

#[tokio::test]
async fn a_pure_decision_that_appends_needs_no_confirmation_and_no_search() {
    let (cluster, name, node) = follower().await;
    // The load of the last stream has several pages.
    for stream in ["short", "confirmed"].into_iter().chain(["long"; 5]) {
        node.append(stream, vec![Counted {}; if stream == "long" { 1_000 } else { 20 }]).await.unwrap();
    }
    for stream in ["short", "confirmed"] {
        assert_eq!(node.load::<Count>(stream).await.unwrap().0, 20);
    }
    let counters = async || {
        let text = cluster.get(&name, "/metrics").await;
        ["read_confirmations", "cache_hits", "cache_misses"].map(|name| {
            let prefix = format!("evener_{name}_total ");
            text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse::<u64>().ok()).unwrap()
        })
    };
    // The node's own tasks ask the quorum now and then, and so does a load if the node lags.
    for (context, stream, decided, confirmations) in [
        (node.context("default"), "confirmed", Ok(vec![Counted {}]), 100..125),
        (node.pure(), "short", Ok(vec![Counted {}]), 0..25),
        (node.pure(), "short", Ok(vec![]), 100..125),
        (node.pure(), "short", Err("no".into()), 100..125),
    ] {
        let before = counters().await;
        for _ in 0..100 {
            assert_eq!(context.decide(stream, |_: &Count| Decided::clone(&decided)).await.is_ok(), decided.is_ok());
        }
        let [confirmed, hits, misses] = counters().await;
        assert!(confirmations.contains(&(confirmed - before[0])), "{confirmed} after {before:?}");
        assert!(hits >= before[1] + 100 && misses == before[2], "{hits} and {misses} after {before:?}");
    }
    node.pure().decide("long", |count: &Count| Decided::Ok(vec![Counted {}; count.0 / 2_500])).await.unwrap();
    assert_eq!(node.load::<Count>("long").await.unwrap().0, 5_002);
}

#[tokio::test]
async fn p2_no_outcome_of_an_outdated_load_reaches_the_caller() {
    let (cluster, ..) = follower().await;
    let node = Node::connect(&cluster.url(&cluster.leader().await)).unwrap();
    let outcomes: [fn() -> Decided; 5] = [
        || Ok(vec![Counted {}]),
        || Ok(vec![]),
        || Err("outdated".into()),
        || panic!("outdated"),
        || Ok(vec![Counted {}; 20_000]),
    ];
    for ((nth, outcome), erases) in outcomes.iter().enumerate().flat_map(|it| [(it, false), (it, true)]) {
        let (stream, calls) = (format!("{nth}-{erases}"), AtomicU32::new(0));
        node.append(&stream, [Counted {}]).await.unwrap();
        let change = match erases {
            true => format!("erase --stream {stream} --reason test --yes"),
            false => format!("append {stream} --type counted.v1 --data {{}}"),
        };
        let decide = |count: &Count| {
            if calls.fetch_add(1, SeqCst) > 0 {
                return Err(format!("it has {} events", count.0));
            }
            let changed =
                Command::new(EVENER).args(change.split(' ')).args(["--server", &cluster.urls()]).output().unwrap();
            assert!(changed.status.success(), "{changed:?}");
            outcome()
        };
        let error = format!("{:?}", node.pure().decide(&stream, decide).await.unwrap_err());
        assert!(error.contains(if erases { codes::ERASED.id } else { "it has 2 events" }), "{stream}: {error}");
    }
}
