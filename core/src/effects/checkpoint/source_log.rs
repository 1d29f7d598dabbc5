//! How far the rows of a database are about this log, and not about one from before a restore or a deletion.

use alloc::{collections::BTreeMap, vec::Vec};

use serde::{Deserialize, Serialize};

use super::{ClaimError, Expected, Row};
use crate::{
    common::{ClusterId, ContextId, Epoch, Position},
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
pub struct SourceLog<'a> {
    /// Its cluster.
    pub cluster: ClusterId,
    /// The restores from which it emerged, oldest first.
    pub restores: &'a [Restored],
    /// What it expects of the database, unless it has no receipts.
    pub expected: Option<&'a Expected>,
    /// The position of the next event in the processor's context.
    pub head: Position,
}

/// Returns the parts whose rows are of another log or of a deleted processor, and need an operator's decision. Each has
/// the error of a claim on it.
#[must_use]
pub fn undecided(processor: &Processor, log: SourceLog<'_>, rows: &[Row]) -> Vec<(Segment, ClaimError)> {
    rows.iter().filter_map(|row| Some((row.part, valid_next(row, processor, log).err()?))).collect()
}

/// Returns the position up to which a row is right about the events of the processor. That of a deleted processor
/// counts only once a claim has [taken it over](claimed_next).
///
/// # Errors
///
/// The row says that events were handled which the log does not have, or which the processor would handle again, and
/// no reset has settled that.
pub(super) fn valid_next(row: &Row, processor: &Processor, log: SourceLog<'_>) -> Result<Position, ClaimError> {
    if is_repeated(row, processor, log) && !processor.replaces_rows {
        return Err(ClaimError::Deleted);
    }
    if is_of_deleted(row, processor, log) {
        return Ok(Position(0));
    }
    let head = common_next(row, processor, log);
    if row.next > head && !processor.replaces_rows {
        return Err(ClaimError::BeyondHead { next: row.next, head, cluster: row.cluster });
    }
    Ok(head)
}

/// Returns the position at which a claim continues a row. After a reset, it takes over the progress of a deleted
/// processor, so that a reset to an earlier position is a replay and runs its hook.
///
/// # Errors
///
/// Those of [`valid_next`].
pub(super) fn claimed_next(row: &Row, processor: &Processor, log: SourceLog<'_>) -> Result<Position, ClaimError> {
    let valid = valid_next(row, processor, log)?;
    Ok(if is_repeated(row, processor, log) { common_next(row, processor, log) } else { valid })
}

/// Returns whether a row is of a deleted processor, which has passed events that this one has yet to handle.
fn is_repeated(row: &Row, processor: &Processor, log: SourceLog<'_>) -> bool {
    // A row that is beyond the head of its own cluster is about another context.
    is_of_deleted(row, processor, log)
        && (row.cluster != log.cluster || row.next <= log.head)
        && processor.token_items().any(|item| item.next < row.next && item.part.overlaps(row.part))
}

/// Returns whether a row is from before the processor was created, and not from after the backup that it is in.
fn is_of_deleted(row: &Row, processor: &Processor, log: SourceLog<'_>) -> bool {
    let restored = log.restores.iter().find(|restored| restored.cluster == row.cluster);
    row.epoch <= processor.created_epoch && restored.map_or(row.cluster == log.cluster, |it| row.epoch <= it.epoch)
}

/// Returns how far a row has come in the events that its cluster has in common with this one.
fn common_next(row: &Row, processor: &Processor, log: SourceLog<'_>) -> Position {
    if row.cluster == log.cluster {
        return row.next;
    }
    let since = log.restores.iter().skip_while(|restored| restored.cluster != row.cluster);
    let heads = since.filter_map(|restored| restored.heads.get(&processor.definition.context).copied());
    heads.min().unwrap_or(Position(0)).min(row.next)
}
