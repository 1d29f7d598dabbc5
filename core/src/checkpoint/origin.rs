//! How far the rows of a database are about this log, and not about one from before a restore or a deletion.

use alloc::{collections::BTreeMap, vec::Vec};

use serde::{Deserialize, Serialize};

use super::{ClaimError, Expected, Row};
use crate::{
    id::{ClusterId, ContextId, Epoch, Position},
    processor::Processor,
    segment::Segment,
};

/// A restore from a backup of another cluster, whose log this one continues: what that cluster's rows say holds up to
/// the restored moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The other cluster.
    pub cluster: ClusterId,
    /// The last epoch in the backup. The other cluster issued higher ones later.
    pub epoch: Epoch,
    /// The position of the next event in each context.
    pub heads: BTreeMap<ContextId, Position>,
}

/// The log with which rows are compared.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// Its cluster.
    pub cluster: ClusterId,
    /// The restores from which it emerged, oldest first.
    pub restores: &'a [Restored],
    /// What it expects of the database, unless it has no receipts.
    pub expected: Option<&'a Expected>,
}

/// Returns the parts for which the database has the effects of events that the log does not have, each with the error
/// of a claim on it.
#[must_use]
pub fn beyond_head(processor: &Processor, log: Origin<'_>, rows: &[Row]) -> Vec<(Segment, ClaimError)> {
    rows.iter().filter_map(|row| Some((row.part, valid_next(row, processor, log).err()?))).collect()
}

/// Returns the position up to which a row is right about the events of the processor.
///
/// # Errors
///
/// The row says that events were handled which the log does not have, and no reset has settled that.
pub(super) fn valid_next(row: &Row, processor: &Processor, log: Origin<'_>) -> Result<Position, ClaimError> {
    let restored = log.restores.iter().position(|restored| restored.cluster == row.cluster);
    // Such a processor was deleted, unless it was created after the backup.
    let is_lost = restored.is_some_and(|at| row.epoch > log.restores[at].epoch);
    if row.epoch <= processor.created_epoch && !is_lost && (restored.is_some() || row.cluster == log.cluster) {
        return Ok(Position(0));
    }
    if row.cluster == log.cluster {
        return Ok(row.next);
    }
    let head = |restored: &Restored| restored.heads.get(&processor.definition.context).copied();
    let common = restored.and_then(|at| log.restores[at..].iter().filter_map(head).min()).unwrap_or(Position(0));
    if row.next > common && !processor.replaces_rows {
        return Err(ClaimError::BeyondHead { next: row.next, head: common, cluster: row.cluster });
    }
    Ok(row.next.min(common))
}
