//! A test cluster: nodes as real processes with real sockets and files, used only through their public interfaces.

mod secure;

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use evener::{
    client::Client,
    engine::{Cluster, DeadLetter, Processor, ask},
};
use evener_cli::ReservedPort;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    time::{Instant, timeout},
};

use crate::{progress::Progress, redelivered::Killed};

/// How long a test waits for one step, or for any progress.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The nodes of one cluster, and the folder for all their files.
pub struct TestCluster {
    /// Variables for all nodes that are added from now on, and for all commands.
    pub env: Vec<(String, String)>,
    folder: TempDir,
    program: PathBuf,
    nodes: BTreeMap<String, NodeProcess>,
    ports: Vec<ReservedPort>,
    /// The CA's file and the token, if the cluster is secure.
    login: Option<(PathBuf, String)>,
}

struct NodeProcess {
    http: String,
    peer: String,
    args: Vec<String>,
    env: Vec<(String, String)>,
    program: PathBuf,
    child: Option<Child>,
    frozen: bool,
}

/// A delivery that a handler program recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handled {
    /// The event's position.
    pub position: u64,
    /// Its stream.
    pub stream: String,
    /// Its type.
    pub kind: String,
    /// The number of the attempt.
    pub attempt: u32,
    /// The segment of the claim: the node's own, or the one that the loan came from.
    pub segment: u32,
    /// The claim's epoch.
    pub epoch: u64,
    /// When, in microseconds of the system clock.
    pub at_us: u64,
    /// Whether it was handled successfully.
    pub ok: bool,
    /// Whether it was marked as a replay.
    pub replaying: bool,
    /// The context of the reset, as JSON.
    pub context: String,
    /// The process id of the node that ran the handler.
    pub node: u32,
}

impl Drop for TestCluster {
    /// Keeps the files of a test that has failed.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.folder.disable_cleanup(true);
            eprintln!("the logs and the data of the nodes are kept in {}", self.folder().display());
        }
    }
}

impl TestCluster {
    /// Creates an empty cluster. `program` is the binary under test. Its files are kept if `EVENER_KEEP` is set.
    #[must_use]
    pub fn new(program: &str) -> Self {
        let keep = std::env::var_os("EVENER_KEEP").is_some();
        let mut folder = tempfile::Builder::new();
        let folder = folder.prefix("evener-test-").disable_cleanup(keep).tempdir().expect("a folder can be made");
        Self {
            env: Vec::new(),
            folder,
            program: program.into(),
            nodes: BTreeMap::new(),
            ports: Vec::new(),
            login: None,
        }
    }

    /// Returns the folder of all files.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Creates a folder for a test's own files.
    #[must_use]
    pub fn new_folder(&self, name: &str) -> PathBuf {
        let path = self.folder().join(name);
        std::fs::create_dir_all(&path).expect("a folder can be made");
        path
    }

    /// Adds a node and starts it: the first bootstraps the cluster, unless its directory has one, and the others join.
    pub async fn add_node(&mut self, name: &str, args: &[&str]) {
        let program = self.program.clone();
        self.add_node_with(name, &program, args, &[]).await;
    }

    /// Adds a node as [`add_node`](Self::add_node) does, run by a given program, which takes the flags of `serve`.
    pub async fn add_node_with(&mut self, name: &str, program: &Path, args: &[&str], env: &[(&str, &str)]) {
        let invitation = if self.login.is_some() { Some(self.invite(name, &[]).await) } else { None };
        self.define(name, program, args, env);
        self.args(name).extend(invitation.into_iter().flat_map(|file| ["--invite-file".into(), file]));
        self.start(name).await;
    }

    /// Adds a node without inviting or starting it.
    pub fn define_node(&mut self, name: &str, args: &[&str]) {
        self.define(name, &self.program.clone(), args, &[]);
    }

    /// Returns the arguments of a node's next start.
    pub fn args(&mut self, name: &str) -> &mut Vec<String> {
        &mut self.nodes.get_mut(name).expect("the node was added").args
    }

    /// Sets the program of a node's next start, and its environment beside that of the cluster.
    pub fn set_program(&mut self, name: &str, program: &Path, env: &[(&str, &str)]) {
        let node = self.nodes.get_mut(name).expect("the node was added");
        let own = env.iter().map(|(key, value)| ((*key).into(), (*value).into()));
        (node.program, node.env) = (program.into(), self.env.iter().cloned().chain(own).collect());
    }

