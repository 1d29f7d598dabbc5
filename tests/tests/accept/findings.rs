//! Each test causes a finding on real nodes, checks every view of it, runs its remedy, and checks that it clears.
//! `token-beyond-head` is in `checkpoint`, and `actor-restarts` in the tests of the library.

use std::{fs, path::Path, time::Instant};

use evener::engine::{Finding, GetHealth};
use evener_tests::test_cluster::{TIMEOUT, TestCluster, pause};
use tokio::process::{Child, Command};

use super::{EVENER, RECORD, damage};

const APPEND: &str = "evener append s --type t.v1";

/// Waits until every surface shows a finding, or none does; returns it as `/health` has it.
async fn wait(cluster: &TestCluster, code: &str, is_wanted: bool) -> Option<Finding> {
    let (begun, node) = (Instant::now(), cluster.running().remove(0));
    loop {
        let health = cluster.client().get(GetHealth::default()).await.unwrap();
        let finding = health.findings.iter().find(|finding| finding.code == code);
        let mut shown = vec![finding.is_some()];
        if shown == [is_wanted] {
            for command in [&["doctor"][..], &["top"], &["cluster", "status"]] {
                let output = cluster.run(command).await;
                let text = String::from_utf8(output.stdout).unwrap();
                assert!(command != ["doctor"] || output.status.success() == text.starts_with("ok: "), "{text}");
                shown.push(text.contains(&format!(" {code}: ")));
            }
            let (metrics, series) =
                (cluster.get(&node, "/metrics").await, format!("evener_health_findings{{code=\"{code}\""));
            shown.push(!metrics.lines().find(|line| line.starts_with(&series)).unwrap().ends_with(" 0"));
            shown.extend(super::page::shows_finding(cluster, &node, code).await);
        }
        if shown.iter().all(|is_shown| *is_shown == is_wanted) {
            return finding.cloned();
        }
        assert!(begun.elapsed() < TIMEOUT, "{code} is shown {shown:?}, not {is_wanted}: {health:#?}");
        pause().await;
    }
}

pub(super) async fn appears(cluster: &TestCluster, code: &str) -> Finding {
    wait(cluster, code, true).await.unwrap()
}

pub(super) async fn clears(cluster: &TestCluster, code: &str) {
    wait(cluster, code, false).await;
}

/// Pastes a command into a shell.
fn paste(cluster: &TestCluster, line: &str) -> Child {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("evener() {{ exec '{EVENER}' \"$@\"; }}; {line} >>pasted.log 2>&1")]);
    shell.current_dir(cluster.folder()).env("EVENER_SERVER", cluster.urls()).kill_on_drop(true).spawn().unwrap()
}

async fn run(cluster: &TestCluster, line: &str) {
    let status = paste(cluster, line).wait().await.unwrap();
    assert!(status.success(), "{line}: {}", fs::read_to_string(cluster.folder().join("pasted.log")).unwrap());
}

/// Repeats a command during a wait for a state that lasts only for a while after that command.
async fn repeating<T>(cluster: &TestCluster, line: &str, waiting: impl Future<Output = T>) -> T {
    let repeated = async {
        loop {
            run(cluster, line).await;
            pause().await;
        }
    };
    tokio::select! {
        done = waiting => done,
        () = repeated => unreachable!("it has no end"),
    }
}

/// Waits for a finding, runs its remedy with these flags, also after a dry run, and waits until it clears.
pub(super) async fn remedy(cluster: &TestCluster, code: &str, flags: &str) {
    let remedy = appears(cluster, code).await.remedy;
    if remedy.ends_with(" --dry-run") {
        run(cluster, &remedy).await;
    }
    run(cluster, &(remedy.replace(" --dry-run", "") + flags)).await;
    clears(cluster, code).await;
}

/// Waits for a finding about the processor `p`, checks that `why` has the same remedy, and returns it.
async fn shared_remedy(cluster: &TestCluster, code: &str) -> String {
    let remedy = appears(cluster, code).await.remedy;
    let why = cluster.run_ok(&["why", "p"]).await;
    assert!(why.contains(&format!("to do:     {remedy}\n")), "{remedy}: {why}");
    remedy
}

