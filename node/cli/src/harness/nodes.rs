//! Nodes as child processes of `evener serve`, each with a directory and a log file of its own.

use std::{
    ffi::OsString,
    fs::File,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use evener::Credentials;
use rustix::process::Signal;
use tempfile::NamedTempFile;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpListener,
    process::{Child, ChildStdin, Command},
    task::{JoinHandle, JoinSet},
    time::timeout,
};

use super::{distance, parent_watch, port::ReservedPort};

/// How long a node may take to be ready: a new one copies the log first.
const READY_MAX: Duration = Duration::from_secs(120);
/// How long a node may take to exit after SIGTERM.
const STOP_MAX: Duration = Duration::from_secs(15);
/// The CA and the admin token of a secure cluster, in its folder.
const CA: &str = "n1/tls/ca.pem";
const ADMIN_TOKEN: &str = "n1/admin.token";

/// The variable that tells the handler programs of a node its name.
pub(crate) const NODE_VARIABLE: &str = "HARNESS_NODE";

/// The nodes of one cluster.
pub(crate) struct Nodes {
    program: PathBuf,
    /// The subcommand that runs a node: `serve`, or one with the same flags that embeds processors.
    command: Vec<OsString>,
    folder: PathBuf,
    nodes: Vec<Node>,
    is_secure: bool,
    relays: JoinSet<()>,
}

struct Node {
    name: String,
    http: String,
    peer: String,
    _ports: [ReservedPort; 2],
    /// The address at which the others reach it, if that is not `peer`.
    relay: Option<String>,
    child: Option<Child>,
    /// Ends once its killed process has released its ports and its directory.
    exiting: Option<JoinHandle<()>>,
    /// Held open while the child may run: see [`parent_watch`].
    stdin: Option<ChildStdin>,
}

impl Nodes {
    /// Allocates ports for `count` nodes with directories below `folder`. Starts none.
    ///
    /// # Errors
    ///
    /// If there are no free ports.
    pub(crate) fn new(program: &Path, folder: &Path, count: usize) -> Result<Self, String> {
        Self::with_command(program, folder, count, vec!["serve".into()])
    }

    /// Allocates ports as [`new`](Self::new) does, for nodes that are run by the subcommand `command`.
    ///
    /// # Errors
    ///
    /// If there are no free ports.
    pub(crate) fn with_command(
        program: &Path,
        folder: &Path,
        count: usize,
        command: Vec<OsString>,
    ) -> Result<Self, String> {
        let (program, folder, relays) = (program.into(), folder.into(), JoinSet::new());
        let mut all = Self { program, command, folder, nodes: Vec::new(), is_secure: false, relays };
        (0..count).try_for_each(|_| all.add().map(drop))?;
        Ok(all)
    }

    /// Allocates ports for one more node, and returns its name. Does not start it.
    pub(crate) fn add(&mut self) -> Result<String, String> {
        let port = || ReservedPort::new().map_err(|error| format!("no free port: {error}"));
        let (name, ports) = (format!("n{}", self.nodes.len() + 1), [port()?, port()?]);
        let (http, peer) = (ports[0].address(), ports[1].address());
        let (relay, child, exiting, stdin) = Default::default();
        self.nodes.push(Node { name: name.clone(), http, peer, _ports: ports, relay, child, exiting, stdin });
        Ok(name)
    }

    /// Sets whether the nodes use TLS and tokens.
    pub(crate) fn secure(self, is_secure: bool) -> Self {
        Self { is_secure, ..self }
    }

    /// Puts this round trip time between the nodes, which have not started yet.
    pub(crate) async fn separate(&mut self, round_trip: Duration) -> Result<(), String> {
        for node in &mut self.nodes {
            let no_port = |error| format!("no free port: {error}");
            let listener = TcpListener::bind("127.0.0.1:0").await.map_err(no_port)?;
            node.relay = Some(listener.local_addr().map_err(no_port)?.to_string());
            self.relays.spawn(distance::relay(listener, node.peer.clone(), round_trip));
        }
        Ok(())
    }

    /// Returns the credentials of an administrator.
    pub(crate) fn admin_credentials(&self) -> Credentials {
        if !self.is_secure {
            return Credentials::new();
        }
        Credentials::new().ca_file(self.folder.join(CA)).token_file(self.folder.join(ADMIN_TOKEN))
    }

