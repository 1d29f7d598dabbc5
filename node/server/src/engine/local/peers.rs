//! The status of other members: their progress and their stalled segments. It is requested on demand, with a short
//! timeout, and cached briefly, so that many requests cost the members no more than one. A member that does not answer
//! is omitted, and only the replicated state about it is shown.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use evener_api::internal::{Blocker, Suspicion};
use evener_cluster::{Cluster, status::STATUS_BYTES_MAX};
use evener_core::common::{NodeId, SessionId};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::{sync::Mutex, time::Instant};

use super::bridge_reports::Heard;
use crate::{
    api::{NodeActors, Rates, Status, Vitals, Worker},
    engine::gateway::GatewayReport,
};

/// Time for which a status is cached: the page's refresh interval.
const REMEMBERED: Duration = Duration::from_secs(1);
/// The longest wait for an answer. A healthy member needs a few milliseconds.
const ANSWER_WAIT: Duration = Duration::from_millis(500);

/// What a member tells the others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    pub status: Status,
    pub details: Details,
}

/// What a member reports beyond its status.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Details {
    pub vitals: Vitals,
    pub is_full: bool,
    pub would_bootstrap: bool,
    /// The absolute path of its data directory.
    pub data: String,
    pub directory: Option<u64>,
    pub last_backup: Option<u64>,
    pub workers: Vec<Worker>,
    /// The workers that get events and their numbers of segments, by the number of their processor.
    pub shares: Vec<(u32, evener_core::balance::Quotas)>,
    pub bridges: Vec<Heard>,
    pub gateway: GatewayReport,
    pub actors: NodeActors,
    /// What its handlers have just done, by the number of their processor.
    pub rates: Vec<(u32, Rates)>,
    /// What it and its workers do, by the number of their processor.
    pub usage: Vec<(u32, Vec<evener_core::status::bottleneck::Usage>)>,
    /// What blocks its claims, by their epochs.
    pub blockers: Vec<(u64, Blocker)>,
    pub suspicions: Vec<Suspicion>,
    pub settings: BTreeMap<String, String>,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct Peers {
    answers: Mutex<BTreeMap<NodeId, Answer>>,
}

/// The last status of a member, if it answered.
#[derive(Debug)]
struct Answer {
    at: Instant,
    /// The member's session before the request. The answer says nothing about a later process.
    session: Option<SessionId>,
    status: Option<Arc<Report>>,
}

impl Answer {
    async fn of(cluster: &Cluster, member: NodeId) -> Self {
        let session = session_of(cluster, member);
        let status = status(cluster, member).await.map(Arc::new);
        Self { at: Instant::now(), session, status }
    }
}

fn session_of(cluster: &Cluster, member: NodeId) -> Option<SessionId> {
    cluster.state().sessions.get(&member).map(|live| live.session)
}

impl Peers {
    /// Requests the status of a member now, and caches it unless others are being requested.
    pub(super) async fn refresh(&self, cluster: &Cluster, member: NodeId) -> Option<Arc<Report>> {
        let answer = Answer::of(cluster, member).await;
        let report = answer.status.clone()?;
        if let Ok(mut answers) = self.answers.try_lock() {
            answers.insert(member, answer);
        }
        Some(report)
    }

    /// Returns the status of these members.
    pub(crate) async fn ask(&self, cluster: &Cluster, members: Vec<NodeId>) -> BTreeMap<NodeId, Arc<Report>> {
        // Requests that arrive meanwhile wait for the same answers.
        let mut answers = self.answers.lock().await;
        let now = Instant::now();
        answers.retain(|node, it| now.duration_since(it.at) < REMEMBERED && it.session == session_of(cluster, *node));
        // A report from before an erasure may quote its events.
        let round = cluster.state().storage.round;
        answers.retain(|_, answer| answer.status.as_ref().is_none_or(|report| report.status.applied >= round.0));
        let unknown = members.iter().copied().filter(|node| !answers.contains_key(node));
        let asked = join_all(unknown.map(async |node| (node, Answer::of(cluster, node).await))).await;
        answers.extend(asked);
        members.into_iter().filter_map(|node| Some((node, answers.get(&node)?.status.clone()?))).collect()
    }
}

/// Requests the status of a member; `None` if it does not answer, or its answer is malformed.
pub(in crate::engine) async fn status(cluster: &Cluster, node: NodeId) -> Option<Report> {
    read(&cluster.member_status(node, ANSWER_WAIT).await.ok()?)
}

/// Parses a status that [`write`] of this or another version has encoded.
pub(crate) fn read(status: &[u8]) -> Option<Report> {
    serde_json::from_slice(status).ok()
}

