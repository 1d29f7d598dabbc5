//! Secure clusters of real processes: who may join, certificates, migration, and the ways back in.

mod company;
mod pki;

use std::{
    fs,
    net::TcpStream,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::Instant,
};

use evener::engine::{Security, ask};
use evener_tests::test_cluster::{TIMEOUT, TestCluster, copy_folder, pause};
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

use self::pki::{Pem, write_private};
use super::EVENER;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

pub(super) async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed() < TIMEOUT, "timed out waiting until {what}");
        pause().await;
    }
}

async fn security(cluster: &TestCluster, name: &str) -> Security {
    cluster.client_of(&cluster.url(name)).get(ask::Status).await.unwrap().security.unwrap()
}

/// Checks that every running node accepts an append.
async fn all_append(cluster: &TestCluster) {
    for url in cluster.urls().split(',') {
        let append = async || cluster.run(&["append", "--type", "t", "--server", url]).await.status.success();
        until(&format!("{url} appends"), append).await;
    }
}

async fn start_fails(cluster: &TestCluster, name: &str, why: &str) {
    let (status, stdout, stderr) = cluster.run_to_exit(name).await;
    assert!(
        status != 0 && stdout.is_empty() && stderr.contains(why),
        "{name} should report `{why}`:\n{stdout}{stderr}"
    );
    assert!(!stderr.contains("evi_") && !stderr.contains("PRIVATE"), "{stderr}");
}

pub(super) async fn one_node(args: &[&str]) -> TestCluster {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &[args, &["--secure"]].concat()).await;
    cluster.log_in_at("n1");
    cluster
}

fn path(cluster: &TestCluster, name: &str) -> String {
    cluster.folder().join(name).display().to_string()
}