    /// Compiles a library in `tests/data` for `LD_PRELOAD`. `cc` is the linker that Rust needs anyway.
    #[must_use]
    pub fn preload(&self, name: &str) -> String {
        let library = format!("{}/{name}.so", self.folder().display());
        let source = format!("{}/data/{name}.c", env!("CARGO_MANIFEST_DIR"));
        let flags = ["-std=gnu23", "-shared", "-fPIC"];
        let built = std::process::Command::new("cc").args(flags).args([&source, "-o", &library]).status();
        assert!(built.is_ok_and(|status| status.success()), "failed to compile {source}");
        library
    }

    fn define(&mut self, name: &str, program: &Path, args: &[&str], env: &[(&str, &str)]) {
        let ports = [(); 2].map(|()| ReservedPort::new().expect("a port is free"));
        let [http, peer] = ports.each_ref().map(ReservedPort::address);
        self.ports.extend(ports);
        let mut all = vec!["--allow-exec".to_owned(), "--data".into(), self.folder().join(name).display().to_string()];
        if program == self.program {
            all.insert(0, "serve".into());
        }
        all.extend(["--name", name, "--listen", &http, "--peer-listen", &peer].map(String::from));
        // Others may have left the cluster.
        let running = self.nodes.values().find(|node| node.child.is_some());
        match running.or_else(|| self.nodes.values().next()) {
            None if self.folder().join(name).join("identity").exists() => {}
            None => all.push("--bootstrap".into()),
            Some(first) => all.extend(["--join".to_owned(), first.peer.clone()]),
        }
        all.extend(args.iter().map(|arg| (*arg).to_owned()));
        let env = env.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let env = self.env.iter().cloned().chain(env).collect();
        self.nodes.insert(
            name.into(),
            NodeProcess { http, peer, args: all, env, program: program.into(), child: None, frozen: false },
        );
    }

    /// Starts three nodes, `n1` to `n3`.
    pub async fn three_nodes(program: &str, args: &[&str]) -> Self {
        let mut cluster = Self::new(program);
        for name in ["n1", "n2", "n3"] {
            cluster.add_node(name, args).await;
        }
        cluster
    }

    /// Starts a node again with its command, and waits until it is ready.
    pub async fn start(&mut self, name: &str) {
        if let Err(error) = self.try_start(name).await {
            panic!("{error}");
        }
    }

    async fn try_start(&mut self, name: &str) -> Result<(), String> {
        let (log, mut child) = (self.log(name), self.spawn(name, Stdio::piped())?);
        let stdout = child.stdout.take().expect("stdout is piped");
        let mut lines = BufReader::new(stdout).lines();
        let line = timeout(TIMEOUT, lines.next_line()).await;
        let Ok(Ok(Some(line))) = line else {
            return Err(format!("{name} did not become ready; its log:\n{}", tail_of(&log)));
        };
        let ready: serde_json::Value = serde_json::from_str(&line).map_err(|error| format!("{line}: {error}"))?;
        assert_eq!((&ready["ready"], &ready["node"]), (&true.into(), &name.into()), "{line}");
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        self.nodes.get_mut(name).expect("the node was added").child = Some(child);
        Ok(())
    }

    /// Starts a node again with its command, and does not wait for it.
    pub fn launch(&mut self, name: &str) {
        let child = self.spawn(name, Stdio::null()).unwrap_or_else(|error| panic!("{error}"));
        self.nodes.get_mut(name).expect("the node was added").child = Some(child);
    }

