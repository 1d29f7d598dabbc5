//! Everything at random: while events arrive, nodes are killed, frozen, restarted, added and removed, segments are
//! split, merged and moved, processors are reset without a pause, lent dead letters are changed, and two versions
//! replace each other. Each event takes effect exactly once, in the order of its sequence: in the database of each
//! version of `ledger`, and as an event that one version of `billing` emits. A delivery is repeated only next to a kill
//! or a freeze.

mod dead_letters;
mod deliveries;
mod ledger;

use std::{collections::BTreeMap, fmt::Write, ops::Range, path::Path, time::Duration};

use evener::engine::Processor;
use evener_core::{common::hash, segment::Segment};
use evener_tests::test_cluster::{TIMEOUT, TestCluster, now_us, pause};
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::SliceRandom};
use tokio::time::Instant;

use self::ledger::{Ledger, Progress, Reset};
use super::{EVENER, LEDGER};

const STREAMS: u64 = 100;
/// The most orders of a run: most take 10 ms.
const ORDERS_MAX: u64 = 20_000;
/// The processor that emits comes first, because it moves the head.
const PROCESSORS: [&str; 2] = ["billing", "ledger"];
/// A frozen node loses its session soon, and the other nodes keep theirs.
const TIMES: [&str; 6] = ["--heartbeat", "100ms", "--election", "450ms", "--lease", "2s"];

/// The changes of each run, which makes them in random order.
const CHANGES: [(Change, usize); 13] = [
    (Change::Kill, 2),
    (Change::Freeze, 1),
    (Change::Restart, 1),
    (Change::JoinOrLeave, 2),
    (Change::Processors(Verb::Split), 2),
    (Change::Processors(Verb::Merge), 2),
    (Change::Processors(Verb::Move), 1),
    (Change::Processors(Verb::Reset), 3),
    (Change::Processors(Verb::Promote), 2),
    (Change::DeadLetters(&["retry"]), 1),
    (Change::DeadLetters(&["skip", "--yes"]), 1),
    (Change::DeadLetters(&["drop", "--yes"]), 1),
    (Change::DeadLetters(&["edit", "--data", "1"]), 1),
];

#[derive(Clone, Copy, Debug)]
enum Change {
    Kill,
    Freeze,
    Restart,
    JoinOrLeave,
    Processors(Verb),
    /// A `dead-letter` command on a sequence of `billing` that is lent.
    DeadLetters(&'static [&'static str]),
}

#[derive(Clone, Copy, Debug)]
enum Verb {
    Split,
    Merge,
    Move,
    Reset,
    Promote,
}

#[tokio::test(flavor = "multi_thread")]
async fn p4_p5_each_event_takes_effect_once_and_in_order_whatever_changes_meanwhile() {
    run(number("EVENER_EXACT_EVENTS", 2_000), false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn p4_p5_each_event_of_a_batch_takes_effect_once_and_in_order_whatever_changes_meanwhile() {
    run(number("EVENER_EXACT_EVENTS", 20_000), true).await;
}

async fn run(events: u64, in_batches: bool) {
    let mut run = Run::start(number("EVENER_EXACT_SEED", 3), in_batches).await;
    let mut changes = CHANGES.map(|(change, times)| vec![change; times]).concat();
    changes.shuffle(&mut run.random);
    let (rounds, orders, begun) = (changes.len() as u64, ORDERS_MAX.min(events / 8), Instant::now());
    for (nth, change) in (1..).zip(changes) {
        if matches!(change, Change::DeadLetters(_)) {
            run.lend_poison().await;
        }
        run.import(events * nth / rounds, orders * nth / rounds).await;
        run.record_progress().await;
        eprintln!("{change:?} after {} events and {:.1?}", run.events, begun.elapsed());
        let begun_us = now_us();
        run.make(change).await;
        run.faults_us.extend(matches!(change, Change::Kill | Change::Freeze).then(|| begun_us..now_us()));
    }
    for name in PROCESSORS {
        run.wait_done(name).await;
        run.record_progress().await;
        run.change(name, Verb::Promote).await;
        run.wait_done(name).await;
    }
    run.ledger.assert_exact(events, in_batches).await;
    for node in 1..=run.nodes {
        run.faults_us.extend(deliveries::lost_sessions(&run.cluster.log(&format!("n{node}"))));
    }
    deliveries::assert_repeated_only_across(&run.faults_us, &run.cluster.folder().join("deliveries"));
    assert_once_in_order(&run.invoices().await, "invoices-s", orders);
}

/// Returns a number of the environment, for longer runs.
fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|number| number.parse().ok()).unwrap_or(default)
}

