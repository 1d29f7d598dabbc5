//! Changes of the members during the faults of a run: a node joins, leaves, or loses its disk.

use std::{sync::Arc, time::Duration};

use evener_core::common::NodeId;
use tokio::time::{sleep, timeout};

use super::{
    machine::{Machine, Process},
    plan::{Plan, Turnover},
    sim_cluster::SimCluster,
    sim_rng::SimRng,
};
use crate::oracle::Violation;

/// The time between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
/// The time within which a refused node could have started, if it were admitted.
const REFUSED_WAIT: Duration = Duration::from_secs(2);

/// Makes the change of the plan at a random time; returns when it is done.
pub async fn run(cluster: SimCluster, plan: Plan) {
    let mut rng = SimRng::new(plan.seed).derive("turnover");
    sleep(rng.time(plan.safety / 10, plan.safety / 2)).await;
    let _exclusive = cluster.exclusive.lock().await;
    let mut target = rng.pick(&cluster.machines);
    match plan.turnover {
        Turnover::Nobody => return,
        Turnover::Joins => {
            target = cluster.machines.last().expect("a machine more than founders").clone();
            cluster.trace.record(format_args!("{} is to join", target.name));
            cluster.start(&target);
        }
        Turnover::Leaves => leave(&cluster, &target).await,
        Turnover::Wiped => wipe(&cluster, &target).await,
    }
    cluster.trace.record(format_args!("{:?}: {} is done with", plan.turnover, target.name));
}

/// Makes a node leave; if it is killed meanwhile, it is started and leaves again.
pub(super) async fn leave(cluster: &SimCluster, machine: &Arc<Machine>) {
    machine.set_leaving(true);
    let number = node_id_of(cluster, machine).await;
    while !machine.leave().await && !is_removed(cluster, machine, number) {
        // Nothing else restarts a leaving node whose disk has failed.
        if machine.process().is_some_and(|process| process.cluster.stopped().borrow().is_some()) {
            machine.kill();
        }
        cluster.start(machine);
        sleep(RETRY_INTERVAL).await;
    }
    machine.kill();
}

/// Wipes the disk of a node. It may come back under its name once its session has ended, but only as a new member.
pub(super) async fn wipe(cluster: &SimCluster, machine: &Arc<Machine>) {
    machine.set_leaving(true);
    let number = node_id_of(cluster, machine).await;
    cluster.trace.record(format_args!("{} loses its disk", machine.name));
    machine.wipe();
    let started = timeout(REFUSED_WAIT, machine.start(cluster.config.clone(), &cluster.handler_context)).await;
    if let Ok(Ok(Some(Process { cluster: node, killed, .. }))) = started {
        let cluster = cluster.clone();
        machine.freezer.spawn(async move { drop(cluster.record_interruptions(node, killed).await) });
    }
    if machine.process().is_some_and(|process| process.cluster.me() == number) {
        let what = format!("{} was admitted under its old identity without its data", machine.name);
        cluster.monitor.report([Violation { promise: "P1", what }]);
    }
    while !is_removed(cluster, machine, number) {
        let other = others(cluster, machine).next();
        if let Some(process) = other {
            let _ = process.killed.run_until_cancelled(process.cluster.remove(number)).await;
        }
        sleep(RETRY_INTERVAL).await;
    }
    cluster.trace.record(format_args!("{} is removed, and may join as another", machine.name));
    machine.kill();
    machine.set_leaving(false);
    cluster.start(machine);
}

fn others<'c>(cluster: &'c SimCluster, machine: &'c Machine) -> impl Iterator<Item = Process> + 'c {
    cluster.machines.iter().filter(|other| other.name != machine.name).filter_map(|other| other.process())
}

/// Returns the node id of a machine, once another node knows it.
async fn node_id_of(cluster: &SimCluster, machine: &Machine) -> NodeId {
    loop {
        let known = |process: Process| process.cluster.state().member(&machine.name).map(|member| member.node);
        if let Some(number) = others(cluster, machine).find_map(known) {
            return number;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Returns whether another node knows that this one is no longer a member. A node that knows no members at all is not
/// up to date.
fn is_removed(cluster: &SimCluster, machine: &Machine, number: NodeId) -> bool {
    others(cluster, machine).any(|process| {
        let state = process.cluster.state();
        !state.members.is_empty() && !state.members.contains_key(&number)
    })
}
