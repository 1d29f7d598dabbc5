//! How long events wait for their handler while the owners of their segments change: three nodes handle 1,000 events a
//! second, and owners are killed, frozen, stopped or relieved of a segment.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use evener::{
    SegmentId,
    client::Client,
    engine::{Segment, SegmentState, What, ask},
};
use rustix::process::Signal;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    process::change,
    timed_load::{Acknowledged, PROCESSOR, Record, TimedLoad, now_us, read},
};
use crate::harness::{MachineTime, Nodes, TimeShares};

/// How long the load runs before the first round, and how long the nodes may take for its last events.
const SETTLE: Duration = Duration::from_secs(2);
/// How long before and after a change events count for it: a node that is killed may have handled them just now.
const MARGIN: Duration = Duration::from_millis(150);
/// The pause between two questions about the owners.
const POLL: Duration = Duration::from_millis(100);
/// The length of a round without a change.
const UNDISTURBED: Duration = Duration::from_secs(1);
/// The length of a round on a busy machine.
const BUSY: Duration = Duration::from_secs(5);
/// How long the cluster may take to distribute its segments evenly.
const EVEN_MAX: Duration = Duration::from_secs(30);

/// What happens to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Scenario {
    /// Nothing.
    Undisturbed,
    /// A segment is moved to another node; measures the events of that segment.
    SegmentMoved,
    /// The events of all other segments during these moves.
    #[value(skip)]
    OtherSegments,
    /// Each node in turn is stopped with SIGTERM and restarted.
    RollingRestart,
    /// An owner other than the leader is killed.
    OwnerKilled,
    /// The leader, which also owns segments, is killed.
    LeaderKilled,
    /// An owner other than the leader is frozen by SIGSTOP: its sockets stay open, as if its link were cut.
    OwnerFrozen,
    /// The leader is frozen.
    LeaderFrozen,
    /// Other threads use all CPU time for five seconds. No segment should change its owner.
    MachineBusy,
}

impl Scenario {
    /// Planned changes of owners.
    pub(crate) const PLANNED: [Self; 3] = [Self::Undisturbed, Self::SegmentMoved, Self::RollingRestart];
}

/// The measurements of one scenario.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct TakeoverRow {
    /// What happened.
    pub scenario: Scenario,
    /// How often.
    pub rounds: usize,
    /// The median latency of all events in these rounds, in milliseconds.
    pub p50_ms: f64,
    /// The latency that only 1 % of these events exceed.
    pub p99_ms: f64,
    /// The median over the rounds of the slowest event.
    pub slowest_p50_ms: f64,
    /// The slowest event of the round that only 1 % of the rounds exceed.
    pub slowest_p99_ms: f64,
    /// The slowest event of all rounds.
    pub slowest_ms: f64,
    /// The longest time until an append was acknowledged.
    pub slowest_append_ms: f64,
    /// The baseline of `p99_ms`: by how much the thread of the load woke up late. A machine with a quota of processor
    /// time pauses all its processes.
    pub late_p99_ms: f64,
    /// Segments whose claim has changed in a round, of all rounds together.
    pub claims_changed: usize,
    /// Events that were handled more than once.
    pub handled_again: usize,
}

/// All scenarios of a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct TakeoverResults {
    /// The measurements.
    pub rows: Vec<TakeoverRow>,
    /// How busy the machine was meanwhile.
    #[serde(flatten)]
    pub machine: TimeShares,
}

/// The time around a change, in microseconds since 1970.
struct Window {
    scenario: Scenario,
    begin: u64,
    end: u64,
    /// The segment that was moved, if one was.
    moved: Option<u32>,
    /// The segments whose claims have changed.
    changed: Vec<u32>,
}

