//! What a node logs, and that a stuck reader of its log blocks nothing.

use std::{
    fs::File,
    io::{ErrorKind, Write},
    os::unix::fs::OpenOptionsExt,
    process::Command,
    time::Instant,
};

use evener_tests::test_cluster::{TIMEOUT, TestCluster, balanced_over, pause};

use super::{EVENER, RECORD};

/// Short elections, so that an append after a kill does not wait for the election.
const TIMES: [&str; 4] = ["--heartbeat", "100ms", "--election", "300ms"];

/// The value on Linux, or that on macOS and the BSDs.
const O_NONBLOCK: i32 = if cfg!(target_os = "linux") { 0o4000 } else { 0o4 };

/// Restarts a node whose stderr is a full pipe that is not read, as behind `less` or a stuck log collector. Returns the
/// reader's end.
async fn restart_with_stuck_stderr(cluster: &mut TestCluster, name: &str) -> File {
    cluster.stop(name).await;
    let log = cluster.log(name);
    std::fs::remove_file(&log).unwrap();
    assert!(Command::new("mkfifo").arg(&log).status().unwrap().success());
    let mut pipe = File::options().read(true).write(true).custom_flags(O_NONBLOCK).open(&log).unwrap();
    loop {
        match pipe.write(b"\n") {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => panic!("the pipe cannot be filled: {error}"),
        }
    }
    cluster.start(name).await;
    pipe
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_reader_of_stderr_blocks_neither_the_node_nor_the_cluster() {
    let mut cluster = TestCluster::three_nodes(EVENER, &TIMES).await;
    cluster.run_ok(&["wait", "voters", "3"]).await;
    let leader = cluster.leader().await;
    let stuck = cluster.running().into_iter().find(|name| *name != leader).unwrap();
    let _pipe = restart_with_stuck_stderr(&mut cluster, &stuck).await;
    cluster.run_ok(&["wait", "voters", "3"]).await;

    // A handler that fills its own stderr many times over, and another that must not be affected.
    let noisy = "n=0; while read -r line; do n=$((n+1)); head -c 300000 /dev/zero | tr '\\0' 'x' | fold -w 99 >&2; \
                 echo \"{\\\"delivery\\\":$n,\\\"ok\\\":true}\"; done";
    let folder = cluster.new_folder("seen");
    cluster.run_ok(&["processor", "create", "noisy", "--exec", noisy]).await;
    cluster.run_ok(&["processor", "create", "quiet", "--exec", &format!("exec {RECORD} {}", folder.display())]).await;
    for processor in ["noisy", "quiet"] {
        cluster.wait_for(processor, "shared", |processor| balanced_over(processor, &cluster.running())).await;
    }
    for stream in 0..30 {
        cluster.run_ok(&["append", &format!("case-{stream}"), "--type", "t.v1", "--data", "{\"kind\":\"x\"}"]).await;
    }
    for processor in ["quiet", "noisy"] {
        cluster.wait_passed(processor).await;
    }
    let metrics = || async {
        evener_tests::http::get(format!("{}/metrics", cluster.url(&stuck))).await.unwrap().text().await.unwrap()
    };
    let dropped = |metrics: &str| {
        let value = metrics.lines().find_map(|line| line.strip_prefix("evener_log_lines_dropped_total ")).unwrap();
        value.parse::<u64>().unwrap()
    };
    while dropped(&metrics().await) == 0 {
        pause().await;
    }

    let health = format!("{}/healthz?verbose", cluster.url(&stuck));
    let expected = "WARN log: no log line could be written for";
    while !evener_tests::http::get(&health).await.unwrap().text().await.unwrap().contains(expected) {
        pause().await;
    }

    let leader = cluster.leader().await;
    if leader != stuck {
        cluster.kill(&leader).await;
    }
    cluster.run_ok(&["append", "after", "--type", "t.v1"]).await;
    assert_eq!(cluster.stop(&stuck).await, Some(0), "SIGTERM stops it");
}

/// Checks that these nodes log one line with all these words. A separate thread writes it, so it may follow the answer.
async fn logged_once(cluster: &TestCluster, names: &[&str], words: &[&str]) {
    let count = || {
        let log: String = names.iter().map(|name| std::fs::read_to_string(cluster.log(name)).unwrap()).collect();
        log.lines().filter(|line| words.iter().all(|word| line.contains(word))).count()
    };
    let begun = Instant::now();
    while count() == 0 && begun.elapsed() < TIMEOUT {
        pause().await;
    }
    assert_eq!(count(), 1, "{words:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn state_changes_are_logged_once_with_cause_and_reason() {
    let mut cluster = TestCluster::three_nodes(EVENER, &TIMES).await;
    cluster.run_ok(&["wait", "voters", "3"]).await;
    let all = ["n1", "n2", "n3"];
    logged_once(&cluster, &["n1"], &["starting", "version", "node=\"n1\"", "data=", "http=", "peer="]).await;
    logged_once(&cluster, &["n1"], &["recovered the log", "cluster=", "fresh=true", "frames=0", "took_ms="]).await;

    let answer = |rest: &str| format!("echo \"{{\\\"delivery\\\":$n,{}}}\"", rest.replace('"', "\\\""));
    let fails = format!(
        "n=0; while read -r line; do n=$((n+1)); case \"$line\" in *poison*) {};; *) {};; esac; done",
        answer(r#""error":"no such address","verdict":"set-aside""#),
        answer(r#""ok":true"#)
    );
    cluster.run_ok(&["processor", "create", "mail", "--exec", &fails, "--reason", "for the spring"]).await;
    logged_once(&cluster, &all, &["a change was made", "create", "mail", "for the spring"]).await;
    for position in 0..20 {
        cluster.run_ok(&["append", "poison", "--type", "t.v1", "--data", &position.to_string()]).await;
    }
    cluster.wait_for("mail", "dead", |mail| mail.set_aside.dead == 1 && mail.set_aside.letters == 20).await;
    logged_once(&cluster, &all, &["sequences are dead", "mail", "position=0"]).await;

    for (noun, verb, reason) in
        [("dead-letter", "retry", "moved"), ("processor", "pause", "night"), ("processor", "resume", "day")]
    {
        let which: &[&str] = if verb == "retry" { &["--all"] } else { &[] };
        cluster.run_ok(&[&[noun, verb, "mail", "--reason", reason], which].concat()).await;
        logged_once(&cluster, &all, &["a change was made", verb, "mail", reason]).await;
    }

    cluster.stop("n1").await;
    cluster.start("n1").await;
    logged_once(&cluster, &["n1"], &["recovered the log", "fresh=false", "checkpoint=", "events_in_checkpoint=20"])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_output_quotes_no_event_and_no_command_unless_the_filter_asks_for_causes() {
    let quotes = r#"read -r _; echo '{"delivery":1,"error":"no 12 Elm Street","verdict":"VERDICT"}'; cat >/dev/null"#;
    let garbles = r#"read -r line; echo "${line##*data}""#;
    for (filter, has_causes) in [("info", false), ("info,evener::causes=debug", true)] {
        let mut cluster = TestCluster::new(EVENER);
        cluster.add_node_with("n1", EVENER.as_ref(), &[], &[("EVENER_LOG__FILTER", filter)]).await;
        cluster.run_ok(&["append", "c-7", "--type", "t", "--key", "ada@mail", "--data", r#""12 Elm Street""#]).await;
        for (name, command, on_error, line) in [
            ("dead", quotes.replace("VERDICT", "set-aside").as_str(), "set-aside", "sequences are dead"),
            ("skips", &quotes.replace("VERDICT", "skip"), "set-aside", "events were skipped"),
            ("fails", garbles, "set-aside", "events failed"),
            ("stalls", garbles, "stop", "is stalled by an event"),
            ("absent", "./no-such-program", "set-aside", "cannot run the handler program"),
        ] {
            let command = format!("export PASSWORD=hunter2; {command}");
            cluster.run_ok(&["processor", "create", name, "--exec", &command, "--on-error", on_error]).await;
            cluster.wait_logged("n1", line).await;
        }
        let shown = cluster.run_ok(&["dead-letter", "list", "fails", "-o", "json"]).await;
        assert!(shown.contains("Elm Street") && !shown.contains("hunter2"), "{shown}");
        cluster.run_ok(&["dead-letter", "skip", "dead", "--sequence", "ada@mail", "--yes"]).await;
        cluster.stop("n1").await;
        let log = std::fs::read_to_string(cluster.log("n1")).unwrap();
        assert_eq!(
            ["Elm Street", "ada@mail", "hunter2"].map(|text| log.contains(text)),
            [has_causes, false, false],
            "{log}"
        );
    }
}

#[tokio::test]
async fn a_filter_selects_modules() {
    let mut cluster = TestCluster::new(EVENER);
    let filter = "off,evener_server::node=info,evener::node=info";
    let env = [("EVENER_LOG__FORMAT", "json"), ("EVENER_LOG__FILTER", filter)];
    cluster.add_node_with("n1", EVENER.as_ref(), &[], &env).await;
    cluster.run_ok(&["context", "create", "orders"]).await;
    cluster.stop("n1").await;
    let log = std::fs::read_to_string(cluster.log("n1")).unwrap();
    let lines = log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let mut targets: Vec<_> = lines.map(|line| line["target"].clone()).collect();
    targets.dedup();
    let expected = ["evener_server::node::running_node", "evener_server::node::layout", "evener::node::lifecycle"];
    assert_eq!(targets, expected, "{log}");
}
