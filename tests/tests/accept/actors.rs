//! The status of the actors and the timeline, on real nodes.

use std::{fs, time::Instant};

use evener::engine::{Explain, GetOverview, ListActors, NodeActors, SegmentWorker, ShowTimeline, TimelineEntry};
use evener_tests::test_cluster::{TIMEOUT, TestCluster, balanced_over, pause};

use super::EVENER;

/// Fails for the stream `bad`, and never returns for `stuck`.
const HANDLER: &str = r#"while read -r line; do id=${line#*:}; id=${id%%,*}; case $line in
  *'"subject":"bad"'*) echo '{"delivery":'$id',"error":"no such account"}';;
  *'"subject":"stuck"'*) read -r never;;
  *) echo '{"delivery":'$id',"ok":true}';; esac; done"#;

async fn run(cluster: &TestCluster, line: &str) -> String {
    cluster.run_ok(&line.split(' ').collect::<Vec<_>>()).await
}

async fn create(cluster: &TestCluster, flags: &str) {
    let args = ["processor", "create", "p", "--exec", HANDLER].into_iter().chain(flags.split(' '));
    cluster.run_ok(&args.collect::<Vec<_>>()).await;
}

async fn actors_until(cluster: &TestCluster, is_reached: impl Fn(&[NodeActors]) -> bool) -> Vec<NodeActors> {
    let begun = Instant::now();
    loop {
        let nodes = cluster.client().get(ListActors::default()).await.unwrap();
        if is_reached(&nodes) {
            return nodes;
        }
        assert!(begun.elapsed() < TIMEOUT, "{nodes:#?}");
        pause().await;
    }
}

