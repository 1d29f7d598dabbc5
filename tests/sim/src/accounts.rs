//! The oracle of the timeline: a node that it calls cut off has kept its process, and one that has kept its process has
//! not crashed.

use std::{collections::BTreeMap, time::Duration};

use evener_core::{
    common::{FeatureLevel, LogIndex},
    status::timeline::{Happening, MemberChange, Timeline},
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::sim_cluster::SimCluster;
use crate::oracle::Violation;

const INTERVAL: Duration = Duration::from_millis(500);
/// The time for which a session must have lasted, so that its node has surely told the log about the previous one.
const TELLING_TIME: Duration = Duration::from_secs(8);

/// A session that a process was seen to hold.
struct Held {
    /// The number of the process.
    process: usize,
    /// When it was first and last seen, while the log could record corrections.
    seen: Option<(Instant, Instant)>,
}

/// Checks the timelines of all nodes, until it is dropped.
pub(super) async fn observe(cluster: SimCluster) {
    let (mut processes, mut sessions) = (BTreeMap::<String, (usize, CancellationToken)>::new(), BTreeMap::new());
    let mut can_correct = false;
    for nth in 0..usize::MAX {
        sleep(INTERVAL).await;
        processes.retain(|_, (_, killed)| !killed.is_cancelled());
        let (members, could_correct) = (cluster.members(), can_correct);
        can_correct = members.iter().all(|(_, it)| it.cluster.state().level >= FeatureLevel::SAFE_DEFAULTS)
            && !members.is_empty();
        for (machine, process) in members {
            let number = processes.entry(machine.name.clone()).or_insert((nth, process.killed.clone())).0;
            let (session, state) = (*process.cluster.session().borrow(), process.cluster.state());
            let Some(live) = state.sessions.get(&process.cluster.me()).filter(|live| Some(live.session) == session)
            else {
                continue;
            };
            let now = Instant::now();
            let new = || Held { process: number, seen: could_correct.then_some((now, now)) };
            let held = sessions.entry((machine.name.clone(), live.since)).or_insert_with(new);
            held.seen.iter_mut().for_each(|(_, last)| *last = now);
            cluster.monitor.report(check(&state.timeline, &machine.name, live.since, &sessions));
        }
    }
}

/// Checks what a node's timeline says about the end of the session before its present one.
fn check(
    timeline: &Timeline,
    node: &str,
    since: LogIndex,
    sessions: &BTreeMap<(String, LogIndex), Held>,
) -> Option<Violation> {
    let own = timeline.records.iter().filter_map(|record| match &record.what {
        Happening::Member(name, change) if name == node => Some((record.index, *change)),
        _ => None,
    });
    let [.., (earlier, MemberChange::Started), (_, end), (later, MemberChange::Started)] = own.collect::<Vec<_>>()[..]
    else {
        return None;
    };
    let (before, now) = (sessions.get(&(node.to_owned(), earlier))?, sessions.get(&(node.to_owned(), later))?);
    let has_told = now.seen.is_some_and(|(first, last)| last - first > TELLING_TIME);
    let what = match end {
        _ if later != since => return None,
        MemberChange::CutOff if before.process != now.process => "was only cut off, but its process has ended",
        MemberChange::Lost if before.process == now.process && has_told => "has crashed, but its process still runs",
        _ => return None,
    };
    Some(Violation { promise: "timeline", what: format!("the timeline says before entry {later} that {node} {what}") })
}
