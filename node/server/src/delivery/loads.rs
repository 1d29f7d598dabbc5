//! What the leader asks and tells a node about the loads of processors.

use std::collections::BTreeMap;

use evener_cluster::Cluster;
use evener_core::{
    balance::{LoadReport, Shifts},
    common::ProcessorId,
};
use serde::{Deserialize, Serialize};

use crate::{metrics::activity::Activity, runners::remote::RemoteWorkers};

/// See the [module](self).
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct LoadQuestion {
    /// The processors to report on.
    pub loads_of: Vec<ProcessorId>,
    /// The new slot shifts of each processor.
    pub shifts: Vec<(ProcessorId, Shifts)>,
}

impl LoadQuestion {
    /// Shifts the slots, and returns the reports by the numbers of the processors.
    pub(crate) fn answer(
        self,
        node: &Cluster,
        activity: &Activity,
        remote: &RemoteWorkers,
    ) -> BTreeMap<u32, LoadReport> {
        let name = |id| node.with_state(|state, _| Some(state.processors.get(&id)?.definition.name.clone()));
        for (id, shifts) in self.shifts {
            name(id).into_iter().for_each(|name| remote.shift_slots(&name, shifts.clone()));
        }
        let slots = |id| name(id).map(|name| remote.slot_uses(&name)).unwrap_or_default();
        self.loads_of
            .into_iter()
            .map(|id| (id.0, LoadReport { segments: activity.loads(id), slots: slots(id) }))
            .collect()
    }
}
