//! Clients and the console behind nginx, with the configuration of the manual.

use std::{
    fs,
    path::PathBuf,
    process::Stdio,
    time::{Duration, Instant},
};

use evener_cli::ReservedPort;
use evener_tests::{
    http, manual,
    test_cluster::{TIMEOUT, TestCluster, pause},
};
use tokio::{
    net::TcpStream,
    process::{Child, Command},
    time::{sleep, timeout},
};

use super::{
    EVENER,
    client_packages::python,
    follower::{Followers, Language, append},
    secure_clients::CA,
};

const LANGUAGES: [Language; 3] = [Language::Rust, Language::Python, Language::JavaScript];
/// Makes nginx cut a stream that is silent in either direction for longer than the time between two heartbeats.
const IMPATIENT: (&str, &str) = ("_timeout 1d;", "_timeout 9s;");
/// Shortens the timeouts that nginx has unless a location sets its own.
const SHORT_DEFAULTS: (&str, &str) =
    ("http2 on;", "http2 on; client_body_timeout 3s; grpc_read_timeout 3s; grpc_send_timeout 3s;");

/// nginx in front of a secure node.
struct Proxy {
    cluster: TestCluster,
    port: ReservedPort,
    nginx: Option<Child>,
}

impl Proxy {
    /// Starts both, with these replacements in the manual's configuration.
    async fn start(changes: &[(&str, &str)]) -> Self {
        let mut cluster = TestCluster::new(EVENER);
        cluster.add_node("n1", &["--secure", "--allowed-hosts", "example.com"]).await;
        cluster.log_in_at("n1");
        let mut proxy = Self { cluster, port: ReservedPort::new().unwrap(), nginx: None };
        fs::write(proxy.file("nginx.conf"), proxy.configuration(changes)).unwrap();
        proxy.restart().await;
        proxy
    }

    fn configuration(&self, changes: &[(&str, &str)]) -> String {
        let folder = self.cluster.folder().display().to_string();
        let node = self.cluster.url("n1").replace("https://", "");
        let (listen, ca) = (format!("listen {}", self.port.address()), format!("{folder}/{CA}"));
        let local = [
            ("server 127.0.0.1:4760;", ""),
            ("server 127.0.0.1:4770;", ""),
            ("127.0.0.1:4750", node.as_str()),
            ("listen 443", listen.as_str()),
            ("/etc/nginx/evener-ca.pem", ca.as_str()),
            ("/etc/nginx", folder.as_str()),
        ];
        let mut text = manual::blocks("docs/operate/proxies.md").swap_remove(0).text;
        for &(from, to) in local.iter().chain(changes) {
            assert!(text.contains(from), "the manual has no `{from}`");
            text = text.replace(from, to);
        }
        let paths = ["client_body", "proxy", "fastcgi", "scgi", "uwsgi"];
        let paths = paths.map(|kind| format!("{kind}_temp_path {folder}/nginx-temp;")).concat();
        // Only root can set the user, and needs to if its system has no group `nobody`.
        let process = format!("user root; daemon off; master_process off; pid {folder}/nginx.pid; events {{}}");
        format!("{process}\nhttp {{\n{paths}\naccess_log {folder}/access.log;\n{text}\n}}\n")
    }

    /// Starts nginx with a new certificate, which is its own CA.
    async fn restart(&mut self) {
        let new = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        fs::write(self.ca(), new.cert.pem()).unwrap();
        fs::write(self.file("example.com.key"), new.signing_key.serialize_pem()).unwrap();
        if let Some(mut nginx) = self.nginx.take() {
            nginx.kill().await.unwrap();
        }
        let mut command = Command::new("nginx");
        command.arg("-e").arg(self.file("error.log")).arg("-c").arg(self.file("nginx.conf"));
        let mut nginx = command.stdin(Stdio::null()).kill_on_drop(true).spawn().expect("nginx is installed");
        while TcpStream::connect(self.port.address()).await.is_err() {
            assert_eq!(nginx.try_wait().unwrap(), None, "{}", self.read("error.log"));
            pause().await;
        }
        self.nginx = Some(nginx);
    }

    fn url(&self) -> String {
        format!("https://{}/evener", self.port.address())
    }

    fn ca(&self) -> PathBuf {
        self.file("example.com.pem")
    }