/// Checks that each stream has exactly its numbers below `count`, in order.
fn assert_once_in_order(streams: &BTreeMap<String, Vec<u64>>, prefix: &str, count: u64) {
    for stream in 0..STREAMS {
        let expected: Vec<u64> = (stream..count).step_by(STREAMS as usize).collect();
        let found = streams.get(&format!("{prefix}{stream}")).map_or(&[][..], Vec::as_slice);
        if found == expected {
            continue;
        }
        let lost: Vec<_> = expected.iter().filter(|number| !found.contains(number)).collect();
        let double: Vec<_> = found.iter().enumerate().filter(|(nth, it)| found[..*nth].contains(it)).collect();
        let unordered: Vec<_> = found.windows(2).filter(|pair| pair[0] > pair[1]).collect();
        panic!("{prefix}{stream}: lost {lost:?}, double {double:?}, not in order {unordered:?}");
    }
}

struct Run {
    cluster: TestCluster,
    random: SmallRng,
    ledger: Ledger,
    /// The version of each processor that was promoted last.
    versions: BTreeMap<&'static str, u32>,
    /// Events that were imported for `ledger`.
    events: u64,
    /// Events that were imported for `billing`.
    orders: u64,
    /// Nodes that were ever added.
    nodes: u64,
    /// Whether the program writes its events in batches.
    in_batches: bool,
    /// When nodes were killed or frozen.
    faults_us: Vec<Range<u64>>,
}

impl Run {
    async fn start(seed: u64, in_batches: bool) -> Self {
        let (cluster, random) = (TestCluster::new(EVENER), SmallRng::seed_from_u64(seed));
        let (ledger, versions) = (Ledger::new(cluster.folder()), PROCESSORS.map(|name| (name, 1)).into());
        let mut run =
            Self { cluster, random, ledger, versions, events: 0, orders: 0, nodes: 0, in_batches, faults_us: vec![] };
        for _ in 0..3 {
            run.add_node().await;
        }
        run
    }

    async fn add_node(&mut self) {
        self.nodes += 1;
        let [first, second] = &self.ledger.urls;
        let deliveries = self.cluster.folder().join("deliveries").display().to_string();
        let env = [
            ("LEDGER_DELIVERIES", &deliveries[..]),
            ("LEDGER_DATABASE", &first[..]),
            ("LEDGER_DATABASE_2", second),
            ("LEDGER_BATCHES", "yes"),
        ];
        let env = &env[..if self.in_batches { 4 } else { 3 }];
        self.cluster.add_node_with(&format!("n{}", self.nodes), Path::new(LEDGER), &TIMES, env).await;
    }

    /// Imports events and orders until there are this many.
    async fn import(&mut self, events: u64, orders: u64) {
        let mut text = String::new();
        for (kind, numbers) in [("t", self.events..events), ("order", self.orders..orders)] {
            for number in numbers {
                let (id, stream) = (format!("{kind}{number}"), number % STREAMS);
                writeln!(
                    text,
                    r#"{{"id":"{id}","source":"/t","type":"{kind}","subject":"s{stream}","data":{number}}}"#
                )
                .unwrap();
            }
        }
        (self.events, self.orders) = (events, orders);
        let path = self.cluster.folder().join("events.ndjson");
        std::fs::write(&path, text).unwrap();
        self.cluster.run_ok(&["import", &path.display().to_string()]).await;
    }

    /// Records how far the version of `ledger` that is in place has handled each account.
    async fn record_progress(&mut self) {
        let processor = self.cluster.processor("ledger").await;
        let set_aside = self.cluster.dead_letters(&format!("ledger@{}", processor.version)).await;
        let handled = (0..STREAMS).map(|stream| format!("s{stream}")).map(|account| {
            let hash = hash::sequence(account.as_bytes());
            let segment = processor.segments.iter().find(|it| Segment { id: it.id, mask: it.mask }.holds(hash));
            let dead_letters = set_aside.iter().filter(|it| it.sequence == account).map(|it| it.letters[0].position);
            let next = dead_letters.fold(segment.unwrap().token, u64::min);
            (account, next)
        });
        let progress = Progress { handled: handled.collect(), entries: self.ledger.entries().await };
        self.ledger.progress.push(progress);
    }

    /// Appends an order that always fails, and waits until its sequence is lent.
    async fn lend_poison(&self) {
        self.wait_until("billing", |processor| processor.version == self.versions["billing"]).await;
        dead_letters::append(&self.cluster, "poison").await;
        let head = self.cluster.processor("billing").await.head;
        self.wait_until("billing", |processor| processor.segments.iter().all(|segment| segment.token >= head)).await;
        dead_letters::wait_lent(&self.cluster, "billing").await;
    }

    fn any_node(&mut self) -> String {
        let running = self.cluster.running();
        running[self.random.random_range(0..running.len())].clone()
    }

    async fn make(&mut self, change: Change) {
        let node = self.any_node();
        match change {
            Change::Kill => {
                self.cluster.kill(&node).await;
                self.cluster.start(&node).await;
            }
            Change::Freeze => {
                self.cluster.freeze(&node).await;
                tokio::time::sleep(Duration::from_secs(3)).await;
                self.cluster.thaw(&node).await;
            }
            Change::Restart => {
                self.cluster.stop(&node).await;
                self.cluster.start(&node).await;
            }
            Change::JoinOrLeave if self.cluster.running().len() == 3 => self.add_node().await,
            Change::JoinOrLeave => {
                self.cluster.run_ok(&["cluster", "leave", &node, "--yes"]).await;
                self.cluster.wait_exit(&node).await;
            }
            Change::DeadLetters(verb) => {
                self.cluster.run_ok(&[&["dead-letter"], verb, &["billing", "--sequence", "poison"]].concat()).await;
                if matches!(verb[0], "retry" | "edit") {
                    self.cluster.run_ok(&["dead-letter", "drop", "billing", "--sequence", "poison", "--yes"]).await;
                }
            }
            Change::Processors(verb) => {
                for name in PROCESSORS {
                    self.change(name, verb).await;
                }
            }
        }
    }

