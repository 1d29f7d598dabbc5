//! The end of a run in which an object of the archive is lost, and abandoned while nodes lose power and the bucket
//! fails. Exactly the events that the dry run names become stubs, on every node and in an index that is built again.
//! Before that, an erasure that needs the object waits, and a later one overtakes it.

use std::{sync::Arc, time::Duration};

use evener_cluster::{Cluster, Error, Loss, Selector, verify::verify_directory};
use evener_core::{
    command::{Change, Command, Operate},
    common::{ContextId, FeatureLevel, LogIndex},
    erasure::{Erase, Stage, StorageChange},
    events::{DataKind, Event, append::Request, context},
};
use evener_store::{
    Disk,
    archive::BucketFault::{LostReplies, Unreachable, WrongReads, WrongWrites},
    disk::{Form, Op},
    format::chunk::chunk_file,
};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::{
    client::read_log,
    fault_kind::Recovery,
    machine::Machine,
    sim_cluster::{SimCluster, poll},
    sim_rng::SimRng,
};
use crate::oracle::{
    LogEvent, Violation,
    erased::{canary, check_file},
};

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(200);
const FAULTS: u32 = 4;

/// Loses an object of a cluster that has settled, if there is one whose chunk no member has.
pub(super) async fn run(cluster: &SimCluster, mut rng: SimRng) -> Option<Violation> {
    let members = cluster.members();
    let state = members.first()?.1.cluster.state().clone();
    let is_last_copy =
        |chunk| members.iter().all(|(it, _)| it.chunks().form(&chunk_file(chunk)).is_ok_and(Form::is_archived));
    let objects = Vec::from_iter(state.storage.objects().map(|(id, _)| id).filter(|id| is_last_copy(id.chunk)));
    if objects.is_empty() || state.members.len() != members.len() {
        return None;
    }
    archive_open_chunk(&members[0].1.cluster, rng.uuid()).await?;
    let (id, before) = (rng.pick(&objects), read_log(&members[0].1.cluster, ContextId::DEFAULT).ok()?);
    // The leader would repair it from an earlier version.
    for version in state.obsolete_objects().map(|(it, _)| it).filter(|it| it.chunk == id.chunk).chain([id]) {
        cluster.trace.record(format_args!("the object of chunk {} from round {} is lost", id.chunk, version.round));
        cluster.monitor.bucket.objects.lock().remove(&version.name(state.cluster));
    }
    let done = timeout(TIMEOUT, abandon(cluster, rng, id.chunk, before)).await;
    let what = done
        .unwrap_or_else(|_| {
            Err(format!(
                "it is not replaced: {:?}",
                Vec::from_iter(cluster.members().iter().map(|it| progress(&it.1.cluster)))
            ))
        })
        .err()?;
    Some(Violation { promise: "P8", what: format!("after the loss of chunk {}: {what}", id.chunk) })
}

/// Later erasures would wait with the open chunk if it quoted the failure of a lost event.
async fn archive_open_chunk(node: &Cluster, id: Uuid) -> Option<()> {
    let (open, data) = (node.chunks().last()?.first, format!("\"{}\"", "x".repeat(node.chunk_bytes() as usize)).into());
    let event = Event { id, kind: "filled".into(), data_kind: DataKind::Json, data, ..Event::default() };
    node.append(&Request { request: id, events: vec![event], ..Request::default() }).await.ok()?;
    timeout(TIMEOUT, poll(POLL, || node.state().storage.object(open).map(drop))).await.ok()
}

fn progress(node: &Cluster) -> String {
    let (status, state) = (node.storage_status(), node.state());
    let awaited = |it: &evener_core::erasure::Erasure| match it.stage {
        Stage::Complete(_) => None,
        Stage::Examining(round) => {
            Some(format!("{} awaits {:?}", it.index, Vec::from_iter(state.storage.awaited_by(round))))
        }
        ref stage => Some(format!("{} is {stage:?}", it.index)),
    };
    let erasures = Vec::from_iter(state.storage.erasures.iter().filter_map(awaited));
    format!("{:?}, {:?}, erasures {erasures:?}, {status:?}", state.losses, state.safeguards.compaction.step)
}

async fn abandon(
    cluster: &SimCluster,
    mut rng: SimRng,
    chunk: LogIndex,
    mut before: Vec<LogEvent>,
) -> Result<(), String> {
    let conceals = cluster.members().iter().any(|it| it.1.cluster.state().level >= FeatureLevel::SAFE_DEFAULTS);
    let machines = Vec::from_iter(cluster.members().into_iter().map(|(machine, _)| machine));
    let nodes = || nodes_of(&machines);
    // Otherwise the leader could repair it from its cache.
    for machine in &machines {
        machine.kill();
        cluster.start(machine);
    }
    let loss = ask(cluster, &machines, &mut rng, async |node| node.abandon_object(chunk, true).await).await;
    let stream = loss.events.get(&ContextId::DEFAULT).and_then(|lost| lost.streams.first());
    let mut blocked = None;
    if let Some(stream) = stream {
        blocked = Some(overtake(cluster, &machines, &mut rng, stream).await?);
        for old in before.iter_mut().filter(|old| old.event.stream.as_ref() == Some(stream)) {
            let stub = old.event.clone().into_stub();
            old.event = if conceals { stub.into_concealed() } else { stub };
        }
    }
    ask(cluster, &machines, &mut rng, async |node| node.abandon_object(chunk, false).await).await;
    disturb(cluster, &machines, &mut rng).await;
    let is_done = |node: &Cluster| {
        blocked.is_none_or(|id| is_complete(node, id))
            && node.with_state(|it, _| it.losses.replaced.contains(&chunk) && it.swept_by_all() >= it.storage.sweep_due)
    };
    poll(POLL, || nodes().filter(|all| all.iter().all(is_done))).await;

    let rebuilt = rng.pick(&machines);
    rebuilt.kill();
    let report = verify_directory(&rebuilt.chunks()).map_err(|error| error.to_string())?.ok_or("no node is left")?;
    if !report.log.damage.is_empty() {
        return Err(format!("{} has damage: {:?}", rebuilt.name, report.log.damage));
    }
    let index = rebuilt.disk().image().files().into_iter().filter(|(file, _)| file.starts_with("index/"));
    rebuilt.disk().perform(index.map(|(file, _)| Op::Remove { file }).collect()).map_err(|error| error.to_string())?;
    cluster.start(&rebuilt);
    for node in poll(POLL, || nodes().filter(|all| all.iter().all(is_done))).await {
        compare(&before, &read_log(&node, ContextId::DEFAULT)?, &loss)
            .map_err(|what| format!("{} {what}", node.name()))?;
    }
    cluster.recoveries.lock().add(Recovery::Abandoned, 1);
    Ok(())
}

