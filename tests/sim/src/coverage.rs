//! Counts how often sequences are parked and segments are split or moved by their load, so that a report shows which
//! parts of the scheduling a run has reached. The state is sampled, so the counts are lower bounds.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use evener_core::{
    common::{NodeId, ProcessorId, SegmentId},
    processor::{Processor, dead_letter::SequenceKey},
};
use tokio::time::sleep;

use super::{fault_kind::Recovery, sim_cluster::SimCluster, workers};

const INTERVAL: Duration = Duration::from_millis(100);

/// A processor at one moment.
struct Sample {
    is_automatic: bool,
    owners: BTreeMap<SegmentId, Option<NodeId>>,
    parked: BTreeSet<SequenceKey>,
    set_aside: BTreeSet<SequenceKey>,
}

impl Sample {
    fn of(processor: &Processor) -> Self {
        let parked = processor.set_aside.iter().filter(|(_, it)| it.is_parked());
        Self {
            is_automatic: processor.is_automatic(),
            owners: processor.segments.iter().map(|(id, record)| (*id, record.claim.owner)).collect(),
            parked: parked.map(|(sequence, _)| sequence.clone()).collect(),
            set_aside: processor.set_aside.keys().cloned().collect(),
        }
    }

    /// Returns what has happened since an earlier sample.
    fn since(&self, before: &Self, places_by_load: bool) -> [(Recovery, usize); 3] {
        let added = self.owners.len().saturating_sub(before.owners.len());
        let moved = self.owners.iter().filter(|(id, owner)| {
            owner.zip(before.owners.get(*id).copied().flatten()).is_some_and(|(now, former)| now != former)
        });
        [
            // A sequence that catches up after a failure was set aside before.
            (Recovery::Parked, self.parked.difference(&before.set_aside).count()),
            (Recovery::Split, if self.is_automatic && before.is_automatic { added } else { 0 }),
            (Recovery::MovedByLoad, if places_by_load { moved.count() } else { 0 }),
        ]
    }
}

/// Counts until it is dropped.
pub(super) async fn observe(cluster: SimCluster) {
    let (mut samples, mut placed) = (BTreeMap::<ProcessorId, Sample>::new(), BTreeMap::new());
    let mut sampled = None;
    loop {
        sleep(INTERVAL).await;
        let (members, mut found) = (cluster.members(), Vec::new());
        for (machine, process) in &members {
            let now = process.settings.remote.placed_by_load(workers::PROCESSOR);
            let is_new = placed.insert(machine.name.clone(), now.clone()).as_ref() != Some(&now);
            found.push((Recovery::WorkersRelieved, usize::from(is_new && !now.is_empty())));
        }
        let places_by_load = members.iter().any(|(_, it)| it.cluster.places_by_load());
        let latest = members.iter().map(|(_, it)| (it.cluster.status().applied, &it.cluster)).max_by_key(|it| it.0);
        if let Some((applied, node)) = latest.filter(|(applied, _)| Some(*applied) > sampled) {
            let now: BTreeMap<_, _> =
                node.with_state(|state, _| state.processors.values().map(|it| (it.id, Sample::of(it))).collect());
            found.extend(now.iter().filter_map(|(id, it)| Some(it.since(samples.get(id)?, places_by_load))).flatten());
            (samples, sampled) = (now, Some(applied));
        }
        for (kind, count) in found.into_iter().filter(|(_, count)| *count > 0) {
            cluster.recoveries.lock().add(kind, count as u64);
        }
    }
}