    fn file(&self, name: &str) -> PathBuf {
        self.cluster.folder().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    /// Returns how many calls of a gRPC method have ended.
    fn ended(&self, method: &str) -> usize {
        self.read("access.log").matches(&format!("/{method} ")).count()
    }

    async fn followers(&self) -> Followers {
        Followers::start(&self.cluster, &LANGUAGES, &self.url(), &self.ca()).await
    }

    async fn get(&self, url: &str) -> reqwest::Response {
        let cas =
            ["example.com.pem", CA].map(|name| reqwest::Certificate::from_pem(self.read(name).as_bytes()).unwrap());
        let client = http::builder().tls_certs_only(cas).build().unwrap();
        let request = client.get(url).bearer_auth(self.read("n1/admin.token").trim());
        timeout(TIMEOUT, request.send()).await.unwrap().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nginx, Python and Node.js"]
async fn silent_streams_stay_open_and_no_event_repeats() {
    let proxy = Proxy::start(&[IMPATIENT]).await;
    let mut followers = proxy.followers().await;
    let ended = proxy.ended("Work");
    append(&proxy.cluster, "slow", 12).await;
    followers.expect(&["handled slow in attempt 1", "tailed slow"]).await;
    followers.check(&proxy.cluster, "next").await;
    assert_eq!(proxy.ended("Work"), ended, "{}", proxy.read("error.log"));
    assert!(!proxy.read("error.log").contains("timed out"), "{}", proxy.read("error.log"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nginx and Python"]
async fn a_worker_without_heartbeats_keeps_its_silent_stream_and_gets_only_deliveries() {
    let proxy = Proxy::start(&[SHORT_DEFAULTS]).await;
    proxy.cluster.run_ok(&["processor", "create", "older", "--remote", "--segments", "1"]).await;
    append(&proxy.cluster, "slow", 7).await;
    let mut worker = Command::new(python());
    worker.args(["-c", include_str!("follower/older_worker.py")]).arg(proxy.port.address());
    worker.arg(proxy.ca()).arg(proxy.file("n1/admin.token")).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(TIMEOUT, worker.output()).await.unwrap().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}{}", proxy.read("error.log"));
    assert_eq!(String::from_utf8_lossy(&output.stdout), "handled slow in attempt 1\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nginx, Python and Node.js"]
async fn clients_notice_a_frozen_node_although_the_proxy_answers_their_pings() {
    let proxy = Proxy::start(&[]).await;
    let followers = proxy.followers().await;
    // The first heartbeat shows a worker that the node sends any.
    sleep(Duration::from_secs(6)).await;
    let (ended, frozen) = (["Work", "Tail"].map(|method| (method, proxy.ended(method))), Instant::now());
    proxy.cluster.signal("n1", "-STOP").await;
    while ended.iter().any(|&(method, before)| proxy.ended(method) < before + LANGUAGES.len()) {
        assert!(frozen.elapsed() < TIMEOUT, "{}", proxy.read("access.log"));
        pause().await;
    }
    proxy.cluster.signal("n1", "-CONT").await;
    append(&proxy.cluster, "thawed", 0).await;
    followers.wait_passed(&proxy.cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nginx, Python and Node.js"]
async fn clients_follow_their_ca_file_to_a_new_certificate() {
    let mut proxy = Proxy::start(&[]).await;
    let mut followers = proxy.followers().await;
    proxy.restart().await;
    followers.check(&proxy.cluster, "renewed").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nginx"]
async fn server_sent_events_are_not_buffered_and_names_stay_encoded() {
    let proxy = Proxy::start(&[]).await;
    let direct = proxy.get(&format!("{}/events/tail", proxy.cluster.url("n1"))).await;
    assert_eq!(direct.headers()["x-accel-buffering"], "no");
    let (mut tail, mut text) = (proxy.get(&format!("{}/events/tail", proxy.url())).await, Vec::new());
    append(&proxy.cluster, "canary", 0).await;
    while !String::from_utf8_lossy(&text).contains("canary") {
        text.extend(timeout(TIMEOUT, tail.chunk()).await.unwrap().unwrap().unwrap());
    }
    assert_eq!(proxy.get(&format!("{}/tracking/%2Fshop%2Forders", proxy.url())).await.status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nginx"]
async fn the_proxy_refuses_only_bodies_that_no_node_accepts() {
    let proxy = Proxy::start(&[]).await;
    let ca = reqwest::Certificate::from_pem(proxy.read("example.com.pem").as_bytes()).unwrap();
    let client = http::builder().tls_certs_only([ca]).build().unwrap();
    for bytes in [16_usize << 20, 21 << 20] {
        // The connection may close before the body is sent, so only the log is certain to have the outcome.
        let _ = client.post(format!("{}/events/batch", proxy.url())).body(vec![b' '; bytes]).send().await;
        assert_eq!(proxy.read("error.log").contains("too large body"), bytes > 16 << 20, "{bytes}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nginx"]
async fn a_member_is_verified_through_the_proxy() {
    let proxy = Proxy::start(&[]).await;
    let (url, ca) = (proxy.url(), proxy.ca().display().to_string());
    // With only the proxy's CA, the member's own address is of no use.
    let verify = ["cluster", "verify", "--server", url.as_str(), "--ca", ca.as_str()];
    let (_, error) = proxy.cluster.run_err(&verify).await;
    assert!(error.contains("--member"), "{error}");
    let (known, unknown) = (format!("--member=n1={url}"), format!("--member=n2={url}"));
    proxy.cluster.run_ok(&[&verify[..], &[known.as_str()]].concat()).await;
    let (_, error) = proxy.cluster.run_err(&[&verify[..], &[unknown.as_str()]].concat()).await;
    assert!(error.contains("EV0403"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nginx, Chromium and playwright-core"]
async fn the_console_works_under_a_path_even_if_the_host_loses_its_port() {
    for host in ["Host $http_host", "Host $host"] {
        let proxy = Proxy::start(&[("Host $http_host", host)]).await;
        let mut node = Command::new("node");
        node.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/accept/page/proxy.mjs"));
        node.env("EVENER", EVENER).env("EVENER_SERVER", proxy.url()).env("EVENER_CA", proxy.ca());
        node.env("EVENER_TOKEN_FILE", proxy.file("n1/admin.token")).stdin(Stdio::null()).kill_on_drop(true);
        let output = node.output().await.expect("Node.js is installed");
        assert!(output.status.success(), "{host}: {}", String::from_utf8_lossy(&output.stderr));
    }
}