/// Returns the timeline once all running nodes have the same one.
async fn timeline(cluster: &TestCluster) -> Vec<TimelineEntry> {
    let begun = Instant::now();
    loop {
        let mut all = Vec::new();
        for node in cluster.running() {
            all.push(cluster.client_of(&cluster.url(&node)).get(ShowTimeline::default()).await.unwrap());
        }
        if all.iter().all(|one| *one == all[0]) {
            return all.remove(0);
        }
        assert!(begun.elapsed() < TIMEOUT, "{all:#?}");
        pause().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_key_and_a_long_call_are_shown_first_and_only_to_those_who_may_read_events() {
    let mut cluster = TestCluster::three_secure_nodes(EVENER, &[]).await;
    create(&cluster, "--segments 64 --retry-first 200ms --retry-max 1h --retry-attempts 20 --deadline 10m").await;
    cluster.wait_for("p", "balanced", |it| balanced_over(it, &cluster.running())).await;
    for stream in ["stuck", "bad", "bad"] {
        run(&cluster, &format!("append {stream} --type t")).await;
    }
    let attempts = |node: &NodeActors| node.workers.first().and_then(|it| Some(it.failing.as_ref()?.attempts));
    let nodes = actors_until(&cluster, |nodes| nodes.iter().any(|node| attempts(node) >= Some(3))).await;
    let node = nodes.iter().find(|node| attempts(node).is_some()).unwrap();
    let (worker, failing) = (&node.workers[0], node.workers[0].failing.as_ref().unwrap());
    assert_eq!((worker.state.as_str(), failing.key.as_deref(), failing.position), ("retrying", Some("bad"), 1));
    assert!(failing.backoff_ms > Some(700) && failing.retry_in_ms <= failing.backoff_ms, "{failing:?}");
    assert_eq!((&*worker.last_error.as_ref().unwrap().text, worker.set_aside.letters), ("no such account", 2));
    assert_eq!(failing.queued, 1);
    let mut calls = nodes.iter().flat_map(|node| &node.workers).filter_map(|it| it.current.as_ref());
    let call = calls.find(|call| call.position == 0).unwrap();
    assert!(call.key.as_deref() == Some("stuck") && call.elapsed_ms >= 400 && call.attempt == 1, "{call:?}");
    let name = format!("p/{}", worker.segment);
    let has_error = |node: &NodeActors| {
        node.actors.iter().flatten().any(|it| it.name == name && it.last_error.as_deref() == Some("no such account"))
    };
    actors_until(&cluster, |nodes| nodes.iter().any(has_error)).await;
    let text = run(&cluster, "actors p").await;
    assert!(text.starts_with(&format!("{name} on {}: retrying 'bad' at 1, ", node.node)), "{text}");

    let summary = cluster.client().get(GetOverview::default()).await.unwrap().processors.remove(0);
    assert!(summary.unhandled_events == summary.lag_events + 2 && summary.eta_seconds.is_none(), "{summary:?}");
    let mut why = Explain::default();
    (why.name, why.segment) = ("p".into(), Some(worker.segment.to_string()));
    assert_eq!(cluster.client().get(why).await.unwrap()[0].display_state, "1 set aside");

    let token = cluster.folder().join("observer.token");
    fs::write(&token, run(&cluster, "token create observer --role observe").await).unwrap();
    cluster.log_in(&cluster.folder().join("n1/tls/ca.pem"), &token);
    let shown = run(&cluster, "actors -o json").await;
    assert!(shown.contains("\"retrying\"") && shown.contains("only with the role read"), "{shown}");
    assert!(!["\"bad\"", "\"stuck\"", "no such account"].iter().any(|text| shown.contains(text)), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeline_outlasts_its_leader_and_each_move_is_logged_once() {
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    run(&cluster, "wait voters 3").await;
    for _ in 0..2 {
        create(&cluster, "--segments 6").await;
    }
    let before = cluster.wait_for("p", "balanced", |it| balanced_over(it, &cluster.running())).await;
    let leader = cluster.leader().await;
    cluster.kill(&leader).await;
    cluster.wait_for("p", "taken over", |it| balanced_over(it, &cluster.running())).await;
    run(&cluster, "processor pause p --reason deploy").await;

    let entries = timeline(&cluster).await;
    let of = |kind: &str| Vec::from_iter(entries.iter().filter(|it| it.kind == kind));
    let changes = Vec::from_iter(of("change").iter().map(|it| (it.text.as_str(), it.reason.as_deref())));
    assert_eq!(changes, [("operation pause", Some("deploy")), ("operation create", None)]);
    assert!(of("crash").iter().any(|it| it.node.as_ref() == Some(&leader)), "{entries:#?}");
    assert_eq!((of("election")[0].node.clone(), of("join").len()), (Some(cluster.leader().await), 3));
    for lost in before.segments.iter().filter(|it| it.owner.as_ref() == Some(&leader)) {
        let is_its = |it: &&TimelineEntry| it.segments.contains(&lost.id) && it.cause.as_deref() == Some("lost");
        let moved = of("move").into_iter().find(is_its).unwrap();
        let to = moved.node.as_ref().unwrap();
        assert!(moved.text.ends_with(&format!("moved from {leader} to {to}: {leader} is down")), "{moved:?}");
        cluster.wait_logged(to, &format!("segments have moved: {leader} is down")).await;
        let log = fs::read_to_string(cluster.log(to)).unwrap();
        let lines = log.lines().filter(|line| line.contains(&format!("segments have moved: {leader} is down")));
        let lists = lines.map(|line| line.rsplit_once("segments").unwrap().1.split_once("from").unwrap().0);
        let ids = lists.flat_map(|list| list.split(|it: char| !it.is_ascii_digit()));
        assert_eq!(ids.filter(|id| *id == lost.id.to_string()).count(), 1, "{log}");
    }
    let down = actors_until(&cluster, |_| true).await.into_iter().find(|it| it.node == leader).unwrap();
    assert_eq!((&*down.state, down.segments), ("down", 0));

    cluster.start(&leader).await;
    assert!(timeline(&cluster).await.ends_with(&entries));
    assert!(run(&cluster, "timeline p").await.contains("operation pause: deploy"));
    for command in ["timeline", "actors"] {
        assert!(cluster.run_err(&[command, "q"]).await.1.contains("there is no processor q"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn p10_with_ten_thousand_segments_the_answer_is_bounded_and_begins_with_the_failing_one() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    create(&cluster, "--segments 10000 --retry-attempts 1").await;
    run(&cluster, "append bad --type t").await;
    let is_dead = |nodes: &[NodeActors]| nodes[0].workers.first().is_some_and(|it| it.state == "dead");
    let node = actors_until(&cluster, |nodes| is_dead(nodes) && nodes[0].segments == 10_000).await.remove(0);
    assert_eq!((node.workers.len(), node.coordinators[0].segments.values().sum::<u64>()), (256, 10_000));
    assert!(cluster.get("n1", "/actors?samples=1000").await.len() < 200_000);
    assert!(run(&cluster, "actors").await.contains("and 9,744 more segments"));
    assert!(cluster.get("n1", "/timeline?limit=5000").await.len() < 100_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_stop_together_have_not_crashed() {
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    run(&cluster, "wait voters 3").await;
    // The last one has no majority that could record its stop.
    let names = cluster.running();
    for name in &names {
        cluster.stop(name).await;
    }
    names.iter().for_each(|name| cluster.launch(name));
    cluster.run_ok(&["wait", "alive", "--server", &cluster.all_urls()]).await;
    let begun = Instant::now();
    loop {
        let entries = timeline(&cluster).await;
        let count = |kind: &str| entries.iter().filter(|it| it.kind == kind).count();
        if (count("stop"), count("crash")) == (names.len(), 0) {
            break;
        }
        assert!(begun.elapsed() < TIMEOUT, "{entries:#?}");
        pause().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_of_failing_keys_is_a_finding_long_before_the_threshold_for_lag() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[]).await;
    let handler = HANDLER.replace(r#""bad"'*"#, r#""bad'*"#);
    cluster.run_ok(&["processor", "create", "p", "--exec", &handler]).await;
    let begun = Instant::now();
    for nth in 0.. {
        run(&cluster, &format!("append {}-{nth} --type t", if nth % 6 == 0 { "bad" } else { "good" })).await;
        let findings = cluster.client().get(GetOverview::default()).await.unwrap().health.findings;
        if let Some(finding) = findings.iter().find(|it| it.code == "sequences-failing") {
            return assert!(finding.message.contains("% of its events fail"), "{finding:?}");
        }
        assert!(begun.elapsed() < TIMEOUT, "{findings:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_key_is_named_only_to_those_who_may_read_events_and_catches_up_after_a_failure() {
    let mut cluster = super::secure_peers::one_node(&[]).await;
    let broken = cluster.folder().join("broken");
    fs::write(&broken, "").unwrap();
    let slow = r#"while read -r line; do id=${line#*:}; id=${id%%,*}; sleep 0.5; if [ -e BROKEN ]
        then echo '{"delivery":'$id',"error":"down"}'; else echo '{"delivery":'$id',"ok":true}'; fi; done"#;
    let slow = slow.replace("BROKEN", broken.to_str().unwrap());
    cluster
        .run_ok(&["processor", "create", "p", "--exec", &slow, "--retry-max", "1s", "--retry-attempts", "100"])
        .await;
    for _ in 0..30 {
        run(&cluster, "append secret --type t").await;
    }
    actors_until(&cluster, |nodes| nodes[0].workers[0].failing.as_ref().is_some_and(|it| it.queued == 29)).await;
    fs::remove_file(&broken).unwrap();
    let is_catching_up = |it: &SegmentWorker| it.state == "catching-up" && it.failing.is_none() && it.severity == "ok";
    actors_until(&cluster, |nodes| nodes[0].workers.iter().any(is_catching_up)).await;
    assert!(run(&cluster, "dead-letter list p").await.contains("catching up"));

    cluster.run_ok(&["processor", "create", "q", "--exec", &slow]).await;
    cluster.wait_for("q", "limited by a key", |it| it.limit.as_ref().is_some_and(|it| it.key.is_some())).await;
    let why = run(&cluster, "why q").await;
    assert!(why.contains("\"secret\"") && why.contains("evener processor busiest q"), "{why}");
    let token = cluster.folder().join("observer.token");
    fs::write(&token, run(&cluster, "token create observer --role observe").await).unwrap();
    cluster.log_in(&cluster.folder().join("n1/tls/ca.pem"), &token);
    let overview = cluster.client().get(GetOverview::default()).await.unwrap();
    let shown =
        [format!("{overview:?}"), run(&cluster, "why q").await, run(&cluster, "processor show q -o json").await];
    assert!(shown.iter().all(|text| text.contains("one busy key") && !text.contains("secret")), "{shown:?}");
}