    fn spawn(&self, name: &str, stdout: Stdio) -> Result<Child, String> {
        let stderr = File::options().create(true).append(true).open(self.log(name)).expect("a log can be written");
        let node = &self.nodes[name];
        let mut command = Command::new(&node.program);
        command.args(&node.args).envs(node.env.iter().map(|(key, value)| (key, value)));
        command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).kill_on_drop(true);
        command.spawn().map_err(|error| format!("{name} cannot be run: {error}"))
    }

    /// Waits until a node's log has this text.
    pub async fn wait_logged(&self, name: &str, text: &str) {
        let (log, until) = (self.log(name), Instant::now() + TIMEOUT);
        while !std::fs::read_to_string(&log).is_ok_and(|logged| logged.contains(text)) {
            assert!(Instant::now() < until, "{name} did not log `{text}`; its log:\n{}", tail_of(&log));
            pause().await;
        }
    }

    /// Runs a node again with its command, which must exit by itself; returns its exit status and output.
    pub async fn run_to_exit(&self, name: &str) -> (i32, String, String) {
        let node = &self.nodes[name];
        let mut command = Command::new(&node.program);
        command.args(&node.args).envs(node.env.iter().map(|(key, value)| (key, value)));
        let output = timeout(TIMEOUT, command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
        let output = output.unwrap_or_else(|_| panic!("{name} does not exit")).expect("the binary can be run");
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        (output.status.code().unwrap_or(-1), text(output.stdout), text(output.stderr))
    }

    /// Sends SIGKILL, and waits until the process has exited.
    pub async fn kill(&mut self, name: &str) -> Killed {
        let killed = self.send_kill(name).await;
        let _ = self.take_child(name).wait().await;
        killed
    }

    /// Sends SIGKILL without exclusive access to the cluster: the node counts as running until [`reap`](Self::reap).
    pub async fn send_kill(&self, name: &str) -> Killed {
        let killed = Killed { node: self.process_id(name), at_us: now_us() };
        self.signal(name, "-KILL").await;
        killed
    }

    /// Waits until a killed node has exited.
    pub async fn reap(&mut self, name: &str) {
        let _ = self.take_child(name).wait().await;
    }

    /// Returns the process id of a node.
    #[must_use]
    pub fn process_id(&self, name: &str) -> u32 {
        let child = self.nodes[name].child.as_ref();
        child.and_then(Child::id).unwrap_or_else(|| panic!("{name} is not running"))
    }

    /// Sends SIGTERM, and returns the exit status.
    pub async fn stop(&mut self, name: &str) -> Option<i32> {
        signal(self.nodes[name].child.as_ref().expect("the node runs"), "-TERM").await;
        self.wait_exit(name).await
    }

    /// Waits until a node exits by itself, and returns its exit status.
    pub async fn wait_exit(&mut self, name: &str) -> Option<i32> {
        let mut child = self.take_child(name);
        let ended = timeout(TIMEOUT, child.wait()).await;
        let ended = ended.unwrap_or_else(|_| panic!("{name} did not exit; its log:\n{}", tail_of(&self.log(name))));
        ended.expect("a child can be waited for").code()
    }

    /// Sends SIGSTOP. Commands do not use the node until [`thaw`](Self::thaw).
    pub async fn freeze(&mut self, name: &str) {
        self.signal(name, "-STOP").await;
        self.nodes.get_mut(name).expect("the node was added").frozen = true;
    }

    /// Sends SIGCONT.
    pub async fn thaw(&mut self, name: &str) {
        self.signal(name, "-CONT").await;
        self.nodes.get_mut(name).expect("the node was added").frozen = false;
    }

    /// Sends a signal to a node.
    pub async fn signal(&self, name: &str, which: &str) {
        signal(self.nodes[name].child.as_ref().expect("the node runs"), which).await;
    }

    /// Returns the processor time of a node; `None` if the system has no `/proc`.
    #[must_use]
    pub fn cpu_time(&self, name: &str) -> Option<Duration> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.process_id(name))).ok()?;
        // Behind the name, which is in parentheses and may hold anything: the 12th and 13th are ticks of 10 ms.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let ticks = |nth: usize| fields.get(nth)?.parse::<u64>().ok();
        Some(Duration::from_millis(10 * (ticks(11)? + ticks(12)?)))
    }

    fn take_child(&mut self, name: &str) -> Child {
        let node = self.nodes.get_mut(name).expect("the node was added");
        node.child.take().unwrap_or_else(|| panic!("{name} is not running"))
    }

    /// Returns the path of a node's log.
    #[must_use]
    pub fn log(&self, name: &str) -> PathBuf {
        self.folder().join(format!("{name}.log"))
    }

    /// Returns the names of the running nodes.
    #[must_use]
    pub fn running(&self) -> Vec<String> {
        self.nodes.iter().filter(|(_, node)| node.child.is_some()).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the URLs of the running nodes.
    #[must_use]
    pub fn urls(&self) -> String {
        let running = self.nodes.values().filter(|node| node.child.is_some());
        running.map(|node| self.url_of(&node.http)).collect::<Vec<_>>().join(",")
    }

    /// Returns the URLs of all nodes, even stopped ones, except for frozen ones, which do not even refuse connections.
    #[must_use]
    pub fn all_urls(&self) -> String {
        let asked = self.nodes.values().filter(|node| !node.frozen);
        asked.map(|node| self.url_of(&node.http)).collect::<Vec<_>>().join(",")
    }

    /// Returns the URL of a node.
    #[must_use]
    pub fn url(&self, name: &str) -> String {
        self.url_of(&self.nodes[name].http)
    }

    /// Returns the body of a node's answer to `GET path`.
    pub async fn get(&self, name: &str, path: &str) -> String {
        let answer = self.request(&format!("{}{path}", self.url(name))).send().await.expect("the node answers");
        answer.text().await.expect("the body is text")
    }

    /// Returns the value of a node's gauge for a processor.
    pub async fn gauge(&self, name: &str, gauge: &str, processor: &str) -> usize {
        let (metrics, series) = (self.get(name, "/metrics").await, format!("{gauge}{{processor=\"{processor}\"}} "));
        let value = metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok());
        value.unwrap_or_else(|| panic!("{series}is not in {metrics}"))
    }

    /// Returns the peer address of a node.
    #[must_use]
    pub fn peer(&self, name: &str) -> String {
        self.nodes[name].peer.clone()
    }

    /// Returns a client of all nodes.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client_of(&self.all_urls())
    }

    /// Runs a client command, and returns its output.
    pub async fn run(&self, args: &[&str]) -> Output {
        let mut command = Command::new(&self.program);
        command.envs(self.env.iter().cloned());
        command.args(args).env("EVENER_SERVER", self.all_urls()).stdin(Stdio::null()).kill_on_drop(true);
        if let Some((ca, token)) = &self.login {
            command.env("EVENER_CA", ca).env("EVENER_TOKEN", token);
        }
        command.output().await.expect("the binary can be run")
    }

    /// Runs a client command that must succeed, and returns its stdout.
    pub async fn run_ok(&self, args: &[&str]) -> String {
        let output = self.run(args).await;
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        assert!(output.status.success(), "evener {} failed:\n{stdout}{stderr}", args.join(" "));
        String::from_utf8(output.stdout).expect("it prints text")
    }

    /// Runs a client command that must fail, and returns its exit status and stderr.
    pub async fn run_err(&self, args: &[&str]) -> (i32, String) {
        let output = self.run(args).await;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success(), "evener {} should fail", args.join(" "));
        (output.status.code().unwrap_or(-1), stderr)
    }

    /// Returns the status of a processor.
    pub async fn processor(&self, name: &str) -> Processor {
        match self.client().get(ask::Processor(name.into())).await {
            Ok(processor) => *processor,
            Err(error) => panic!("failed to get {name}: {error:?}"),
        }
    }

    /// Returns the status of the cluster.
    pub async fn status(&self) -> Cluster {
        match self.client().get(ask::ClusterStatus).await {
            Ok(cluster) => *cluster,
            Err(error) => panic!("failed to get the cluster: {error:?}"),
        }
    }

    /// Returns the events that a processor has set aside.
    pub async fn dead_letters(&self, name: &str) -> Vec<DeadLetter> {
        match self.client().get(ask::DeadLetters(name.into(), None)).await {
            Ok(dead_letters) => dead_letters,
            Err(error) => panic!("failed to get the dead letters of {name}: {error:?}"),
        }
    }

    /// Waits for a leader, and returns its name.
    pub async fn leader(&self) -> String {
        let until = Instant::now() + TIMEOUT;
        loop {
            if let Some(leader) = self.status().await.leader {
                return leader;
            }
            assert!(Instant::now() < until, "no leader was elected");
            pause().await;
        }
    }

    /// Waits until a processor meets the condition `is`, described by `what`.
    pub async fn wait_for(&self, name: &str, what: &str, is: impl Fn(&Processor) -> bool) -> Processor {
        let mut progress = Progress::begin();
        loop {
            let processor = self.processor(name).await;
            if is(&processor) {
                return processor;
            }
            let tokens: u64 = processor.segments.iter().map(|segment| segment.token).sum();
            let continues = progress.continues((tokens, processor.set_aside.letters));
            assert!(continues, "{name} makes no progress, and is not {what}: {processor:#?}");
            pause().await;
        }
    }

    /// Waits until a processor has passed all stored events.
    pub async fn wait_passed(&self, name: &str) -> Processor {
        self.wait_for(name, "at the head", |processor| {
            processor.segments.iter().all(|segment| segment.token == processor.head)
        })
        .await
    }
}

