//! Announces the workers that are connected to this node, so that the segments of remote processors follow them,
//! and which processors have process managers, so that retention spares their processes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener_core::{
    balance::{Layout, Quotas, Settling, slot_shares},
    command::{Command, WorkerChange},
    common::{FeatureLevel, NodeId, ProcessorId, SessionId},
    erasure::StorageChange,
    membership::session::Session,
    processor::{Handler, Processor},
    state::State,
};
use tokio::time::sleep;

use crate::{
    delivery::NodeServices,
    runners::remote::{Placement, RemoteWorkers},
};

/// The wait before an announcement, in which a worker that knows several nodes connects to all of them.
const SETTLE_WAIT: Duration = Duration::from_millis(50);

/// The quotas of all nodes for each processor, with the layout from which they were computed: most changes of the state
/// leave that as it is.
type KnownQuotas = BTreeMap<ProcessorId, (Layout, BTreeMap<NodeId, Quotas>)>;

/// Keeps the log in step with the connected workers, until the node stops.
pub(crate) async fn run(services: Arc<NodeServices>, remote: RemoteWorkers, embedded: BTreeMap<String, bool>) {
    futures::future::join(announce(&services, &remote, embedded), super::observations::run(&services, &remote)).await;
}

async fn announce(services: &NodeServices, remote: &RemoteWorkers, embedded: BTreeMap<String, bool>) {
    let (mut changes, mut session, mut connections) = (services.changes(), services.session(), remote.changes());
    let (mut known, mut settling) = (KnownQuotas::new(), Settling::default());
    let mut pending = || {
        let (session, now) = (*services.session().borrow(), services.now());
        services.look(|state, _| {
            let waits = settling.observe(state, now);
            let mut commands = reconcile(state, services.me(), session, remote, &mut known, &waits);
            if session.is_some() {
                commands.extend(manager_news(state, remote, &embedded));
            }
            (commands, waits.into_values().min())
        })
    };
    loop {
        let (commands, wait) = pending();
        if !commands.is_empty() {
            sleep(SETTLE_WAIT).await;
            // One that fails is pending again.
            futures::future::join_all(pending().0.into_iter().map(|command| services.propose(command))).await;
            continue;
        }
        let changed = tokio::select! {
            changed = changes.changed() => changed,
            changed = session.changed() => changed,
            changed = connections.changed() => changed,
            () = sleep(wait.unwrap_or_default()), if wait.is_some() => Ok(()),
        };
        if changed.is_err() {
            return;
        }
    }
}

/// `embedded` says of each embedded processor whether it has a process manager.
fn manager_news(
    state: &State,
    remote: &RemoteWorkers,
    embedded: &BTreeMap<String, bool>,
) -> impl Iterator<Item = Command> {
    let has_manager = |Processor { definition, .. }: &Processor| match definition.handler {
        Handler::Remote => remote.has_manager(&definition.name),
        _ => embedded.get(&definition.name).copied(),
    };
    let news = state.processors.values().filter_map(move |it| state.manager_news(it, has_manager(it)?));
    news.map(|change| Command::Storage(StorageChange::Live(change)))
}

/// Passes the placement of each remote processor to its workers, and returns the announcements that the log lacks.
fn reconcile(
    state: &State,
    me: NodeId,
    session: Option<SessionId>,
    remote: &RemoteWorkers,
    known: &mut KnownQuotas,
    settling: &BTreeMap<ProcessorId, Duration>,
) -> Vec<Command> {
    let Some(live) = state.sessions.get(&me).filter(|live| Some(live.session) == session) else { return Vec::new() };
    remote.clear_deleted(|name| state.all_versions(name).any(|it| it.definition.name == name));
    known.retain(|id, _| state.processors.contains_key(id));
    let announcement = |processor: &Processor| {
        let (id, name) = (processor.id, &processor.definition.name);
        let all = quotas(state, processor, known, settling.contains_key(&id));
        let quotas = all.map(|all| all.get(&me).cloned().unwrap_or_default());
        let slot_shares = all.map(|all| slot_shares(all, me)).unwrap_or_default();
        let own = remote.place(name, Placement { quotas, slot_shares, ..placement(state, live, processor) });
        let instances: Vec<u32> = remote.shares(name).into_iter().map(|(instance, _)| instance).collect();
        let is_news = live.announced(id) != own || state.instances_at(me, id) != instances;
        let change = || match all.filter(|_| state.level >= FeatureLevel::SAFE_DEFAULTS) {
            Some(all) => WorkerChange::AnnounceAfter(me, live.session, id, own, instances, all.clone()),
            None => WorkerChange::AnnounceInstances(me, live.session, id, own, instances),
        };
        is_news.then(change).map(Command::Workers)
    };
    state.processors.values().filter(|it| it.definition.handler == Handler::Remote).filter_map(announcement).collect()
}

/// Returns what the log says about a processor on the node of `live`, except for the quotas.
fn placement(state: &State, live: &Session, processor: &Processor) -> Placement {
    let owned = processor.segments.iter().filter(|(_, record)| record.claim.owner == Some(live.node));
    let takes_over = |node| {
        state.can_run(node, processor) && owned.clone().all(|(_, it)| !it.claim.is_in_cooldown(node, state.recorded))
    };
    let is_served_elsewhere = !state.capable(live, processor) && state.sessions.keys().copied().any(takes_over);
    let owned = owned.map(|(id, _)| *id).collect();
    let has_peers = state.members.len() > 1;
    let mut placement = Placement {
        owned,
        has_peers,
        is_served_elsewhere,
        is_automatic: processor.is_automatic(),
        ..Placement::default()
    };
    for other in state.sessions.values().filter(|other| other.node != live.node) {
        let announced = other.announced(processor.id);
        placement.is_responsive_elsewhere |= announced.has_responsive() && state.takes_work(other);
        placement.hung_elsewhere.extend(announced.overdue);
    }
    placement
}

/// Returns how many of its segments each node gives to each of its workers. The known quotas stay while the
/// processor is [settling](Settling).
fn quotas<'k>(
    state: &State,
    processor: &Processor,
    known: &'k mut KnownQuotas,
    is_settling: bool,
) -> Option<&'k BTreeMap<NodeId, Quotas>> {
    let layout = state.layout(processor)?;
    let (from, quotas) = known.entry(processor.id).or_default();
    if *from != layout && (!is_settling || quotas.is_empty()) {
        *quotas = layout.quotas();
        *from = layout;
    }
    Some(quotas)
}
