//! The verdict and the overview, from this node's state and the reports of the members. Neither needs a leader.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use evener_api::internal::Answer;
use evener_cluster::SearchPhase;
use evener_core::{
    access::Authority,
    common::{NodeId, Timestamp},
    erasure::retention::Hold,
    membership::voters::may_lose,
    status::health::{self, Assessment, Code, Facts, MemberFacts, Severity},
};
use tokio::time::timeout;

use super::{bridges, facts, sampler::own_contexts};
use crate::{
    api::{
        Cluster, Finding, GetHealth, GetOverview, Health, ListSettings, Member, NodeSettings, NodeSummary, Overview,
        Processor, ProcessorSummary,
    },
    engine::{
        applications,
        cluster::node_status::{cluster_of, reports},
        local::{ANSWER_WAIT, Engine, peers::Report},
        processors::lag,
    },
    error::ApiError,
    metrics::activity::total,
};

/// Returns the status of the cluster as this node sees it.
pub(in crate::engine) async fn cluster(engine: &Engine) -> Cluster {
    let reports = reports(engine).await;
    let bridges = bridges::list(engine, &reports).await;
    let workers_balanced = crate::engine::cluster::worker_shares::balanced(engine, &reports);
    Cluster { bridges, workers_balanced, ..cluster_of(engine, &reports) }
}

impl Answer<GetHealth> for Engine {
    async fn answer(&self, _: &GetHealth) -> Result<Health, ApiError> {
        Ok(overview(self).await.health)
    }
}

impl Answer<GetOverview> for Engine {
    async fn answer(&self, _: &GetOverview) -> Result<Overview, ApiError> {
        Ok(overview(self).await)
    }
}

impl Answer<ListSettings> for Engine {
    async fn answer(&self, _: &ListSettings) -> Result<NodeSettings, ApiError> {
        let reports = reports(self).await.into_values();
        Ok(reports.map(|it| (it.status.node.clone(), it.details.settings.clone())).collect())
    }
}

async fn overview(engine: &Engine) -> Overview {
    // A member that has given up its session, as with a full disk, still tells why.
    let (mut reports, monitor) = (reports(engine).await, engine.monitor());
    reports.extend(engine.status_of(|state, node| !state.sessions.contains_key(&node)).await);
    let of_applications = applications::processors(engine).await;
    let owners = engine.reported_by_owners(None).await;
    let mut processors = lag::processors(engine, &owners).await;
    let (first_event, now) = (first_event(engine).await, engine.cluster().wall_time());
    let backups = reports.values().filter_map(|it| it.details.last_backup).collect();
    let last_backup = monitor.last_backup.merge(backups, now).await;
    let status = cluster_of(engine, &reports);
    let bridges = bridges::list(engine, &reports).await;
    let (mut members, mut nodes) = (Vec::new(), Vec::new());
    for Member { name, id, role, peer, http, alive, segments, .. } in status.members {
        let (report, zone) = (reports.get(&NodeId(id)), status.zones.get(&name).cloned());
        let (votes, node) = (role != "learner", report.map(|report| facts::of_node(report, now)));
        // Sessions neither begin nor end without a leader.
        let is_alive = if status.trouble.is_some() { node.is_some() } else { alive };
        let is_embedded = engine.cluster().state().embeds_handlers(NodeId(id));
        let member = MemberFacts {
            name: name.clone(),
            http: http.clone(),
            peer,
            zone: zone.clone(),
            votes,
            is_alive,
            is_embedded,
            node,
        };
        let vitals = report.map(|it| it.details.vitals.clone());
        let (alive, drained) = (member.is_up(), status.drained.contains(&name));
        nodes.push(NodeSummary { name, role, http, alive, drained, segments, zone, vitals });
        members.push(member);
    }
    let up = members.iter().filter(|member| member.votes && member.is_up()).count() as u64;
    let ((retaining, held), unswept) = (retaining(engine).await, unswept(engine, &members));
    let (undecided, timers) = (crate::engine::change::added::undecided(engine).await, engine.timer_summary());
    let needs_invitation = engine.cluster().state().access.authority.and_then(Authority::own).is_some();
    let facts = Facts {
        storage: engine.storage_facts(&nodes),
        trouble: status.trouble,
        needs_invitation,
        undecided,
        unswept,
        retaining,
        held,
        overdue: engine.overdue_timers(),
        has_paused_timers: timers.paused,
        clock_step: engine.cluster().clock_step(),
        kept_stubs: kept_stubs(engine),
        log_ahead: engine.cluster().log_time_ahead(),
        members,
        processors: processors.iter().map(|it| facts::of_processor(engine, it, &owners)).collect(),
        bridges: bridges.iter().map(bridges::facts).collect(),
        backup_age: last_backup.map(|time| now.since(Timestamp(time))),
        log_age: first_event.map(|time| now.since(time)),
    };
    let calls = reports.values().flat_map(|it| &it.details.gateway.refused_calls).collect();
    let found = applications::all_findings(&of_applications, &calls, &monitor.thresholds());
    let assessment = health::assess(&facts, &monitor.thresholds(), found);
    processors.extend(of_applications.into_iter().map(|(_, shown)| shown));
    Overview {
        cluster: status.cluster,
        node: engine.cluster().name().into(),
        leader: status.leader,
        head: status.head,
        voters: status.voters,
        may_lose: status.may_lose.min(may_lose(status.voters, up)),
        processors: summaries(engine, &reports, processors, &assessment),
        health: shown(assessment),
        last_backup,
        nodes,
        workers: status.workers,
        bridges,
        timers,
        samples: monitor.samples(),
    }
}

