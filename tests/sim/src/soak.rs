//! A soak: consecutive seeds for a given real time. Each runs in its own process, so that a panic or a hang fails only
//! that seed.

use std::{
    fs::{self, File},
    io,
    path::PathBuf,
    pin::pin,
    process::Stdio,
    time::{Duration, Instant},
};

use futures::{StreamExt, stream};
use tokio::{process::Command, time::timeout};

use super::{
    case::Case,
    report::{RunVerdict, Summary},
    tally::{Outcome, Tally},
};

/// The settings of a soak.
#[derive(Clone, Debug)]
pub struct Soak {
    /// The simulator's executable.
    pub program: PathBuf,
    /// The real time after which no further run is started.
    pub duration: Duration,
    /// The number of concurrent runs.
    pub jobs: usize,
    /// The real time after which a run counts as hung.
    pub timeout: Duration,
    /// The directory for the output of failing runs.
    pub output: PathBuf,
}

impl Soak {
    /// Runs cases until the time is over. If `interrupted` completes first, unfinished runs are killed and not counted.
    ///
    /// # Errors
    ///
    /// The simulator cannot be started, or the output cannot be written.
    pub async fn run(&self, cases: impl Iterator<Item = Case>, interrupted: impl Future) -> io::Result<Tally> {
        fs::create_dir_all(&self.output)?;
        let (started, mut tally) = (Instant::now(), Tally::default());
        let cases = stream::iter(cases.take_while(|_| started.elapsed() < self.duration));
        let runs = cases.map(async |case| self.run_case(case).await.map(|outcome| (case, outcome)));
        let mut runs = pin!(runs.buffer_unordered(self.jobs).take_until(interrupted));
        while let Some((case, outcome)) = runs.next().await.transpose()? {
            if let Some(failure) = &outcome.failure {
                eprintln!("{case} failed: {failure}");
            }
            tally.add(case, outcome);
        }
        tally.real_time = started.elapsed();
        Ok(tally)
    }

    async fn run_case(&self, case: Case) -> io::Result<Outcome> {
        let log = Log::at(self.output.join(format!("{}.log", case.seed)));
        let mut command = Command::new(&self.program);
        command.args(case.args()).arg("--json").stdout(Stdio::piped()).stderr(File::create(&log.path)?);
        // In its own process group the run does not receive Ctrl-C, which would look like a failure.
        let child = command.process_group(0).kill_on_drop(true).spawn()?;
        let Ok(output) = timeout(self.timeout, child.wait_with_output()).await else {
            return Ok(Outcome { summary: None, failure: Some(log.keep(&format!("hung for {:?}", self.timeout))) });
        };
        let output = output?;
        let summary: Option<Summary> = serde_json::from_slice(&output.stdout).ok();
        let failure = match summary.as_ref().map(|summary| summary.verdict) {
            Some(RunVerdict::Held | RunVerdict::Invalid) => None,
            Some(RunVerdict::Broken) => Some(log.keep("a promise is broken")),
            None => Some(log.keep(&format!("crashed with {}", output.status))),
        };
        Ok(Outcome { summary, failure })
    }
}

/// The file with the output of a run. It is removed unless the run fails.
struct Log {
    path: PathBuf,
    kept: bool,
}

impl Log {
    fn at(path: PathBuf) -> Self {
        Self { path, kept: false }
    }

    /// Keeps the file, and returns the description of the failure with its path.
    fn keep(mut self, failure: &str) -> String {
        self.kept = true;
        format!("{failure}; see {}", self.path.display())
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        if !self.kept {
            let _ = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, os::unix::fs::PermissionsExt};

    use super::*;

    /// Seed 1 holds, seed 2 breaks a promise, seed 3 panics, and seed 4 hangs.
    const SIMULATOR: &str = r#"#!/bin/sh
summary() { echo '{"verdict":"'$1'","virtual_seconds":1800,"faults":{"Kill":2},"recoveries":{}}'; }
echo "output of $2" >&2
case $2 in 1) summary Held;; 2) summary Broken; exit 1;; 3) exit 101;; 4) exec tail -f /dev/null;; esac
"#;

    #[tokio::test]
    async fn broken_promises_panics_and_hangs_fail_and_only_their_output_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let (program, output) = (directory.path().join("sim"), directory.path().join("output"));
        fs::write(&program, SIMULATOR).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o700)).unwrap();
        let soak = Soak { program, duration: Duration::MAX, jobs: 1, timeout: Duration::MAX, output };
        let case = |seed| Case::new(seed, 20);

        let tally = soak.run((1..=3).map(case), pending::<()>()).await.unwrap().to_string();
        for expected in ["3 seeds", "1.0 simulated hours", "Kill 4", "2 failing", "--seed 2 ", "--seed 3 "] {
            assert!(tally.contains(expected), "{expected} is not in {tally}");
        }
        assert!(!soak.output.join("1.log").exists());
        assert_eq!(fs::read_to_string(soak.output.join("3.log")).unwrap(), "output of 3\n");

        let impatient = Soak { timeout: Duration::ZERO, ..soak };
        let tally = impatient.run([case(4)].into_iter(), pending::<()>()).await.unwrap().to_string();
        assert!(tally.contains("hung"), "{tally}");
    }
}
