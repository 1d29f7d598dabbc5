//! Everything at random: while events arrive, nodes are killed, frozen, restarted, added and removed, segments are split,
//! merged and moved, the processor is reset, and its two versions replace each other. Each event takes effect exactly
//! once in the database of each version, in the order of its sequence.

use std::{collections::BTreeMap, fmt::Write, ops::Range, path::Path, time::Duration};

use evener::engine::Processor;
use evener_tests::test_cluster::{TIMEOUT, TestCluster, pause};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use sqlx::SqlitePool;
use tokio::time::Instant;

use super::{EVENER, LEDGER};

const STREAMS: u64 = 100;
/// Changes for each run.
const CHANGES: u64 = 16;
/// A frozen node loses its session soon, and the other nodes keep theirs.
const TIMES: [&str; 6] = ["--heartbeat", "100ms", "--election", "450ms", "--lease", "2s"];

/// Returns a number of the environment, for longer runs.
fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|number| number.parse().ok()).unwrap_or(default)
}

struct Run {
    cluster: TestCluster,
    random: SmallRng,
    /// The database of each version.
    databases: [String; 2],
    /// Events that were imported.
    events: u64,
    /// Nodes that were ever added.
    nodes: u64,
    /// Whether the program writes its events in batches.
    in_batches: bool,
}

impl Run {
    async fn start(seed: u64, in_batches: bool) -> Self {
        let (cluster, random) = (TestCluster::new(EVENER), SmallRng::seed_from_u64(seed));
        let database = |name| format!("sqlite:{}?mode=rwc", cluster.folder().join(name).display());
        let databases = ["ledger.db", "ledger-2.db"].map(database);
        let mut run = Self { cluster, random, databases, events: 0, nodes: 0, in_batches };
        for _ in 0..3 {
            run.add_node().await;
        }
        run
    }

    async fn add_node(&mut self) {
        self.nodes += 1;
        let [first, second] = &self.databases;
        let env = [("LEDGER_DATABASE", &first[..]), ("LEDGER_DATABASE_2", second), ("LEDGER_BATCHES", "yes")];
        let env = &env[..if self.in_batches { 3 } else { 2 }];
        self.cluster.add_node_with(&format!("n{}", self.nodes), Path::new(LEDGER), &TIMES, env).await;
    }

    async fn import(&mut self, numbers: Range<u64>) {
        self.events = numbers.end;
        let mut text = String::new();
        for number in numbers {
            let stream = number % STREAMS;
            writeln!(text, r#"{{"id":"e{number}","source":"/t","type":"t","subject":"s{stream}","data":{number}}}"#)
                .unwrap();
        }
        let path = self.cluster.folder().join("events.ndjson");
        std::fs::write(&path, text).unwrap();
        self.cluster.run_ok(&["import", &path.display().to_string()]).await;
    }

    fn any_node(&mut self) -> String {
        let running = self.cluster.running();
        running[self.random.random_range(0..running.len())].clone()
    }

    /// Runs a command that changes the processor. It may be refused: for example, two segments cannot merge while one moves.
    async fn change(&self, args: &[&str]) {
        eprintln!("processor {}", args.join(" "));
        let output = self.cluster.run(&[&["processor"], args].concat()).await;
        if !output.status.success() {
            eprintln!("refused: {}", String::from_utf8_lossy(&output.stderr).trim_end());
        }
    }

    /// Makes one change at random, and returns its name.
    async fn disturb(&mut self) -> &'static str {
        let node = self.any_node();
        match self.random.random_range(0..12) {
            0 | 1 => {
                self.cluster.kill(&node).await;
                self.cluster.start(&node).await;
                "kill"
            }
            2 => {
                self.cluster.freeze(&node).await;
                tokio::time::sleep(Duration::from_secs(3)).await;
                self.cluster.thaw(&node).await;
                "freeze"
            }
            3 => {
                self.cluster.stop(&node).await;
                self.cluster.start(&node).await;
                "restart"
            }
            4 => {
                self.change(&["split", "ledger"]).await;
                "split"
            }
            5 => {
                self.change(&["merge", "ledger"]).await;
                "merge"
            }
            6 => {
                let segments = self.cluster.processor("ledger").await.segments;
                let segment = segments[self.random.random_range(0..segments.len())].id.to_string();
                self.change(&["move", "ledger", "--segment", &segment, "--node", &node]).await;
                self.change(&["unpin", "ledger", "--segment", &segment]).await;
                "move"
            }
            7 | 8 => {
                // Events that were not reached yet would be skipped.
                let segments = self.cluster.processor("ledger").await.segments;
                let passed = segments.iter().map(|segment| segment.token).min().unwrap();
                let to = self.random.random_range(0..=passed).to_string();
                self.change(&["reset", "ledger", "--to", &to, "--yes"]).await;
                "reset"
            }
            9 | 10 => {
                // Refused while the present version retries events that failed.
                let version = self.random.random_range(1..=2).to_string();
                self.change(&["promote", "ledger", "--version", &version]).await;
                "promote"
            }
            _ if self.cluster.running().len() > 3 => {
                self.cluster.run_ok(&["cluster", "leave", &node, "--yes"]).await;
                self.cluster.wait_exit(&node).await;
                "leave"
            }
            _ => {
                self.add_node().await;
                "join"
            }
        }
    }