    /// Creates the credentials of a client that appends to and reads the default context.
    pub(crate) async fn writer_credentials(&self, name: &str) -> Result<Credentials, String> {
        if !self.is_secure {
            return Ok(Credentials::new());
        }
        let token =
            self.run_as_admin(&format!("token create {name} --role append --role read --context default")).await?;
        Ok(Credentials::new().ca_file(self.folder.join(CA)).token(token))
    }

    /// Starts every node that does not run: the first bootstraps the cluster, the others join it. If this fails or is
    /// cancelled halfway, [`stop`](Self::stop) stops the nodes that were started.
    ///
    /// # Errors
    ///
    /// If a node does not become ready.
    pub(crate) async fn start(&mut self) -> Result<(), String> {
        for nth in 0..self.nodes.len() {
            if self.nodes[nth].child.is_none() {
                self.start_node(nth).await?;
            }
        }
        Ok(())
    }

    /// Returns all URLs, separated by commas, for a client.
    pub(crate) fn urls(&self) -> String {
        self.nodes.iter().map(|node| self.url(node)).collect::<Vec<_>>().join(",")
    }

    /// Returns the name and URL of each node.
    pub(crate) fn each_url(&self) -> Vec<(String, String)> {
        self.nodes.iter().map(|node| (node.name.clone(), self.url(node))).collect()
    }

    /// Returns the name of the n-th node, from 0.
    pub(crate) fn name(&self, nth: usize) -> String {
        self.nodes.get(nth).map_or_else(String::new, |node| node.name.clone())
    }

    /// Returns the name of each node, and whether it runs.
    pub(crate) fn running(&self) -> impl Iterator<Item = (&str, bool)> {
        self.nodes.iter().map(|node| (node.name.as_str(), node.child.is_some()))
    }

    /// Returns the ids of the running processes.
    pub(crate) fn process_ids(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(|node| node.child.as_ref()?.id()).collect()
    }

    /// Sends SIGKILL: to the other nodes this looks like a power failure of the machine.
    pub(crate) fn kill(&mut self, name: &str) {
        if let Some(node) = self.nodes.iter_mut().find(|node| node.name == name)
            && let Some(mut child) = node.child.take()
        {
            let _ = child.start_kill();
            // Reaped in the background: the demo continues at once.
            node.exiting = Some(tokio::spawn(async move { drop(child.wait().await) }));
        }
    }

    /// Sends a signal to a node, if it runs.
    pub(crate) fn signal(&self, name: &str, signal: Signal) {
        self.nodes.iter().filter(|node| node.name == name).for_each(|node| node.signal(signal));
    }

    /// Sends SIGTERM to a node, and waits until it has handed its segments over and ended.
    pub(crate) async fn stop_node(&mut self, name: &str) {
        if let Some(node) = self.nodes.iter_mut().find(|node| node.name == name) {
            node.terminate();
            node.wait().await;
        }
    }

    /// Starts a node that does not run; a killed one with the same command as before.
    pub(crate) async fn restart(&mut self, name: &str) -> Result<(), String> {
        match self.nodes.iter().position(|node| node.name == name && node.child.is_none()) {
            Some(nth) => self.start_node(nth).await,
            None => Ok(()),
        }
    }

    /// Checks that every node that was started still runs.
    ///
    /// # Errors
    ///
    /// If a node has exited by itself, with the end of its log.
    pub(crate) fn check(&mut self) -> Result<(), String> {
        for node in &mut self.nodes {
            if let Some(child) = &mut node.child
                && let Ok(Some(status)) = child.try_wait()
            {
                let log = last_lines(&self.folder.join(format!("{}.log", node.name)));
                return Err(format!("{} exited by itself ({status}); the end of its log:\n{log}", node.name));
            }
        }
        Ok(())
    }

    /// Sends SIGTERM to all, and SIGKILL to those that do not exit in time.
    pub(crate) async fn stop(&mut self) {
        self.nodes.iter().for_each(Node::terminate);
        for node in &mut self.nodes {
            node.wait().await;
        }
    }

    fn url(&self, node: &Node) -> String {
        format!("{}://{}", if self.is_secure { "https" } else { "http" }, node.http)
    }