/// Returns the members that are down and whose files may have erased bytes.
fn unswept(engine: &Engine, members: &[MemberFacts]) -> Vec<String> {
    let state = engine.cluster().state();
    let nodes = state.storage.erasures.last().map(|last| state.unswept(last)).unwrap_or_default();
    let is_down = |name: &String| members.iter().any(|member| member.name == *name && !member.is_up());
    nodes.into_iter().map(|node| state.name_of(node)).filter(is_down).collect()
}

/// Returns the contexts in which a live process keeps stubs from being dropped, each with the oldest one's stream.
fn kept_stubs(engine: &Engine) -> Vec<(String, String)> {
    let spared = engine.cluster().with_state(|state, _| {
        let dropping = state.processes.iter().filter(|(id, _)| state.safeguards.compaction.contexts.contains(id));
        Vec::from_iter(dropping.map(|(id, live)| (state.context_name(*id), live.spared.clone())))
    });
    let oldest =
        spared.iter().filter_map(|(context, all)| Some((context, all.iter().min_by_key(|(_, from)| **from)?.0)));
    oldest.map(|(context, stream)| (context.clone(), stream.to_string())).collect()
}

/// Returns the processors that keep expired events from being erased, and the contexts whose retention is held.
async fn retaining(engine: &Engine) -> (Vec<String>, Vec<(String, Hold)>) {
    let (periods, mut names, mut held) = (engine.cluster().state().storage.retention.clone(), Vec::new(), Vec::new());
    let collecting = async {
        for (context, ms) in periods {
            let Ok(expiry) = engine.cluster().expiry(context, Duration::from_millis(ms)).await else { continue };
            names.extend(expiry.waits_for);
            held.extend(expiry.hold.map(|hold| (engine.cluster().state().context_name(context), hold)));
        }
    };
    let _ = timeout(ANSWER_WAIT / 4, collecting).await;
    names.sort();
    names.dedup();
    (names, held)
}

/// Returns the verdict of a node that does not know its cluster yet.
pub(in crate::engine) fn while_starting() -> Health {
    let message = "This node is still starting, and its log says what it waits for. Start the voters that are down. \
                   Only as a last resort, if a majority is lost for good, see `evener restore --help`.";
    let code = Code::NoLeader;
    let finding = health::Finding::new(code, "cluster", message, "evener wait ready");
    shown(Assessment { verdict: code.severity(), summary: "This node is starting.".into(), findings: vec![finding] })
}

fn shown(Assessment { verdict, summary, findings }: Assessment) -> Health {
    let finding = |it: health::Finding| Finding {
        code: it.code.name().into(),
        severity: it.code.severity().name().into(),
        subject: it.subject(),
        count: it.subjects.len() as u64,
        message: it.message,
        remedy: it.remedy,
        last_resort: it.last_resort,
        blame: it.blame.map(|blame| blame.name().into()),
        detail: it.detail,
    };
    Health { verdict: verdict.name().into(), summary, findings: findings.into_iter().map(finding).collect() }
}

/// Returns one row for each processor, the worst first.
fn summaries(
    engine: &Engine,
    reports: &BTreeMap<NodeId, Arc<Report>>,
    mut processors: Vec<Processor>,
    assessment: &Assessment,
) -> Vec<ProcessorSummary> {
    let verdict = |processor: &Processor| {
        let subject = format!("processor/{}", processor.name);
        let worst = assessment.findings.iter().find(|it| it.code == Code::NoLeader || it.subjects.contains(&subject));
        worst.map_or(Severity::Ok, |finding| finding.code.severity())
    };
    processors.sort_by_cached_key(|processor| Reverse((verdict(processor), processor.set_aside.sequences)));
    let (now, state) = (engine.cluster().log_time(), engine.cluster().state());
    let all_rates = || reports.values().flat_map(|it| &it.details.rates);
    let summary = |processor: Processor| {
        let known = state.processor(&processor.name);
        let rates = all_rates().filter(|(id, _)| known.is_some_and(|it| it.id.0 == *id)).map(|(_, rates)| *rates);
        let set_aside = known.into_iter().flat_map(|known| known.failed().map(move |(_, it)| (known, it)));
        let failing =
            set_aside.map(|(known, it)| facts::failing_time(engine, known, it, now)).max().unwrap_or_default();
        let (segments, mut owners) = (&processor.segments, BTreeMap::new());
        segments.iter().filter_map(|it| it.owner.clone()).for_each(|owner| *owners.entry(owner).or_default() += 1);
        let lag_events = segments.iter().map(|segment| segment.lag_events).sum();
        let lag_seconds = segments.iter().map(|segment| segment.lag_seconds).fold(0.0, f64::max);
        ProcessorSummary {
            verdict: verdict(&processor).name().into(),
            segments: segments.len() as u64,
            owners,
            lag_events,
            lag_seconds,
            unhandled_events: lag_events + processor.set_aside.letters,
            unhandled_seconds: lag_seconds.max(failing.as_secs_f64()),
            rates: total(rates),
            name: processor.name,
            state: processor.state,
            display_state: processor.display_state,
            eta_seconds: processor.eta_seconds,
            limit: processor.limit,
            set_aside: processor.set_aside,
        }
    };
    processors.into_iter().map(summary).collect()
}

/// Returns when the first event of an application was stored.
async fn first_event(engine: &Engine) -> Option<Timestamp> {
    let known = &engine.monitor().first_event;
    if let Some(time) = known.get() {
        return Some(*time);
    }
    let contexts: Vec<_> = own_contexts(&engine.cluster().state()).collect();
    let search = engine.cluster().search(SearchPhase::Start, move |events| {
        contexts
            .into_iter()
            .filter_map(|context| Some(events.get(context, events.first(context)).ok()??.recorded))
            .min()
    });
    let time = timeout(ANSWER_WAIT / 4, search).await.ok()?.ok()??;
    Some(*known.get_or_init(|| time))
}