/// Encodes a report for another member. If it exceeds the limit, its lists are shortened: otherwise nothing would be
/// shown.
pub(crate) fn write(mut report: Report) -> Bytes {
    fn halve<T>(list: &mut Vec<T>) -> u64 {
        list.drain(list.len() / 2..).len() as u64
    }
    report.status.actors.clear();
    loop {
        let json = serde_json::to_vec(&report).expect("a report is plain values");
        if json.len() <= STATUS_BYTES_MAX {
            return json.into();
        }
        // The processors that are behind are the last to lose their usage.
        report.details.usage.sort_by_key(|(_, places)| places.iter().all(|place| place.backlog == 0));
        let mut dropped = halve(&mut report.status.standstills);
        if dropped == 0 {
            let Details { workers, shares, actors, gateway, blockers, bridges, usage, .. } = &mut report.details;
            dropped = actors.actors.as_mut().map_or(0, halve);
            actors.omitted += dropped;
            dropped += halve(workers) + halve(blockers) + halve(usage);
            if dropped == 0 {
                dropped = halve(&mut gateway.processors) + halve(bridges) + halve(shares);
            }
        }
        if dropped == 0 {
            return json.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        engine::{
            cluster::node_status,
            tests::{alone, joined},
        },
        status::{ActorStatus, LocalStall},
    };

    fn read(bytes: &[u8]) -> Option<Status> {
        super::read(bytes).map(|report| report.status)
    }

    fn write(status: Status) -> Bytes {
        super::write(Report { status, details: Details::default() })
    }

    fn stall(segment: u32) -> LocalStall {
        LocalStall { processor: "p".into(), segment, ..LocalStall::default() }
    }

    #[tokio::test]
    async fn p10_the_status_for_a_member_has_only_what_it_uses_and_fits_the_limit() {
        let engine = alone().await;
        engine.board().publish(ActorStatus { name: "p/3".into(), ..ActorStatus::default() });
        engine.board().set_stalls("p/3", vec![stall(3)]);
        let status = node_status::status(&engine);
        let sent = read(&write(status.clone())).unwrap();
        assert_eq!((status.actors.len(), sent.actors.len()), (1, 0));
        assert_eq!(sent, Status { actors: Vec::new(), ..status.clone() });

        let many = Status { standstills: (0..100_000).map(stall).collect(), ..status };
        let written = write(many.clone());
        let kept = read(&written).unwrap().standstills;
        assert!((STATUS_BYTES_MAX / 2 - 1_000..=STATUS_BYTES_MAX).contains(&written.len()), "{}", written.len());
        assert_eq!(kept[..], many.standstills[..kept.len()]);
    }

    /// The encoding of this version, which other versions must read while a cluster is upgraded.
    #[test]
    fn a_golden_status_is_read() {
        let golden = r#"{"node":"n2","version":"0.1.0","uptime_s":7,"role":"follower","term":3,"leader":"n1","head":5,
            "applied":9,"durable":9,"disk":{"free_bytes":1,"total_bytes":2,"reserve_bytes":0,"log_bytes":1,
            "damaged_chunks":0,"appends_refused":null},"state_hash":{"index":9,"hash":"00000000000000ff"},
            "log_ahead_ms":0,"actors":[],
            "standstills":[{"processor":"p","segment":3,"epoch":4,"state":"flooded","reason":"r","retry_at":8}],
            "segments_wanted":[{"processor":"p","stored":4,"wanted":5}],"details":{"older_backup":null,
            "blockers":[]}}"#;
        let status = read(golden.as_bytes()).unwrap();
        assert_eq!((status.node.as_str(), status.applied, status.standstills[0].epoch), ("n2", 9, 4));
        let written = String::from_utf8(write(status).into()).unwrap();
        let compact = golden.split_whitespace().collect::<String>();
        assert_eq!(written.split(r#""details""#).next(), compact.split(r#""details""#).next());
        assert!(read(b"").is_none() && read(b"{}").is_none());
    }

    #[tokio::test]
    async fn a_member_reports_its_progress_and_stalls() {
        let (engine, other) = joined().await;
        let node = other.cluster().me();
        other.board().set_stalls("p/3", vec![stall(3)]);
        let peers = Peers::default();
        let members = vec![node, NodeId(9)];
        let answers = peers.ask(engine.cluster(), members.clone()).await;
        assert_eq!(answers.keys().collect::<Vec<_>>(), [&node], "a member that does not answer is left out");
        assert_eq!(answers[&node].status.standstills, [stall(3)]);
        assert!(answers[&node].status.applied > 0);
        other.board().remove("p/3");
        let again = peers.ask(engine.cluster(), members).await;
        assert_eq!(again[&node].status.standstills.len(), 1, "it is cached briefly");
    }
}