    /// Repeats a change until it is accepted: for example, a promotion is refused while failed events are retried.
    async fn change(&mut self, name: &'static str, verb: Verb) {
        let mut first_refusal = None;
        while let Err(why) = self.try_change(name, verb).await {
            assert!(first_refusal.get_or_insert_with(Instant::now).elapsed() < TIMEOUT, "{verb:?} {name}: {why}");
            pause().await;
        }
    }

    async fn try_change(&mut self, name: &'static str, verb: Verb) -> Result<(), String> {
        match verb {
            Verb::Split => self.command(&["split", name]).await,
            Verb::Merge => self.command(&["merge", name]).await,
            Verb::Move => self.move_segment(name).await,
            Verb::Reset => self.reset(name).await,
            Verb::Promote => self.promote(name).await,
        }
    }

    async fn command(&self, args: &[&str]) -> Result<(), String> {
        let output = self.cluster.run(&[&["processor"], args].concat()).await;
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }

    async fn move_segment(&mut self, name: &str) -> Result<(), String> {
        let (node, mut segments) = (self.any_node(), self.cluster.processor(name).await.segments);
        segments.shuffle(&mut self.random);
        let segment = segments.iter().find(|segment| segment.owner.as_ref() != Some(&node));
        let segment = segment.ok_or("the node owns all segments")?.id.to_string();
        self.command(&["move", name, "--segment", &segment, "--node", &node]).await?;
        self.command(&["unpin", name, "--segment", &segment]).await
    }

    /// Resets the version in place to a position that all its segments have passed, so that no event is skipped.
    async fn reset(&mut self, name: &str) -> Result<(), String> {
        let passed = |processor: &Processor| processor.segments.iter().map(|segment| segment.token).min().unwrap();
        let processor = self.wait_until(name, |processor| passed(processor) > 0).await;
        let (version, from) = (processor.version, self.random.random_range(0..passed(&processor)));
        let entries = self.ledger.entries().await;
        self.command(&["reset", &format!("{name}@{version}"), "--to", &from.to_string(), "--yes"]).await?;
        self.ledger.resets.extend((name == "ledger").then_some(Reset { version, from, entries }));
        Ok(())
    }

    /// Begins to promote the other version, once the previous promotion has taken effect.
    async fn promote(&mut self, name: &'static str) -> Result<(), String> {
        let present = self.versions[name];
        self.wait_until(name, |processor| processor.version == present && processor.set_aside.sequences == 0).await;
        let other = if present == 1 { 2 } else { 1 };
        self.command(&["promote", name, "--version", &other.to_string()]).await?;
        self.versions.insert(name, other);
        Ok(())
    }

    /// Waits until the version that was promoted last has nothing left to handle.
    async fn wait_done(&self, name: &str) {
        let is_done = |processor: &Processor| {
            processor.version == self.versions[name]
                && processor.segments.iter().all(|segment| segment.token == processor.head)
                && processor.set_aside.sequences == 0
                && processor.replay.as_ref().is_none_or(|replay| replay.phase == "ended")
        };
        self.wait_until(name, is_done).await;
    }

    /// Waits for a condition for as long as the version in place or the promoted one makes progress.
    async fn wait_until(&self, name: &str, is: impl Fn(&Processor) -> bool) -> Processor {
        let (mut before, mut since) = (None, Instant::now());
        loop {
            let processor = self.cluster.processor(name).await;
            if is(&processor) {
                return processor;
            }
            let promoted = self.cluster.processor(&format!("{name}@{}", self.versions[name])).await;
            let tokens: u64 = processor.segments.iter().chain(&promoted.segments).map(|segment| segment.token).sum();
            let now = Some((tokens, processor.set_aside.letters));
            if before != now {
                (before, since) = (now, Instant::now());
            }
            assert!(since.elapsed() < TIMEOUT, "nothing was handled for a minute: {processor:?}");
            pause().await;
        }
    }

    /// Returns the numbers of the emitted events by stream, in the order of the log.
    async fn invoices(&self) -> BTreeMap<String, Vec<u64>> {
        let events = self.cluster.run_ok(&["read", "--type", "invoice", "-o", "ndjson"]).await;
        let mut streams = BTreeMap::<_, Vec<u64>>::new();
        for event in events.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()) {
            let Some(stream) = event["subject"].as_str() else { continue };
            streams.entry(stream.to_owned()).or_default().push(event["data"].as_u64().unwrap());
        }
        streams
    }
}
