//! The time in which a node that has lost data recovers.

use std::{sync::Arc, time::Duration};

use evener_store::{index::verify_files, recovery::verify};

use super::voters::Voters;
use crate::{
    fault_kind::Recovery,
    machine::Machine,
    monitor::last_committed_on_disk,
    sim_cluster::{SimCluster, poll},
};

/// The polling interval. Each poll reads the whole directory.
const POLL_INTERVAL: Duration = Duration::from_millis(700);

/// A node that has lost data.
pub(super) struct Aftermath {
    pub machine: Arc<Machine>,
    /// The recovery that is counted at the end; `None` if the node has lost nothing that it needs.
    pub recovery: Option<Recovery>,
}

impl Aftermath {
    /// Waits until the cluster is healthy and the node's files are whole.
    pub(super) async fn until_recovered(self, cluster: &SimCluster) {
        let Self { machine, recovery } = self;
        poll(POLL_INTERVAL, || Voters::if_healthy(cluster).filter(|_| is_whole(&machine))).await;
        machine.set_data_loss(None);
        cluster.trace.record(format_args!("{} has recovered", machine.name));
        if let Some(recovery) = recovery {
            cluster.count(&machine, recovery);
        }
    }
}

/// Returns whether a node is up, has all its committed entries on disk, and has no damaged file.
pub(super) fn is_whole(machine: &Machine) -> bool {
    let (Some(process), disk) = (machine.process(), machine.chunks()) else { return false };
    let Ok(log) = verify::verify_log(&disk, process.cluster.chunk_bytes(), None, &mut |_, _| Ok(None)) else {
        return false;
    };
    (log.damage.is_empty() && log.tail.is_none())
        && last_committed_on_disk(&process.cluster).is_none_or(|last| log.frames > last.0)
        && verify_files(&disk).is_ok_and(|(_, _, damage)| damage.is_empty())
        && verify::verify_checkpoints(&disk).1.is_empty()
}