async fn remove(cluster: &TestCluster, name: &str) {
    cluster.run_ok(&["cluster", "leave", name, "--yes"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_are_told_why_they_are_refused_and_the_cluster_goes_on() {
    let (mut cluster, other) = tokio::join!(TestCluster::three_secure_nodes(EVENER, &[]), one_node(&[]));
    let [ca, other_ca] = [&cluster, &other].map(|cluster| Pem::ca_in(&cluster.folder().join("n1")));
    let expired = cluster.invite("expired", &["--expires", "1s"]).await;
    let (invited, _silent) = (Instant::now(), TcpStream::connect(cluster.peer("n1")).unwrap());
    for (own, why) in [
        (None, "no certificate"),
        (Some(Pem::new_ca().issue("127.0.0.1", 2999)), "another CA"),
        (Some(other_ca.issue("127.0.0.1", 2999)), "another cluster"),
        (Some(ca.issue("127.0.0.1", 2001)), "has expired"),
        // A former member could issue this one.
        (Some(ca.issue("127.0.0.1", 2999)), "not that of a known member"),
    ] {
        let answer = ca.exchange(&cluster.peer("n1"), own.as_ref(), "");
        assert!(answer.contains(why), "{why}: {answer:?}");
    }
    until("the invitation has expired", async || invited.elapsed().as_secs() >= 1).await;
    for (file, why) in [
        (expired, "has expired"),
        (path(&cluster, "n2.invite"), "has used the invitation"),
        (other.invite("n4", &[]).await, "another cluster"),
        (write_private(&cluster, "cut.invite", "evi_AAAA"), "a whole invitation"),
    ] {
        cluster.define_node("n4", &["--invite-file", &file]);
        start_fails(&cluster, "n4", why).await;
    }
    cluster.define_node("n4", &["--secure"]);
    start_fails(&cluster, "n4", "needs --invite-file").await;
    cluster.define_node("n4", &[]);
    cluster.launch("n4");
    cluster.wait_logged("n4", "refuses peers without TLS").await;
    cluster.kill("n4").await;
    cluster.kill("n3").await;
    remove(&cluster, "n3").await;
    start_fails(&cluster, "n3", "was removed").await;
    all_append(&cluster).await;
    assert_eq!(cluster.status().await.members.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_enrolment_is_repeated_and_one_of_two_members_can_leave() {
    let mut cluster = one_node(&[]).await;
    cluster.add_node("n2", &[]).await;
    // Its name is taken, so the start ends after the enrolment.
    cluster.define_node("n3", &["--invite-file", &cluster.invite("n3", &[]).await]);
    let args = cluster.args("n3").clone();
    cluster.args("n3").iter_mut().filter(|arg| *arg == "n3").for_each(|name| *name = "n1".into());
    start_fails(&cluster, "n3", "refused to join").await;
    fs::remove_file(path(&cluster, "n3/tls/members.json")).unwrap();
    *cluster.args("n3") = args;
    cluster.start("n3").await;
    for name in ["n1", "n2"] {
        remove(&cluster, name).await;
        assert_eq!(cluster.wait_exit(name).await, Some(0));
    }
    all_append(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invitations_and_renewals_continue_without_the_first_node() {
    let mut cluster = TestCluster::three_secure_nodes(EVENER, &["--certificate-lifetime", "10s"]).await;
    cluster.kill("n1").await;
    cluster.add_node("n4", &[]).await;
    remove(&cluster, "n1").await;
    cluster.stop("n3").await;
    let stopped = Instant::now();
    // The stopped node knows neither the next leader nor its key.
    cluster.add_node("n5", &[]).await;
    cluster.add_node("n6", &[]).await;
    until("n5 leads", async || cluster.run(&["cluster", "transfer", "n5"]).await.status.success()).await;
    until("the certificates have expired", async || stopped.elapsed().as_secs() > 10).await;
    let (old, new) = (cluster.peer("n3"), evener_cli::ReservedPort::new().unwrap());
    cluster.args("n3").iter_mut().filter(|arg| **arg == old).for_each(|peer| *peer = new.address());
    cluster.start("n3").await;
    all_append(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_returns_from_an_older_copy_and_from_an_emptied_directory() {
    let mut cluster = TestCluster::three_secure_nodes(EVENER, &[]).await;
    let (data, copy) = (cluster.folder().join("n3"), cluster.folder().join("copy"));
    cluster.stop("n3").await;
    copy_folder(&data, &copy);
    cluster.start("n3").await;
    all_append(&cluster).await;
    cluster.run_ok(&["cluster", "transfer", "n3"]).await;
    let reported = Instant::now();
    until("heartbeats have reported its log", async || reported.elapsed().as_secs() >= 2).await;
    cluster.stop("n3").await;
    fs::remove_dir_all(&data).unwrap();
    fs::rename(copy, &data).unwrap();
    assert!(cluster.run_to_exit("n3").await.2.contains("older copy"));
    cluster.start("n3").await;
    all_append(&cluster).await;
    cluster.stop("n3").await;
    fs::remove_dir_all(&data).unwrap();
    cluster.invite("n3", &[]).await;
    cluster.start("n3").await;
    all_append(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operators_certificates_are_checked_and_reloaded() {
    let (mut cluster, ca) = (TestCluster::new(EVENER), Pem::new_ca());
    let [ca_file, _] = ca.write(&cluster, "ca");
    for name in NODES {
        let [certificate, key] = ca.issue("127.0.0.1", 2990).write(&cluster, name);
        cluster.add_node(name, &["--tls-ca", &ca_file, "--tls-cert", &certificate, "--tls-key", &key]).await;
    }
    cluster.log_in(ca_file.as_ref(), &cluster.folder().join("n1/admin.token"));
    cluster.stop("n3").await;
    for (bad, why) in [
        (ca.issue("127.0.0.1", 2001), "has expired"),
        (ca.issue("elsewhere.invalid", 2999), "does not name the host"),
        (Pem::new_ca().issue("127.0.0.1", 2999), "another CA"),
        (Pem { key: ca.key.clone(), ..ca.issue("127.0.0.1", 2999) }, "does not match"),
    ] {
        bad.write(&cluster, "n3");
        start_fails(&cluster, "n3", why).await;
        bad.write(&cluster, "n1");
        cluster.wait_logged("n1", why).await;
        assert!(security(&cluster, "n1").await.certificate_expires.unwrap().starts_with("2990"));
    }
    ca.issue("127.0.0.1", 2995).write(&cluster, "n1");
    until("n1 reloads", async || security(&cluster, "n1").await.certificate_expires.unwrap().starts_with("2995")).await;
    let own = ca.issue("127.0.0.1", 2995);
    fs::set_permissions(&own.write(&cluster, "n3")[1], fs::Permissions::from_mode(0o644)).unwrap();
    start_fails(&cluster, "n3", "chmod").await;
    own.write(&cluster, "n3");
    cluster.start("n3").await;
    all_append(&cluster).await;
    remove(&cluster, "n3").await;
    until("n3 is refused", async || ca.exchange(&cluster.peer("n1"), Some(&own), "").contains("was removed")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_share_a_ca_found_one_cluster_concurrently() {
    let mut cluster = TestCluster::new(EVENER);
    let [ca, key] = Pem::new_ca().write(&cluster, "ca");
    let token = write_private(&cluster, "token", &"s".repeat(32));
    for name in NODES {
        cluster.define_node(name, &[]);
    }
    let join = NODES.map(|name| cluster.peer(name)).join(",");
    for name in NODES {
        let args = cluster.args(name);
        args.truncate(args.iter().position(|arg| arg == "--join" || arg == "--bootstrap").unwrap());
        args.extend(["--bootstrap", "--join", &join, "--admin-token-file", &token].map(String::from));
        args.extend(["--tls-ca", &ca, "--tls-ca-key", &key].map(String::from));
        cluster.launch(name);
    }
    cluster.log_in(ca.as_ref(), token.as_ref());
    all_append(&cluster).await;
    assert_eq!(cluster.status().await.members.len(), 3);
    cluster.run_ok(&["token", "revoke", "admin"]).await;
    for name in NODES {
        cluster.stop(name).await;
        cluster.start(name).await;
    }
    assert!(cluster.run_err(&["status"]).await.1.contains("EV0700"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_becomes_secure_under_appends_and_never_falls_back() {
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    let (urls, done) = (cluster.urls(), CancellationToken::new());
    let appending = async {
        let mut appended = 0;
        while !done.is_cancelled() {
            let output =
                Command::new(EVENER).args(["append", "--type", "t", "--server", &urls]).output().await.unwrap();
            assert!(output.status.success(), "{output:?}");
            appended += 1;
        }
        appended
    };
    let migrating = async {
        cluster.stop("n1").await;
        cluster.args("n1").extend(["--insecure-clients", "--secure"].map(String::from));
        cluster.start("n1").await;
        cluster.log_in_at("n1");
        for name in ["n2", "n3"] {
            assert_eq!(security(&cluster, "n1").await.mode, "migrating");
            let invitation = cluster.invite(name, &["--server", &cluster.url("n1")]).await;
            cluster.stop(name).await;
            cluster.args(name).extend(["--insecure-clients", "--secure"].map(String::from));
            start_fails(&cluster, name, "already has a CA").await;
            cluster.args(name).extend(["--invite-file".into(), invitation]);
            cluster.start(name).await;
        }
        done.cancel();
    };
    let (appended, ()) = tokio::join!(appending, migrating);
    cluster.run_ok(&["cluster", "verify", "--server", &urls]).await;
    for name in NODES {
        cluster.stop(name).await;
        let args = cluster.args(name);
        args.truncate(args.iter().position(|arg| arg == "--insecure-clients").unwrap());
        cluster.start(name).await;
        let security = security(&cluster, name).await;
        assert_eq!((security.mode.as_str(), security.insecure_clients), ("secure", false));
    }
    assert_eq!(cluster.status().await.head, appended);
    cluster.stop("n1").await;
    fs::remove_dir_all(path(&cluster, "n1/tls")).unwrap();
    start_fails(&cluster, "n1", "never run without TLS").await;
    let invitation = cluster.invite("n1", &[]).await;
    cluster.args("n1").extend(["--invite-file".into(), invitation]);
    cluster.start("n1").await;
    all_append(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_enrols_although_the_quorum_needs_it() {
    let mut cluster = TestCluster::three_nodes(EVENER, &[]).await;
    cluster.stop("n1").await;
    cluster.args("n1").push("--secure".into());
    cluster.start("n1").await;
    cluster.log_in_at("n1");
    let invitation = cluster.invite("n2", &["--server", &cluster.url("n1")]).await;
    cluster.kill("n3").await;
    cluster.kill("n2").await;
    cluster.args("n2").extend(["--invite-file".into(), invitation]);
    cluster.start("n2").await;
    remove(&cluster, "n3").await;
    until("it is secure", async || security(&cluster, "n2").await.mode == "secure").await;
    all_append(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_admin_token_is_replaced_on_a_running_and_on_a_stopped_node() {
    let mut cluster = one_node(&[]).await;
    for is_stopped in [false, true] {
        if is_stopped {
            cluster.stop("n1").await;
        }
        let file = path(&cluster, "n1/admin.token");
        let old = fs::read(&file).unwrap();
        cluster.run_ok(&["token", "recover", "--data", &path(&cluster, "n1")]).await;
        if is_stopped {
            assert_eq!(fs::read(&file).unwrap(), old, "the valid token keeps its file");
            cluster.start("n1").await;
        }
        until("the file has the new token", async || fs::read(&file).unwrap() != old).await;
        until("the old token is refused", async || !cluster.run(&["status"]).await.status.success()).await;
        cluster.log_in_at("n1");
        all_append(&cluster).await;
    }
    assert_eq!(cluster.run_ok(&["read", "--context", "system"]).await.matches("admin-token-recovered").count(), 2);
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_stay_in_their_files_and_a_restore_replaces_them() {
    let mut cluster =
        TestCluster::three_secure_nodes(EVENER, &["--chunk-bytes", "64KiB", "--log-filter", "debug,openraft=error"])
            .await;
    all_append(&cluster).await;
    let token = cluster.run_ok(&["token", "create", "shop", "--role", "admin"]).await.trim().to_owned();
    let (backup, ca) = (path(&cluster, "backup"), Pem::ca_in(&cluster.folder().join("n1")));
    cluster.run_ok(&["backup", &backup]).await;
    for (route, shown) in [("status", "\"secure\""), ("metrics", "evener_certificate_expiry_timestamp_seconds")] {
        let request = format!("GET /{route} HTTP/1.0\r\nhost: localhost\r\nauthorization: Bearer {token}\r\n\r\n");
        let answer = ca.exchange(&cluster.url("n1"), None, &request);
        assert!(answer.contains(shown), "{answer}");
        write_private(&cluster, route, &answer);
    }
    assert_eq!(cluster.run_ok(&["read", "--context", "system"]).await.matches("node-enrolled").count(), 2);
    for name in NODES {
        cluster.stop(name).await;
        cluster.run_ok(&["verify", &path(&cluster, name)]).await;
    }
    let own = ["n1/admin.token".into()].into_iter();
    let own = own.chain(NODES.iter().flat_map(|name| ["ca", "node"].map(|key| format!("{name}/tls/{key}.key"))));
    let mut own: Vec<_> = own.map(|file| cluster.folder().join(file)).collect();
    assert!(own.iter().all(|file| file.metadata().unwrap().permissions().mode() & 0o777 == 0o600));
    own.extend(["n2.invite", "n3.invite"].map(|file| cluster.folder().join(file)));
    let secrets = own.iter().map(|file| fs::read_to_string(file).unwrap()).collect::<String>() + &token;
    for file in files_in(cluster.folder()).iter().filter(|file| !own.contains(file) && !file.ends_with("ca.pem")) {
        let content = String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned();
        // A key's last line has only its public part.
        assert!(!secrets.lines().any(|line| line.len() >= 64 && content.contains(line)), "{}", file.display());
    }

    for source in [backup, path(&cluster, "n1")] {
        let mut restored = TestCluster::new(EVENER);
        let printed = cluster.run_ok(&["restore", &source, "--data", &path(&restored, "r1")]).await;
        assert!(printed.contains("--name \"${NAME:?}\" --secure\n"), "{printed}");
        restored.define_node("r1", &[]);
        start_fails(&restored, "r1", "never run without TLS").await;
        restored.args("r1").push("--secure".into());
        restored.start("r1").await;
        restored.log_in_at("r1");
        assert_ne!(Pem::ca_in(&restored.folder().join("r1")).certificate, ca.certificate);
        assert!(!restored.run_ok(&["token", "list"]).await.contains("shop"));
        assert_eq!(restored.status().await.head, 3);
        restored.add_node("r2", &[]).await;
        all_append(&restored).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_first_start_binds_a_directory_to_no_ca() {
    let mut cluster = one_node(&[]).await;
    let peer = cluster.peer("n1");
    cluster.define_node("n2", &["--secure"]);
    cluster.args("n2").retain(|arg| arg != "--join" && *arg != peer);
    // An empty directory would be refused before the CA is created.
    fs::create_dir_all(path(&cluster, "n2/tls")).unwrap();
    start_fails(&cluster, "n2", "--bootstrap").await;
    assert!(cluster.folder().join("n2/tls/members.json").exists());
    cluster.define_node("n2", &["--secure"]);
    start_fails(&cluster, "n2", "needs --invite-file").await;
    cluster.add_node("n2", &[]).await;
    all_append(&cluster).await;
}
