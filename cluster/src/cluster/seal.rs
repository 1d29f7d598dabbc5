//! Ends a chunk before it is full, so that it can be rewritten.

use evener_core::{
    command::{Command, Outcome},
    common::{ContextId, LogIndex},
    erasure::{
        StorageChange,
        compaction::{CompactionChange, SEALING},
    },
};

use super::Cluster;
use crate::{error::Error, propose::proposal::Group};

impl Cluster {
    /// Ends the last chunk, unless it has ended already. Each node writes the footer a moment after it has applied and
    /// synced the entry. Fails if this node does not lead.
    pub(crate) async fn seal_chunk(&self) -> Result<(), Error> {
        if self.journal.has_open_chunk() {
            self.propose_in(SEALING, CompactionChange::Seal).await?;
        }
        Ok(())
    }

    /// Proposes a change as the leader, in an entry of this context, and returns that entry.
    pub(crate) async fn propose_in(&self, context: ContextId, change: CompactionChange) -> Result<LogIndex, Error> {
        let commands = [Command::Storage(StorageChange::Compaction(change))];
        self.check_running()?;
        let (index, mut outcomes) = self.proposer.propose_as_leader(Group::new(context, &commands)).await?;
        match outcomes.pop() {
            Some(Outcome::Refused(why)) => Err(why.into()),
            _ => Ok(index),
        }
    }
}