/// Returns the number of segments of each node; `None` if a segment has no owner.
#[must_use]
pub fn shares(processor: &Processor) -> Option<BTreeMap<String, usize>> {
    let mut shares = BTreeMap::new();
    for segment in &processor.segments {
        *shares.entry(segment.owner.clone()?).or_default() += 1;
    }
    Some(shares)
}

/// Returns whether the segments are distributed over exactly these nodes, with counts that differ by at most one.
#[must_use]
pub fn balanced_over(processor: &Processor, nodes: &[String]) -> bool {
    let Some(shares) = shares(processor) else { return false };
    let counts: Vec<usize> = nodes.iter().map(|node| shares.get(node).copied().unwrap_or(0)).collect();
    let all: usize = counts.iter().sum();
    let (Some(most), Some(fewest)) = (counts.iter().max(), counts.iter().min()) else { return false };
    all == processor.segments.len() && most - fewest <= 1
}

/// Reads the records of the handler programs in a folder, ordered by time.
#[must_use]
pub fn handled_events(folder: &Path) -> Vec<Handled> {
    let mut all = Vec::new();
    for file in std::fs::read_dir(folder).expect("the folder is there").flatten() {
        let path = file.path();
        if path.extension().is_none_or(|extension| extension != "seen") {
            continue;
        }
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        let node = stem.split('-').next().and_then(|node| node.parse().ok()).expect("a record is named after its node");
        let text = std::fs::read_to_string(&path).expect("a record can be read");
        for line in text.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            let fields: Vec<&str> = line.trim_end().split('\t').collect();
            let number = |nth: usize| fields[nth].parse::<u64>().unwrap_or_else(|_| panic!("not a number: {line}"));
            all.push(Handled {
                position: number(0),
                stream: fields[1].into(),
                kind: fields[2].into(),
                attempt: number(3) as u32,
                segment: number(4) as u32,
                epoch: number(5),
                at_us: number(6),
                ok: fields[7] == "true",
                replaying: fields[8] == "true",
                context: fields[9].into(),
                node,
            });
        }
    }
    all.sort_by_key(|seen| seen.at_us);
    all
}

