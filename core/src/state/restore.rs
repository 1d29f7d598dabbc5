//! The restore of a backup: the log up to here is that of another cluster, and this one continues it.

use alloc::vec::Vec;

use super::{State, exists};
use crate::{
    command::{Existing, Outcome},
    common::{ClusterId, Epoch, FeatureLevel, LogIndex, NodeId},
    effects::checkpoint::Restored,
    status::timeline::{Happening, Timeline},
};

/// The epochs that a cluster may issue per millisecond, on average, and still be fenced by a later restore.
const EPOCHS_PER_MS: u64 = 1 << 10;

/// The latest time that counts, in the year 2109: every JSON reader represents the epochs up to twice that exactly.
const RESTORE_MS_MAX: u64 = 1 << 42;

/// The number of epochs that a restore skips if it has no usable time. So many are not issued in decades.
const SKIPPED_EPOCHS: u64 = 1 << 32;

/// Maximum number of restores that are remembered. A database that was not used since an earlier one is not recognized.
const RESTORES_MAX: usize = 16;

impl State {
    /// Makes this the state of a new cluster: without members, sessions and owners, and with everything else.
    pub(super) fn restore(&mut self, index: LogIndex, cluster: ClusterId) -> Outcome {
        if self.cluster == cluster {
            return exists(Existing::Cluster(cluster));
        }
        let heads = self.contexts.keys().map(|id| (*id, self.head(*id))).collect();
        self.restores.push(Restored { cluster: self.cluster, epoch: self.issued.epoch, heads });
        if self.restores.len() > RESTORES_MAX {
            self.restores.remove(0);
        }
        self.cluster = cluster;
        let (last, by_time) = (self.issued.epoch, epoch_at_creation(cluster));
        let skipped = Epoch(last.0.saturating_add(SKIPPED_EPOCHS));
        self.issued.epoch = by_time.filter(|epoch| *epoch > last).unwrap_or(skipped);
        self.processors.values_mut().for_each(|processor| processor.replaces_rows = false);
        let active: Vec<NodeId> = self.sessions.keys().copied().collect();
        // The old nodes have not crashed.
        let timeline = Timeline { leader: None, vacant: Default::default(), ..self.timeline.clone() };
        active.into_iter().for_each(|node| self.end_session(index, node));
        self.timeline = timeline;
        self.note(index, None, Happening::Restored);
        self.members.clear();
        self.programs.clear();
        self.drained.clear();
        self.troubles.clear();
        self.removals.clear();
        self.trusted_time = None;
        self.restore_retention();
        self.restore_access();
        self.restore_storage();
        for record in self.processors.values_mut().flat_map(|processor| processor.segments.values_mut()) {
            record.claim.pin = None;
            record.claim.cooldowns.clear();
        }
        // What they wait for concerns the old nodes.
        self.operations.iter_mut().for_each(|operation| operation.goal = None);
        // Every node of the cluster must be able to apply this entry.
        self.level = self.level.max(by_time.map_or(FeatureLevel::VERSIONS, |_| FeatureLevel::DRAINS));
        self.mark_changed(index);
        Outcome::Done
    }
}

/// Returns the epoch for the time in a cluster's id, if that is a UUID of version 7. Earlier releases use version 4.
///
/// Databases that fence by epoch have kept the highest one of the old cluster, and of any cluster that was restored
/// before this one. The backup knows neither, so only the time can order them.
fn epoch_at_creation(cluster: ClusterId) -> Option<Epoch> {
    let ms = cluster.0.as_u64_pair().0 >> 16;
    (cluster.0.get_version_num() == 7 && ms <= RESTORE_MS_MAX).then(|| Epoch(ms * EPOCHS_PER_MS))
}