    /// Runs a command on a secure cluster, and returns its output.
    async fn run_as_admin(&self, line: &str) -> Result<String, String> {
        let mut command = Command::new(&self.program);
        command.args(line.split(' ')).args(["--server", &self.urls()]).kill_on_drop(true);
        command.arg("--ca").arg(self.folder.join(CA)).arg("--token-file").arg(self.folder.join(ADMIN_TOKEN));
        let output = command.output().await.map_err(|error| format!("cannot run `{line}`: {error}"))?;
        if !output.status.success() {
            return Err(format!("`{line}` failed: {}", String::from_utf8_lossy(&output.stderr)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns a file with a new invitation, which only this user can read.
    async fn invitation(&self) -> Result<NamedTempFile, String> {
        let invitation = self.run_as_admin("cluster invite").await?;
        let file =
            NamedTempFile::new_in(&self.folder).and_then(|file| std::fs::write(&file, invitation).map(|()| file));
        file.map_err(|error| format!("cannot write an invitation: {error}"))
    }

    async fn start_node(&mut self, nth: usize) -> Result<(), String> {
        if let Some(exiting) = self.nodes[nth].exiting.take() {
            let _ = exiting.await;
        }
        let (folder, node) = (&self.folder, &self.nodes[nth]);
        let log = folder.join(format!("{}.log", node.name));
        let file = File::options().create(true).append(true).open(&log);
        let file = file.map_err(|error| format!("cannot write {}: {error}", log.display()))?;
        let mut command = Command::new(&self.program);
        // They are the settings of other nodes.
        for (name, _) in std::env::vars_os().filter(|(name, _)| is_withheld(&name.to_string_lossy())) {
            command.env_remove(name);
        }
        command
            .args(&self.command)
            .arg("--allow-exec")
            .arg("--data")
            .arg(folder.join(&node.name))
            .args(["--name", &node.name]);
        command.env(NODE_VARIABLE, &node.name);
        command.args(["--listen", &node.http, "--peer-listen", &node.peer]);
        command.args(node.relay.iter().flat_map(|relay| ["--peer-advertise", relay]));
        match nth {
            0 => command.args((!folder.join(&node.name).join("identity").exists()).then_some("--bootstrap")),
            _ => command.args(["--join", self.nodes[0].relay.as_ref().unwrap_or(&self.nodes[0].peer)]),
        };
        command.args(self.is_secure.then_some("--secure"));
        let invitation = if self.is_secure && nth > 0 { Some(self.invitation().await?) } else { None };
        if let Some(file) = &invitation {
            command.arg("--invite-file").arg(file.path());
        }
        // In a process group of its own: Ctrl-C reaches only the parent, which then stops the nodes.
        command
            .arg(parent_watch::FLAG)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(file)
            .process_group(0)
            .kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| format!("cannot run {}: {error}", self.program.display()))?;
        let stdout = child.stdout.take().ok_or("a child has no stdout")?;
        self.nodes[nth].stdin = child.stdin.take();
        self.nodes[nth].child = Some(child);
        let mut lines = BufReader::new(stdout).lines();
        let ready = timeout(READY_MAX, lines.next_line()).await;
        if !matches!(&ready, Ok(Ok(Some(line))) if line.contains("\"ready\":true")) {
            let log = last_lines(&log);
            return Err(format!("{} did not become ready; the end of its log:\n{log}", self.nodes[nth].name));
        }
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        Ok(())
    }
}

impl Node {
    /// Sends SIGTERM, and lets a frozen process receive it.
    fn terminate(&self) {
        self.signal(Signal::TERM);
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let id = self.child.as_ref().and_then(Child::id);
        if let Some(pid) = id.and_then(|id| rustix::process::Pid::from_raw(id as i32)) {
            let _ = rustix::process::kill_process(pid, signal);
        }
    }

    /// Waits until the process exits, and kills it if it does not in time.
    async fn wait(&mut self) {
        if let Some(mut child) = self.child.take()
            && timeout(STOP_MAX, child.wait()).await.is_err()
        {
            let _ = child.kill().await;
        }
    }
}

fn last_lines(path: &Path) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<_> = text.lines().rev().take(12).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join("\n")
}

/// Returns whether a variable is kept from the nodes. They get only the settings that a user may want to compare.
fn is_withheld(variable: &str) -> bool {
    let is_tuning = ["THREADS", "__CPUS", "__COMMIT_DELAY"].iter().any(|end| variable.ends_with(end));
    variable.starts_with("EVENER_") && !is_tuning
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_inherit_only_the_settings_for_tuning() {
        let withheld = ["EVENER_NODE__DATA", "EVENER_CLUSTER__JOIN", "EVENER_TOKEN"];
        let passed = ["EVENER_CLUSTER__THREADS", "EVENER_NODE__CPUS", "EVENER_CLUSTER__COMMIT_DELAY", "PATH"];
        assert!(withheld.into_iter().all(is_withheld) && !passed.into_iter().any(is_withheld));
    }
}
