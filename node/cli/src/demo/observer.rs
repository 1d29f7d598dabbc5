//! The observer: polls the cluster from outside, and records the owners of the segments over time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde::Serialize;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, timeout},
};

use super::PROCESSOR;
use evener::{
    client::Client,
    engine::{Cluster, Processor, ask},
};

/// How often the cluster is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The state of the cluster at the last poll.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshot {
    /// The leader.
    pub leader: Option<String>,
    /// The names of the members.
    pub members: Vec<String>,
    /// The position of the next event.
    pub head: u64,
    /// Each segment's owner and token.
    pub segments: BTreeMap<u32, (Option<String>, u64)>,
    /// The number of dead letters set aside.
    pub letters: u64,
}

/// The observations of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    /// Changes of owner.
    pub moves: u64,
    /// The greatest difference between two nodes' numbers of segments, sampled before kills and at the end.
    pub spread_max: u64,
    /// The time from each kill until every segment had a running owner, in milliseconds.
    pub takeovers_ms: Vec<u64>,
    /// When nodes were killed, in milliseconds after the start.
    pub kills_ms: Vec<u64>,
    /// The rates of the slow handler, if they were measured.
    pub join_handled_per_s: Option<JoinRates>,
    /// The steps of the story that were completed.
    pub steps: Vec<&'static str>,
}

/// The events that the slow handler handled per second, before and after a node joined.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct JoinRates {
    pub before: u64,
    pub after: u64,
}

/// A running observer.
pub(super) struct Observer {
    start: Instant,
    seen: watch::Receiver<Snapshot>,
    state: Arc<Mutex<State>>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct State {
    observed: Observed,
    owners: BTreeMap<u32, String>,
    /// The node killed last, and when, until all its segments have another owner.
    killed: Option<(String, Instant)>,
}

impl Snapshot {
    /// Returns the number of segments of each member.
    pub(super) fn counts(&self) -> BTreeMap<&str, u64> {
        let mut counts: BTreeMap<&str, u64> = self.members.iter().map(|name| (name.as_str(), 0)).collect();
        for owner in self.segments.values().filter_map(|(owner, _)| owner.as_deref()) {
            *counts.entry(owner).or_default() += 1;
        }
        counts
    }

    /// Returns the node with the most segments.
    pub(super) fn busiest(&self) -> Option<String> {
        self.counts().into_iter().max_by_key(|(_, count)| *count).map(|(name, _)| name.to_owned())
    }

    /// Returns the difference between the most and the fewest segments of a member.
    fn spread(&self) -> u64 {
        let counts = self.counts();
        counts.values().max().zip(counts.values().min()).map_or(0, |(most, fewest)| most - fewest)
    }

    /// Returns whether every segment has an owner, and every member has at least half of an equal share. Segments
    /// that have moved by load stay there for minutes, so the shares need not become equal.
    pub(super) fn is_even(&self) -> bool {
        let (counts, all) = (self.counts(), self.segments.len() as u64);
        let is_owned = all > 0 && self.segments.values().all(|(owner, _)| owner.is_some());
        is_owned && counts.values().all(|&count| 2 * count * counts.len() as u64 >= all)
    }

    /// Returns a number that grows while events are handled.
    fn progress(&self) -> u64 {
        self.segments.values().map(|(_, token)| token).sum::<u64>().saturating_sub(self.letters)
    }
}

impl Observer {
    /// Starts polling. Times are measured from `start`.
    pub(super) fn start(client: Client, start: Instant) -> Self {
        let state = Arc::<Mutex<State>>::default();
        let (sender, seen) = watch::channel(Snapshot::default());
        let task = tokio::spawn(poll(client.with_retry_time(Duration::from_secs(2)), state.clone(), sender));
        Self { start, seen, state, task }
    }

    /// The state of the cluster at the last poll.
    pub(super) fn now(&self) -> Snapshot {
        self.seen.borrow().clone()
    }

    /// Records that this node is killed now.
    pub(super) fn killed(&self, name: &str) {
        let mut state = self.state.lock();
        state.observed.kills_ms.push(millis(self.start.elapsed()));
        state.killed = Some((name.into(), Instant::now()));
    }

