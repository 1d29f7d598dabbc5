//! A program in the background, with its log.

use std::{
    fs,
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
    time::Instant,
};

use evener_tests::test_cluster::{TIMEOUT, pause};
use tempfile::NamedTempFile;

/// A process group, which is killed when this is dropped.
pub(crate) struct Process {
    command: Command,
    child: Option<Child>,
    log: NamedTempFile,
}

impl Process {
    pub(crate) fn new(command: Command) -> Self {
        let mut process = Self { command, child: None, log: NamedTempFile::new().unwrap() };
        process.start();
        process
    }

    pub(crate) fn start(&mut self) {
        let log = fs::File::create(&self.log).unwrap();
        let command = self.command.process_group(0).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.child = Some(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}; run .ci/install")));
    }

    pub(crate) fn kill(&mut self) {
        self.signal("KILL");
        if let Some(mut child) = self.child.take() {
            child.wait().unwrap();
        }
    }

    pub(crate) async fn stop(mut self) {
        self.signal("TERM");
        self.exits(0, "").await;
    }

    pub(crate) async fn logs(&self, text: &str) {
        until(text, async || self.log().contains(text)).await;
    }

    pub(crate) async fn exits(&mut self, status: i32, text: &str) {
        until("an exit", async || self.child.as_mut().unwrap().try_wait().unwrap().is_some()).await;
        assert_eq!(self.child.take().unwrap().wait().unwrap().code(), Some(status));
        assert!(self.log().contains(text) && !self.log().contains("secret"), "expected: {text}");
    }

    fn signal(&self, name: &str) {
        if let Some(child) = &self.child {
            Command::new("kill").args(["-s", name, "--", &format!("-{}", child.id())]).output().unwrap();
        }
    }

    fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap()).into()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            eprintln!("--- {:?}\n{}", self.command, &log[log.floor_char_boundary(log.len().saturating_sub(2_000))..]);
        }
    }
}

pub(crate) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed() < TIMEOUT * 5, "timed out waiting for: {what}");
        pause().await;
    }
}