    /// Waits until nothing is left to handle.
    async fn wait_done(&self) {
        let done = |processor: &Processor| processor.segments.iter().map(|segment| segment.token).sum::<u64>();
        let (mut before, mut since) = (None, Instant::now());
        loop {
            let processor = self.cluster.processor("ledger").await;
            let is_at_head = processor.segments.iter().all(|segment| segment.token == processor.head);
            if is_at_head
                && processor.set_aside.sequences == 0
                && processor.replay.as_ref().is_none_or(|it| it.phase == "ended")
            {
                return;
            }
            let now = Some(done(&processor) + processor.skipped);
            if before != now {
                (before, since) = (now, Instant::now());
            }
            assert!(since.elapsed() < TIMEOUT, "nothing was handled for a minute");
            pause().await;
        }
    }

    /// Puts a version in place, and waits until it has handled all events.
    async fn promote(&self, version: u32) {
        // Otherwise a promotion that began earlier may follow.
        self.cluster.run_ok(&["processor", "promote", "ledger", "--version", &version.to_string()]).await;
        self.cluster.wait_for("ledger", "the version", |processor| processor.version == version).await;
        self.wait_done().await;
    }

    async fn assert_exact(&self, database: &str) {
        let pool = SqlitePool::connect(database).await.unwrap();
        let entries = sqlx::query_as("SELECT account, amount, epoch FROM entries ORDER BY rowid");
        let entries: Vec<(String, i64, Option<i64>)> = entries.fetch_all(&pool).await.unwrap();
        let (mut accounts, mut epochs) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        for (account, amount, epoch) in entries {
            let before = epochs.insert(account.clone(), epoch).flatten();
            assert!(before <= epoch, "{account}: {amount} was written under epoch {epoch:?}, after {before:?}");
            accounts.entry(account).or_default().push(amount.cast_unsigned());
        }
        for stream in 0..STREAMS {
            let expected: Vec<u64> = (stream..self.events).step_by(STREAMS as usize).collect();
            let found = &accounts[&format!("s{stream}")];
            if *found == expected {
                continue;
            }
            let lost: Vec<_> = expected.iter().filter(|number| !found.contains(number)).collect();
            let double: Vec<_> = found.iter().enumerate().filter(|(nth, it)| found[..*nth].contains(it)).collect();
            let unordered: Vec<_> = found.windows(2).filter(|pair| pair[0] > pair[1]).collect();
            panic!("s{stream}: lost {lost:?}, double {double:?}, not in order {unordered:?}, of {found:?}");
        }
        let totals: Vec<(String, i64)> =
            sqlx::query_as("SELECT name, total FROM accounts").fetch_all(&pool).await.unwrap();
        for (account, total) in totals {
            assert_eq!(total.cast_unsigned(), accounts[&account].iter().sum::<u64>(), "{account}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn p4_p5_each_event_takes_effect_once_and_in_order_whatever_changes_meanwhile() {
    run(number("EVENER_EXACT_EVENTS", 8_000), false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn p4_p5_each_event_of_a_batch_takes_effect_once_and_in_order_whatever_changes_meanwhile() {
    run(number("EVENER_EXACT_EVENTS", 20_000), true).await;
}

async fn run(events: u64, in_batches: bool) {
    let mut run = Run::start(number("EVENER_EXACT_SEED", 3), in_batches).await;
    for nth in 0..CHANGES {
        run.import(events * nth / CHANGES..events * (nth + 1) / CHANGES).await;
        let change = run.disturb().await;
        eprintln!("{change} after {} events", run.events);
    }
    for version in [1, 2] {
        run.wait_done().await;
        run.promote(version).await;
        run.assert_exact(&run.databases[version as usize - 1]).await;
    }
}