/// Erases a stream with lost events, and then a new one. Returns the first erasure, once the second is complete.
async fn overtake(
    cluster: &SimCluster,
    machines: &[Arc<Machine>],
    rng: &mut SimRng,
    stream: &str,
) -> Result<Uuid, String> {
    let (blocked, id, later) = (rng.uuid(), rng.uuid(), "unrelated");
    let (data, kind) = (format!("\"{}\"", canary(id)).into(), later.into());
    let event = Event { id, kind, stream: Some(later.into()), data_kind: DataKind::Json, data, ..Event::default() };
    // An erasure also waits for a chunk that has refused appends of its context.
    let change = Change::CreateContext(later.into());
    let create = Command::Operate(Operate { operation: rng.uuid(), principal: None, reason: None, change });
    ask(cluster, machines, rng, async |node| node.propose(create.clone()).await).await;
    let request = Request { context: context::of(later), request: id, events: vec![event], ..Request::default() };
    ask(cluster, machines, rng, async |node| node.append(&request).await).await;
    for (id, name, stream) in [(blocked, "default", stream), (id, later, later)] {
        let prepare = async |node: Cluster| node.prepare_erasure(name, Selector::Stream(stream.into())).await;
        let erase = StorageChange::Erase(Erase { id, ..ask(cluster, machines, rng, prepare).await });
        ask(cluster, machines, rng, async |node| node.change_storage(erase.clone()).await).await;
        sleep(rng.time(Duration::ZERO, 5 * POLL)).await;
    }
    disturb(cluster, machines, rng).await;
    let nodes = poll(POLL, || nodes_of(machines).filter(|all| all.iter().all(|node| is_complete(node, id)))).await;
    if is_complete(&nodes[0], blocked) {
        return Err("an erasure is complete although its object may return".into());
    }
    let objects = cluster.monitor.bucket.objects.lock().clone().into_iter().map(|(name, it)| (name, it.to_vec()));
    let mut files = machines.iter().flat_map(|machine| machine.disk().image().files()).chain(objects);
    cluster.recoveries.lock().add(Recovery::Overtaken, 1);
    files.find_map(|(file, bytes)| check_file(&file, &bytes, &[id].into())).map_or(Ok(blocked), |it| Err(it.what))
}

/// Returns whether a node knows that an erasure is complete.
pub(super) fn is_complete(node: &Cluster, erasure: Uuid) -> bool {
    node.state().storage.erasure(erasure).is_some_and(|it| matches!(it.stage, Stage::Complete(_)))
}

fn nodes_of(machines: &[Arc<Machine>]) -> Option<Vec<Cluster>> {
    machines.iter().map(|it| Some(it.process()?.cluster)).collect()
}

/// Sends a request to random nodes until it succeeds.
async fn ask<T>(
    cluster: &SimCluster,
    machines: &[Arc<Machine>],
    rng: &mut SimRng,
    send: impl AsyncFn(Cluster) -> Result<T, Error>,
) -> T {
    loop {
        match Box::pin(send(rng.pick(&poll(POLL, || nodes_of(machines)).await))).await {
            Ok(answer) => return answer,
            Err(error) => cluster.trace.record(format_args!("the operator gets: {error}")),
        }
        sleep(POLL).await;
    }
}

async fn disturb(cluster: &SimCluster, machines: &[Arc<Machine>], rng: &mut SimRng) {
    for _ in 0..FAULTS {
        *cluster.monitor.bucket.fault.lock() =
            rng.pick(&[None, Some(Unreachable), Some(WrongReads), Some(WrongWrites), Some(LostReplies)]);
        sleep(rng.time(Duration::ZERO, 3 * POLL)).await;
        // A node that has missed the baseline needs the bucket for its start.
        *cluster.monitor.bucket.fault.lock() = None;
        let machine = rng.pick(machines);
        machine.cut_power();
        cluster.start(&machine);
        poll(POLL, || nodes_of(machines)).await;
    }
}

fn compare(before: &[LogEvent], after: &[LogEvent], loss: &Loss) -> Result<(), String> {
    let lost = loss.events.get(&ContextId::DEFAULT).map(|lost| lost.positions.clone()).unwrap_or_default();
    for (nth, old) in before.iter().enumerate() {
        let is_right = |new: &LogEvent| match lost.contains(&old.position) {
            true => new.event.is_erased() && (new.position, new.revision) == (old.position, old.revision),
            false => new == old,
        };
        if !after.get(nth).is_some_and(is_right) {
            return Err(format!("has {:?} in place of {old:?}", after.get(nth)));
        }
    }
    Ok(())
}