/// Runs each of these scenarios `rounds` times on running nodes, whose handlers write into `records`.
pub(super) async fn measure(
    nodes: &mut Nodes,
    records: &Path,
    scenarios: &[Scenario],
    rounds: usize,
) -> Result<TakeoverResults, String> {
    let client = connect(nodes, None)?;
    let mut before = wait_even(&client, 3).await?;
    let (load, machine) = (TimedLoad::start(connect(nodes, None)?), MachineTime::start());
    sleep(SETTLE).await;
    let mut windows = Vec::new();
    for scenario in (0..rounds).flat_map(|_| scenarios.iter().copied()) {
        let (leader, begin) = (leader(&client).await?, now_us());
        sleep(MARGIN).await;
        let (down, moved) = disturb(nodes, &client, scenario, leader, &before).await?;
        sleep(MARGIN).await;
        let after = wait_even(&connect(nodes, down.as_deref())?, if down.is_some() { 2 } else { 3 }).await?;
        sleep(MARGIN).await;
        let changed = before.iter().zip(&after).filter(|(was, is)| was.epoch != is.epoch).map(|(was, _)| was.id);
        windows.push(Window { scenario, begin, end: now_us(), moved, changed: changed.collect() });
        before = after;
        if let Some(down) = down {
            nodes.signal(&down, Signal::CONT);
            nodes.restart(&down).await?;
            before = wait_even(&connect(nodes, Some(&down))?, 3).await?;
            wait_caught_up(&client).await?;
        }
    }
    sleep(SETTLE).await;
    let (acknowledged, machine) = (load.stop(), machine.shares());
    sleep(SETTLE).await;
    wait_caught_up(&client).await?;
    let events = join(acknowledged, read(records)?)?;
    let others = scenarios.contains(&Scenario::SegmentMoved).then_some(Scenario::OtherSegments);
    let scenarios: BTreeSet<_> = scenarios.iter().copied().chain(others).collect();
    let rows = scenarios.into_iter().map(|scenario| row(scenario, &windows, &events)).collect();
    Ok(TakeoverResults { rows, machine })
}

/// Returns a client of all nodes but one that is down.
fn connect(nodes: &Nodes, down: Option<&str>) -> Result<Client, String> {
    let urls = nodes.each_url().into_iter().filter(|(name, _)| Some(name.as_str()) != down).map(|(_, url)| url);
    Client::connect(&urls.collect::<Vec<_>>().join(",")).map_err(|error| error.to_string())
}

/// Changes the cluster; returns the node that is down then, or the segment that was moved.
async fn disturb(
    nodes: &mut Nodes,
    client: &Client,
    scenario: Scenario,
    leader: String,
    segments: &[Segment],
) -> Result<(Option<String>, Option<u32>), String> {
    let other = segments.iter().filter_map(|segment| segment.owner.clone()).find(|owner| *owner != leader);
    let other = other.ok_or("one node owns all segments")?;
    match scenario {
        Scenario::Undisturbed | Scenario::OtherSegments => sleep(UNDISTURBED).await,
        Scenario::MachineBusy => use_all_processors().await,
        Scenario::SegmentMoved => return Ok((None, Some(move_segment(client, segments).await?))),
        Scenario::RollingRestart => {
            for (name, _) in nodes.each_url() {
                nodes.stop_node(&name).await;
                nodes.restart(&name).await?;
                wait_even(&connect(nodes, Some(&name))?, 3).await?;
            }
        }
        Scenario::OwnerKilled | Scenario::LeaderKilled => {
            let down = if scenario == Scenario::LeaderKilled { leader } else { other };
            nodes.kill(&down);
            return Ok((Some(down), None));
        }
        Scenario::OwnerFrozen | Scenario::LeaderFrozen => {
            let down = if scenario == Scenario::LeaderFrozen { leader } else { other };
            nodes.signal(&down, Signal::STOP);
            return Ok((Some(down), None));
        }
    }
    Ok((None, None))
}

/// Moves a segment from the node with the most to one with the fewest, so that the balancer moves no other one.
async fn move_segment(client: &Client, segments: &[Segment]) -> Result<u32, String> {
    let share = |of: &&Segment| segments.iter().filter(|segment| segment.owner == of.owner).count();
    let moved = segments.iter().max_by_key(share).ok_or("there is no segment")?.id;
    let to = segments.iter().min_by_key(share).and_then(|segment| segment.owner.clone()).ok_or("there is no owner")?;
    change(client, What::Move(PROCESSOR.into(), SegmentId(moved), to)).await?;
    change(client, What::Unpin(PROCESSOR.into(), SegmentId(moved))).await?;
    Ok(moved)
}

async fn use_all_processors() {
    let until = Instant::now() + BUSY;
    for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
        std::thread::spawn(move || while Instant::now() < until {});
    }
    sleep(BUSY).await;
}

/// Returns each append with the record of its event, in the order in which they were due.
fn join(
    mut appends: Vec<Acknowledged>,
    mut records: BTreeMap<u64, Record>,
) -> Result<Vec<(Acknowledged, Record)>, String> {
    appends.sort_unstable_by_key(|append| append.due);
    let with_record = |append: Acknowledged| match records.remove(&append.number) {
        Some(record) => Ok((append, record)),
        None => Err(format!("event {} was acknowledged, but not handled", append.number)),
    };
    appends.into_iter().map(with_record).collect()
}

