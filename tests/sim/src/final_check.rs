//! The checks at the end of a run: the observations of clients and handlers against the contents of the nodes.

use std::{collections::BTreeMap, time::Duration};

use evener_core::{
    common::{ContextId, Position},
    processor::{Definition, OnError, capacity::SLOTS, version::Role},
    state::State,
};
use evener_store::Disk;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    client::read_log, fault_kind::Recovery, handlers, machine::Machine, operators, plan::Plan, sim_cluster::SimCluster,
    workers,
};
use crate::oracle::{self, History, LogEvent, Violation, replicas::Replica};

/// The time for which a node may hold its progress back.
const PROGRESS_WAIT: Duration = Duration::from_millis(500);

/// Checks a cluster whose run is over, and reports to its monitor.
pub fn check(plan: &Plan, cluster: &SimCluster) {
    let (members, mut replicas, mut violations) = (cluster.members(), Vec::new(), Vec::new());
    for (machine, process) in &members {
        cluster.monitor.check_all(&process.cluster, &machine.disk());
        match read_log(&process.cluster, ContextId::DEFAULT) {
            Ok(log) => replicas.push(Replica { node: machine.name.clone(), log, chunks: sealed_chunks(machine) }),
            Err(why) => violations.push(Violation { promise: "P8", what: format!("{}: {why}", machine.name) }),
        }
    }
    if let Some(first) = replicas.first() {
        let mut history = cluster.handler_context.history.lock();
        history.loans = cluster.monitor.loans();
        violations.extend(oracle::check_appends_and_reads(&history, &first.log));
        violations.extend(oracle::owner::check(&history));
        cluster.recoveries.lock().add(Recovery::Overlapped, oracle::slots::overlapped(&history));
        violations.extend(check_handlings(
            plan,
            cluster.config.lease,
            &members[0].1.cluster.state(),
            &history,
            &first.log,
        ));
    }
    violations.extend(oracle::replicas::check(&replicas));
    for (machine, process) in &members {
        let disk = machine.chunks();
        let is_archived = |file: &&String| disk.form(file).is_ok_and(|form| form.is_archived());
        let archived = sealed_chunks(machine).keys().filter(is_archived).count() as u64;
        cluster.recoveries.lock().add(Recovery::Archived, archived);
        let status = process.cluster.storage_status();
        violations.extend(
            status.archive_failure.or(status.erasure_failure).or(status.archive_dispute).map(Violation::liveness),
        );
    }
    violations.sort();
    violations.dedup();
    cluster.monitor.report(violations);
}

/// Checks P5 for all versions of the permanent processors.
fn check_handlings(plan: &Plan, lease: Duration, state: &State, history: &History, log: &[LogEvent]) -> Vec<Violation> {
    let mut versions = handlers::definitions();
    let mut violations: Vec<_> =
        versions.iter().flat_map(|first| oracle::marked::check(history, log, &first.name)).collect();
    // A processor has slots only while it is automatic, which an upgrade begins and an operator can end.
    if plan.is_automatic && plan.levels.is_empty() && !plan.meddled {
        violations.extend(versions.iter().flat_map(|it| oracle::slots::check(history, &it.name, SLOTS as usize)));
    }
    versions.extend(plan.meddled.then(|| handlers::definition(handlers::VERSIONS[1])));
    versions.extend(plan.has_workers.then(workers::definition));
    for Definition { name, sequencing, on_error, .. } in &versions {
        let replaced = state.defined(name).filter(|version| version.role == Role::Previous);
        let until = replaced.map_or(Position(log.len() as u64), operators::handled_until);
        violations.extend(oracle::handled::check(history, log, name, sequencing, until));
        violations.extend(oracle::delivered::check(history, log, name, sequencing));
        // A node whose disk is full stops renewing its session after one lease, and loses it within the next.
        let report_time_max = 2 * lease + PROGRESS_WAIT;
        violations.extend(oracle::repeats::check(history, name, *on_error == OnError::SetAside, report_time_max));
    }
    violations
}

/// Returns hashes of all chunks except the last, which is still being written.
fn sealed_chunks(machine: &Machine) -> BTreeMap<String, u64> {
    let disk = machine.chunks();
    let files =
        machine.disk().image().files().into_iter().map(|(file, _)| file).filter(|file| file.ends_with(".chunk"));
    let hash = |file: &str| Some(xxh3_64(&disk.read(file, 0, disk.len(file).ok()?? as usize).ok()?));
    let mut chunks: BTreeMap<_, _> = files.map(|file| (file.clone(), hash(&file).unwrap_or_default())).collect();
    chunks.pop_last();
    chunks
}