async fn last_resort(cluster: &TestCluster, code: &str, flags: &str) {
    run(cluster, &(appears(cluster, code).await.last_resort.unwrap() + flags)).await;
    clears(cluster, code).await;
}

async fn one_node(args: &[&str]) -> TestCluster {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", args).await;
    cluster
}

/// Restarts a node with these arguments in the place of its last `dropped` ones.
async fn restart(cluster: &mut TestCluster, name: &str, dropped: usize, added: &[&str]) {
    cluster.stop(name).await;
    let args = cluster.args(name);
    args.truncate(args.len() - dropped);
    args.extend(added.iter().map(|arg| arg.to_string()));
    cluster.start(name).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_down_and_then_a_lost_majority_lead_to_a_restart_and_to_a_restore() {
    let mut cluster = TestCluster::three_nodes(EVENER, &["--health-ignore", "slow-fsync,disk-low"]).await;
    clears(&cluster, "member-down").await;
    assert!(cluster.run_ok(&["doctor"]).await.contains("3 of 3 members up; the cluster tolerates 1 failure"));
    cluster.kill("n3").await;
    let down = appears(&cluster, "member-down").await;
    assert!(down.subject == "node/n3" && down.message.contains("tolerates no more failures"), "{down:?}");
    let (status, why) = cluster.run_err(&["wait", "voters", "3", "--timeout", "1s"]).await;
    assert!(status == 8 && why.contains("n3: it does not answer"), "{why}");
    let mut again = paste(&cluster, &format!("DATA=n3; {}", appears(&cluster, "member-down").await.remedy));
    clears(&cluster, "member-down").await;

    cluster.run_ok(&["append", "s", "--type", "t.v1"]).await;
    again.kill().await.unwrap();
    cluster.kill("n2").await;
    while appears(&cluster, "member-down").await.count < 2 {}
    let lost = appears(&cluster, "no-leader").await;
    assert!(lost.remedy.starts_with("evener status --server "), "{lost:?}");
    cluster.stop("n1").await;
    run(&cluster, &lost.last_resort.unwrap()).await;
    let mut restored = TestCluster::new(EVENER);
    fs::rename(cluster.folder().join("n1-restored"), restored.folder().join("n1")).unwrap();
    restored.add_node("n1", &[]).await;
    clears(&restored, "no-leader").await;
    assert_eq!(restored.status().await.head, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn shrinking_to_a_single_voter_is_announced_and_reported_until_it_is_repaired() {
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    for name in ["n4", "n5"] {
        cluster.add_node(name, &[]).await;
    }
    cluster.run_ok(&["wait", "voters", "5"]).await;
    cluster.kill("n5").await;
    appears(&cluster, "member-down").await;
    cluster.run_ok(&["cluster", "leave", "n4", "--yes"]).await;
    cluster.wait_exit("n4").await;
    for flags in [&[][..], &["--yes"]] {
        let said = String::from_utf8(cluster.run(&[&["cluster", "leave", "n3"], flags].concat()).await.stderr).unwrap();
        assert!(said.contains("1 of 3 members will vote") && said.contains("n5 is down"), "{said}");
    }
    cluster.wait_exit("n3").await;
    let _n5 = paste(&cluster, &format!("DATA=n5; {}", appears(&cluster, "single-voter").await.remedy));
    clears(&cluster, "single-voter").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_remedy_for_a_single_voter_adds_a_node_to_a_secure_cluster() {
    let mut cluster = one_node(&["--secure"]).await;
    cluster.log_in_at("n1");
    cluster.add_node("n2", &[]).await;
    clears(&cluster, "member-down").await;
    let add = appears(&cluster, "single-voter").await.remedy;
    assert!(add.contains("--invite-file"), "{add}");
    let file = cluster.invite("third", &[]).await;
    let _third = paste(&cluster, &format!("INVITATION='{file}'; {add} --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0"));
    clears(&cluster, "single-voter").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn voters_are_spread_over_zones_and_a_dead_one_is_replaced() {
    let mut cluster = TestCluster::new(EVENER);
    for (name, zone) in [("n1", "a"), ("n2", "a"), ("n3", "b")] {
        cluster.add_node(name, &["--zone", zone, "--replace-voter-after", "1s"]).await;
    }
    let add = appears(&cluster, "zone-majority").await.remedy;
    let mut fourth = paste(&cluster, &(add + " --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0"));
    clears(&cluster, "zone-majority").await;
    cluster.kill("n3").await;
    while !appears(&cluster, "member-down").await.message.contains("It has no vote") {}
    cluster.run_ok(&["wait", "voters", "3"]).await;
    last_resort(&cluster, "member-down", " --yes").await;
    fourth.kill().await.unwrap();
    cluster.run_ok(&["append", "s", "--type", "t.v1"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_events_are_reported_and_explained_and_stay_out_of_a_bundle() {
    let cluster =
        one_node(&["--webhook-hosts", "*", "--webhook-secrets", "whsec_canaryAAAAAAAAAAAAAAAAAAAAAAAAAA"]).await;
    let (folder, name) = (cluster.new_folder("canary"), "it's-$(odd)");
    let exec = format!("exec {RECORD} {}", folder.display());
    fs::write(folder.join("fail-always"), "canary").unwrap();
    cluster.run_ok(&["processor", "create", name, "--exec", &exec, "--retry-attempts", "1"]).await;
    cluster.run_ok(&["processor", "create", "stops", "--exec", &exec, "--on-error", "stop", "--segments", "1"]).await;
    cluster.run_ok(&["append", "canary", "--type", "t.v1", "--data", "\"canary\""]).await;
    let stalled = appears(&cluster, "segments-stalled").await;
    let why = cluster.run_ok(&["why", "stops/0"]).await;
    assert!(["owner:     n1", "keeps failing", &stalled.remedy].iter().all(|text| why.contains(text)), "{why}");
    assert!(cluster.run_err(&["why", "stops/7"]).await.1.contains("has no segment 7"));
    let dead = appears(&cluster, "dead-sequences").await;
    let advised: Vec<&str> = dead.message.split('`').nth(1).unwrap().split(' ').skip(1).chain([name]).collect();
    cluster.run_ok(&advised).await;
    cluster.run_ok(&["dead-letter", "retry", name, "--sequence", "canary"]).await;

    run(&cluster, "evener bundle report.tar.gz").await;
    let file = cluster.folder().join("report.tar.gz").display().to_string();
    let content = String::from_utf8(Command::new("tar").args(["xzOf", &file]).output().await.unwrap().stdout).unwrap();
    assert!(
        ["segments-stalled", "cluster.lease", "coordinator"].iter().all(|text| content.contains(text)),
        "{content}"
    );
    assert!(!content.contains("canary"), "{content}");
    assert!(cluster.run_err(&["bundle", &file]).await.1.contains("name a new file"));

    last_resort(&cluster, "segments-stalled", "").await;
    appears(&cluster, "dead-sequences").await;
    fs::write(folder.join("fail-always"), "").unwrap();
    remedy(&cluster, "dead-sequences", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_always_fails_is_reported_although_it_has_attempts_left() {
    let cluster = one_node(&["--lag-max", "1s"]).await;
    let folder = cluster.new_folder("seen");
    let exec = format!("exec {RECORD} {}", folder.display());
    fs::write(folder.join("fail-always"), "s").unwrap();
    cluster.run_ok(&["processor", "create", "p", "--exec", &exec, "--retry-attempts", "1000"]).await;
    cluster.run_ok(&["append", "s", "--type", "t.v1"]).await;
    run(&cluster, &shared_remedy(&cluster, "sequences-failing").await).await;
    assert!(cluster.run_ok(&["processor", "list"]).await.contains("1 set aside"));
    fs::write(folder.join("fail-always"), "").unwrap();
    clears(&cluster, "sequences-failing").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_doctor_nor_why_advises_a_skip_while_several_segments_fail() {
    let cluster = one_node(&[]).await;
    let exec = r#"n=0; while read -r e; do n=$((n + 1)); printf '{"delivery":%d,"error":"outage"}\n' $n; done"#;
    cluster.run_ok(&["processor", "create", "p", "--exec", exec, "--on-error", "stop", "--segments", "2"]).await;
    for stream in 'a'..='h' {
        cluster.run_ok(&["append", &stream.to_string(), "--type", "t.v1"]).await;
    }
    while !appears(&cluster, "segments-stalled").await.message.starts_with("2 of 2") {}
    assert_eq!(appears(&cluster, "segments-stalled").await.last_resort, None);
    let why = cluster.run_ok(&["why", "p"]).await;
    assert!(why.contains("outage") && !why.contains("skip-event"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn why_has_the_remedy_for_added_events_until_it_is_applied() {
    let cluster = one_node(&[]).await;
    let exec = format!("exec {RECORD} {}", cluster.new_folder("seen").display());
    for kind in ["added.v1", "t.v1"] {
        cluster.run_ok(&["append", "s", "--type", kind]).await;
    }
    for (name, flags) in [("p", &[][..]), ("p@2", &["--version", "2", "--type", "added.v1"])] {
        cluster.run_ok(&[&["processor", "create", "p", "--exec", &exec, "--type", "t.v1"], flags].concat()).await;
        cluster.run_ok(&["wait", "caught-up", name]).await;
    }
    cluster.run_ok(&["processor", "promote", "p"]).await;
    shared_remedy(&cluster, "added-events").await;
    assert!(!cluster.run_ok(&["why", "p@1"]).await.contains("--handle-added"));
    remedy(&cluster, "added-events", "").await;
    assert!(!cluster.run_ok(&["why", "p"]).await.contains("--handle-added"));
}

#[tokio::test(flavor = "multi_thread")]
async fn unowned_lagging_and_hot_segments_are_reported() {
    let mut cluster = one_node(&["--lag-max", "1s", "--segments-max", "0"]).await;
    let folder = cluster.new_folder("seen");
    let exec = format!("until [ -e {0}/go ]; do sleep 0.1; done; exec {RECORD} {0}", folder.display());
    cluster.run_ok(&["processor", "create", "p", "--exec", &exec, "--segments", "2"]).await;
    assert!(appears(&cluster, "segments-unowned").await.message.contains("segments_max"));
    restart(&mut cluster, "n1", 2, &[]).await;
    clears(&cluster, "segments-unowned").await;

    cluster.run_ok(&["processor", "pause", "p"]).await;
    let event = |id| format!(r#"{{"specversion":"1.0","source":"t","type":"t","id":"{id}","subject":"s"}}"#) + "\n";
    fs::write(cluster.folder().join("events"), (0..100).map(event).collect::<String>()).unwrap();
    run(&cluster, "evener import events").await;
    remedy(&cluster, "segments-lagging", "").await;
    // A split would not help, because all events have one key.
    let remedy = shared_remedy(&cluster, "segment-hot").await;
    assert_eq!(remedy, "evener processor busiest p");
    run(&cluster, &remedy).await;
    fs::write(folder.join("go"), "").unwrap();
    clears(&cluster, "segment-hot").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_and_one_that_is_filling_up_are_reported() {
    // With the default reserve, the finding would also depend on how full the machine's disk is.
    let mut cluster =
        one_node(&["--health-window", "10s", "--disk-time-min", "36500d", "--disk-reserve", "1MiB"]).await;
    cluster.add_node("n2", &["--disk-reserve", "1000000GiB"]).await;
    let full = appears(&cluster, "disk-full").await;
    assert_eq!((&*full.subject, &*full.severity), ("node/n2", "critical"));
    assert!(cluster.get("n2", "/readyz").await.starts_with("disk: appends are refused"));
    run(&cluster, &full.remedy).await;
    restart(&mut cluster, "n2", 1, &["1MiB"]).await;
    clears(&cluster, "disk-full").await;
    cluster.run_ok(&["import", &damage::file_of_events(&cluster)]).await;
    let low = repeating(&cluster, APPEND, appears(&cluster, "disk-low")).await;
    assert!(low.message.contains("left at the recent rate"), "{low:?}");
    // Once the log has stopped growing.
    clears(&cluster, "disk-low").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_reported_until_a_member_with_an_intact_copy_is_back() {
    let mut cluster = one_node(&["--chunk-bytes", "64KiB"]).await;
    cluster.add_node("n2", &[]).await;
    cluster.run_ok(&["import", &damage::file_of_events(&cluster)]).await;
    cluster.run_ok(&["cluster", "verify"]).await;
    cluster.stop("n2").await;
    // Otherwise it would repair the chunk from its memory.
    restart(&mut cluster, "n1", 0, &[]).await;
    damage::flip_bit(&damage::chunks(&cluster.folder().join("n1"))[1]);
    cluster.run_err(&["cluster", "verify", "--timeout", "2s"]).await;
    let damage = appears(&cluster, "damage").await;
    cluster.start("n2").await;
    clears(&cluster, "damage").await;
    run(&cluster, &damage.remedy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overdue_backup_is_reported_and_its_time_survives_a_restart() {
    let mut cluster = one_node(&["--backup-age-max", "8s"]).await;
    cluster.run_ok(&["append", "s", "--type", "t.v1"]).await;
    cluster.run_ok(&["cluster", "verify"]).await;
    let overdue = appears(&cluster, "backup-overdue").await;
    assert!(overdue.message.starts_with("No backup is known"), "{overdue:?}");
    run(&cluster, &overdue.remedy).await;
    repeating(&cluster, &overdue.remedy, clears(&cluster, "backup-overdue")).await;
    restart(&mut cluster, "n1", 1, &["1ms"]).await;
    assert!(appears(&cluster, "backup-overdue").await.message.starts_with("The last backup"));
}

#[tokio::test(flavor = "multi_thread")]
async fn open_ports_and_an_expiring_certificate_are_reported() {
    let mut cluster = one_node(&["--secure", "--insecure-clients", "--certificate-lifetime", "1h"]).await;
    assert!(appears(&cluster, "certificate-expiring").await.remedy.ends_with("--certificate-lifetime 30d"));
    restart(&mut cluster, "n1", 1, &["30d"]).await;
    clears(&cluster, "certificate-expiring").await;
    assert!(appears(&cluster, "insecure").await.remedy.ends_with("--secure"));
    restart(&mut cluster, "n1", 3, &[]).await;
    cluster.log_in_at("n1");
    clears(&cluster, "insecure").await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "needs Linux with glibc, for LD_PRELOAD")]
async fn a_slow_disk_a_wrong_clock_and_another_version_are_reported() {
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let (other, version) = (cluster.folder().join("other"), evener::VERSION);
    let patch = format!("s/{}/9{}/g", version.replace('.', r"\."), &version[1..]);
    run(&cluster, &format!("LC_ALL=C sed '{patch}' '{EVENER}' >other && chmod +x other")).await;
    let libraries = ["slow_sync", "early_clock"].map(|name| cluster.preload(name)).join(":");
    for (program, libraries, is_wanted) in [(&*other, &*libraries, true), (Path::new(EVENER), "", false)] {
        cluster.set_program("n3", program, &[("LD_PRELOAD", libraries)]);
        restart(&mut cluster, "n3", 0, &[]).await;
        for _ in 0..15 {
            cluster.run_ok(&["append", "s", "--type", "t.v1"]).await;
        }
        // Only further writes replace those that a busy disk has delayed.
        repeating(&cluster, APPEND, wait(&cluster, "slow-fsync", is_wanted)).await;
        for code in ["clock-skew", "mixed-versions"] {
            wait(&cluster, code, is_wanted).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_with_bootstrap_is_reported_unless_the_node_cannot_create_a_cluster() {
    let mut cluster = one_node(&[]).await;
    cluster.add_node("n2", &[]).await;
    clears(&cluster, "bootstrap-enabled").await;
    restart(&mut cluster, "n1", 0, &[]).await;
    let finding = appears(&cluster, "bootstrap-enabled").await;
    assert_eq!(finding.subject, "node/n1");
    let (own, other) = (cluster.peer("n1"), cluster.peer("n2"));
    assert!(finding.remedy.contains(&format!(" --join {other} ")), "{finding:?}");
    restart(&mut cluster, "n1", 0, &["--join", &own]).await;
    appears(&cluster, "bootstrap-enabled").await;
    restart(&mut cluster, "n1", 1, &[&other]).await;
    clears(&cluster, "bootstrap-enabled").await;
    // This drops `--bootstrap` as well.
    restart(&mut cluster, "n1", 3, &[]).await;
    clears(&cluster, "bootstrap-enabled").await;
}