    /// Records that a step of the story was completed.
    pub(super) fn completed(&self, step: &'static str) {
        self.state.lock().observed.steps.push(step);
    }

    /// Records the rates before and after a node joined.
    pub(super) fn joined(&self, rates: JoinRates) {
        self.state.lock().observed.join_handled_per_s = Some(rates);
    }

    /// Records the current spread. How fast the segments even out depends on the machine, and is not a promise.
    pub(super) fn sample_spread(&self) {
        let spread_max = &mut self.state.lock().observed.spread_max;
        *spread_max = self.seen.borrow().spread().max(*spread_max);
    }

    /// Waits until the segments are evenly distributed, but no longer than this.
    pub(super) async fn wait_even(&self, wait: Duration) {
        drop(timeout(wait, self.seen.clone().wait_for(Snapshot::is_even)).await);
    }

    /// Waits until all stored events are handled, and fails after `wait` without progress. `stored` is the least number
    /// of events that the log has now: a status from before the last append does not count.
    pub(super) async fn wait_caught_up(&self, wait: Duration, stored: u64) -> Result<(), String> {
        let is_done = |seen: &Snapshot| {
            let has_passed = seen.segments.values().all(|(_, token)| *token == seen.head);
            seen.head >= stored && !seen.segments.is_empty() && seen.letters == 0 && has_passed
        };
        let mut seen = self.seen.clone();
        loop {
            let before = self.now().progress();
            if timeout(wait, seen.wait_for(is_done)).await.is_ok() {
                return Ok(());
            } else if self.now().progress() == before {
                return Err(format!("no event was handled for {} s; last seen: {:?}", wait.as_secs(), self.now()));
            }
        }
    }

    /// Stops polling, and returns the observations.
    pub(super) async fn end(self) -> Observed {
        self.sample_spread();
        self.task.abort();
        let _ = self.task.await;
        let state = self.state.lock();
        state.observed.clone()
    }
}

async fn poll(client: Client, state: Arc<Mutex<State>>, sender: watch::Sender<Snapshot>) {
    loop {
        if let Ok(processor) = client.get(ask::Processor(PROCESSOR.into())).await
            && let Ok(cluster) = client.get(ask::ClusterStatus).await
        {
            let seen = seen(&processor, &cluster);
            record(&mut state.lock(), &seen);
            if sender.send(seen).is_err() {
                return;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn seen(processor: &Processor, cluster: &Cluster) -> Snapshot {
    let segments = processor.segments.iter().map(|segment| (segment.id, (segment.owner.clone(), segment.token)));
    Snapshot {
        leader: cluster.leader.clone(),
        members: cluster.members.iter().map(|member| member.name.clone()).collect(),
        head: processor.head,
        segments: segments.collect(),
        letters: processor.set_aside.letters,
    }
}

fn record(state: &mut State, seen: &Snapshot) {
    for (id, (owner, _)) in &seen.segments {
        let Some(owner) = owner else { continue };
        if let Some(before) = state.owners.insert(*id, owner.clone())
            && before != *owner
        {
            state.observed.moves += 1;
        }
    }
    if let Some((name, at)) = &state.killed
        && seen.segments.values().all(|(owner, _)| owner.as_ref().is_some_and(|owner| owner != name))
    {
        let took = millis(at.elapsed());
        state.observed.takeovers_ms.push(took);
        state.killed = None;
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_even_after_moves_by_load_but_not_while_a_node_lacks_its_share() {
        let is_even = |shares: &[usize]| {
            let members: Vec<_> = (0..shares.len()).map(|nth| format!("n{nth}")).collect();
            let owners = members.iter().zip(shares).flat_map(|(name, share)| vec![(Some(name.clone()), 0); *share]);
            let segments = (0_u32..).zip(owners).collect();
            Snapshot { members, segments, ..Snapshot::default() }.is_even()
        };
        assert!(is_even(&[5, 5, 6]) && is_even(&[40, 36, 36, 16]));
        assert!(!is_even(&[8, 8, 0]) && !is_even(&[41, 36, 36, 15]) && !is_even(&[0, 0, 0]));
    }
}