/// The interval at which conditions are polled.
const PAUSE: Duration = Duration::from_millis(50);

/// Waits one poll interval.
pub async fn pause() {
    tokio::time::sleep(PAUSE).await;
}

/// Returns the time of the system clock, which handler programs record, in microseconds.
#[must_use]
pub fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// Sends a signal to a process.
pub async fn signal(child: &Child, which: &str) {
    let pid = child.id().expect("the child runs").to_string();
    // Every shell has `kill` built in; a minimal system has no such program.
    let sent = Command::new("sh").args(["-c", &format!("kill {which} {pid}")]).status().await;
    assert!(sent.is_ok_and(|status| status.success()), "{which} can be sent");
}

/// Copies a folder with all that is in it.
pub fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a folder can be made");
    for entry in std::fs::read_dir(from).expect("the folder is there").flatten() {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy_folder(&from, &to);
        } else {
            std::fs::copy(from, to).expect("a file can be copied");
        }
    }
}

fn tail_of(path: &Path) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<_> = text.lines().rev().take(20).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join("\n")
}

/// The arguments with which Python runs the program in the next argument, as `-c` does, and handles SIGINT. Tests in
/// the background of a shell inherit an ignored SIGINT, and Python then installs no handler.
pub const PYTHON_WITH_SIGINT: [&str; 2] =
    ["-c", "import signal, sys; signal.signal(signal.SIGINT, signal.default_int_handler); exec(sys.argv.pop(1))"];
