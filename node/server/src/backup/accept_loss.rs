//! Lets a stopped node vote with the log that a crash has left it.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use evener_cluster::accept_loss::{accept, find, heads_at};
use evener_store::{
    ChunkDisk, Disk, FileDisk, Identity,
    archive::{Archive, waiting},
};
use serde::Serialize;

use super::{manifest::Manifest, not_read};
use crate::{codes, error::ApiError};

/// What a node has lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct AcceptedLoss {
    /// The name of the node.
    pub node: String,
    /// Whether a crash has destroyed the end of its log. Otherwise there is nothing to accept.
    pub has_lost_tail: bool,
    /// The last entry that it knew to be committed, if it has lost its tail.
    pub committed: Option<u64>,
    /// The last entry up to which its log is intact, if it has lost its tail. All later ones are given up.
    pub last: Option<u64>,
    /// The position of each context from which on this node gives up any events, if that can be determined.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lost_from: BTreeMap<String, u64>,
}

/// Cuts off what a crash has destroyed at the end of a stopped node's log, and lets the node vote without waiting for
/// the voters that may have those entries. Acknowledged events that only they have are lost. `dry_run` changes nothing.
///
/// # Errors
///
/// The directory holds no node, is in use, or has damage that no crash explains.
pub fn accept_loss(directory: &Path, archive: Archive, dry_run: bool) -> Result<AcceptedLoss, ApiError> {
    let disk = ChunkDisk::new(Arc::new(FileDisk::open_read_only(directory).map_err(not_read)?), archive.clone());
    let is_backup = Manifest::read(&disk)?.is_some();
    let Some(identity) = (if is_backup { None } else { Identity::read(&disk).map_err(not_read)? }) else {
        let hint = "use the directory that you passed to `evener serve --data`";
        return Err(ApiError::new(&codes::FILE, format!("{} holds no node", disk.name())).hint(hint));
    };
    let loss = waiting((), || find(&disk, &identity)).map_err(not_read)?;
    let heads = loss.and_then(|loss| waiting((), || heads_at(&disk, &identity, loss.last?)));
    let lost_from = heads.into_iter().flatten().map(|(context, head)| (context, head.0)).collect();
    drop(disk);
    if loss.is_some() && !dry_run {
        let files = Arc::new(FileDisk::open(directory).map_err(not_read)?);
        let disk: Arc<dyn Disk> = Arc::new(ChunkDisk::new(files, archive));
        waiting((), || accept(&disk, &identity)).map_err(not_read)?;
    }
    let committed = loss.and_then(|loss| loss.committed).map(|committed| committed.0);
    let last = loss.and_then(|loss| loss.last).map(|last| last.0);
    Ok(AcceptedLoss { node: identity.name, has_lost_tail: loss.is_some(), committed, last, lost_from })
}