fn row(scenario: Scenario, windows: &[Window], events: &[(Acknowledged, Record)]) -> TakeoverRow {
    let others = scenario == Scenario::OtherSegments;
    let of = if others { Scenario::SegmentMoved } else { scenario };
    let (mut all, mut slowest, mut appends, mut late) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let (mut handled_again, mut claims_changed) = (0, 0);
    for Window { begin, end, moved, changed, .. } in windows.iter().filter(|window| window.scenario == of) {
        let is_part = |segment: u32| moved.is_none_or(|moved| (segment == moved) != others);
        let [begin, end] = [begin, end].map(|time| events.partition_point(|(append, _)| append.due < *time));
        let within = events[begin..end].iter().filter(|(_, record)| is_part(record.segment));
        let first = within.clone().filter_map(|(_, record)| record.latencies.iter().min().copied());
        slowest.extend(first.clone().max());
        all.extend(first);
        late.extend(within.clone().map(|(append, _)| append.late));
        appends.extend(within.clone().map(|(append, _)| append.latency).max());
        handled_again += within.filter(|(_, record)| record.latencies.len() > 1).count();
        claims_changed += changed.iter().filter(|segment| is_part(**segment)).count();
    }
    TakeoverRow {
        scenario,
        rounds: slowest.len(),
        p50_ms: percentile_ms(&mut all, 50),
        p99_ms: percentile_ms(&mut all, 99),
        slowest_p50_ms: percentile_ms(&mut slowest, 50),
        slowest_p99_ms: percentile_ms(&mut slowest, 99),
        slowest_ms: percentile_ms(&mut slowest, 100),
        late_p99_ms: percentile_ms(&mut late, 99),
        slowest_append_ms: percentile_ms(&mut appends, 100),
        claims_changed,
        handled_again,
    }
}

/// Returns a percentile of microseconds in milliseconds, by the nearest rank.
fn percentile_ms(times: &mut [u64], percent: usize) -> f64 {
    times.sort_unstable();
    let time = times.get((times.len() * percent).div_ceil(100).saturating_sub(1));
    time.map_or(0.0, |time| (*time as f64 / 10.0).round() / 100.0)
}

/// Waits until all events are handled that are stored now.
async fn wait_caught_up(client: &Client) -> Result<(), String> {
    let head = client.head(Default::default(), Default::default()).await.map_err(|error| error.to_string())?;
    let begun = Instant::now();
    while segments(client).await?.iter().any(|segment| segment.token < head.0) {
        if begun.elapsed() > EVEN_MAX {
            return Err(format!("the events were not handled within {EVEN_MAX:?}"));
        }
        sleep(POLL).await;
    }
    Ok(())
}

/// Waits until this many nodes own all segments and their numbers differ by at most one; returns the segments.
async fn wait_even(client: &Client, nodes: usize) -> Result<Vec<Segment>, String> {
    let begun = Instant::now();
    loop {
        let mut counts = BTreeMap::<String, usize>::new();
        let segments = segments(client).await?;
        let states: BTreeSet<_> = segments.iter().map(|segment| segment.state).collect();
        for owner in segments.iter().filter_map(|segment| segment.owner.clone()) {
            *counts.entry(owner).or_default() += 1;
        }
        let (most, fewest) = (counts.values().max().copied(), counts.values().min().copied());
        let even = counts.len() == nodes && most.zip(fewest).is_some_and(|(most, fewest)| most - fewest <= 1);
        if even && !states.contains(&SegmentState::Moving) && !states.contains(&SegmentState::Unowned) {
            return Ok(segments);
        }
        if begun.elapsed() > EVEN_MAX {
            return Err(format!("the segments were not evenly distributed within {EVEN_MAX:?}: {counts:?}"));
        }
        sleep(POLL).await;
    }
}

async fn segments(client: &Client) -> Result<Vec<Segment>, String> {
    Ok(client.get(ask::Processor(PROCESSOR.into())).await.map_err(|error| error.to_string())?.segments)
}

async fn leader(client: &Client) -> Result<String, String> {
    let cluster = client.get(ask::ClusterStatus).await.map_err(|error| error.to_string())?;
    cluster.leader.ok_or_else(|| "the cluster has no leader".into())
}
