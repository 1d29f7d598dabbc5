//! Proposals of commands.

use std::time::Duration;

use evener_core::{
    command::{Command, Outcome},
    common::{ContextId, FeatureLevel, LogIndex},
    events::append::Refusal,
};

use super::Cluster;
use crate::{
    error::{Class, Error, ErrorReason},
    peers::requests::ReadAt,
    propose::proposal::Group,
    raft::WriteError,
};

/// How long to wait before asking the leader again.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(20);

impl Cluster {
    /// Proposes one command to the log, and returns its outcome.
    ///
    /// # Errors
    ///
    /// Those of [`Cluster::append`].
    pub async fn propose(&self, command: Command) -> Result<Outcome, Error> {
        let (_, outcomes) = self.propose_all(&[command]).await?;
        outcomes.into_iter().next().ok_or_else(|| Error::unknown("the answer is empty"))
    }

    /// Proposes commands to the log in one entry, and returns the entry's index and the outcomes.
    ///
    /// # Errors
    ///
    /// Those of [`Cluster::append`].
    pub async fn propose_all(&self, commands: &[Command]) -> Result<(LogIndex, Vec<Outcome>), Error> {
        self.check_running()?;
        if let Some(passed) = commands.iter().find_map(|command| command.may_be_proposed().err()) {
            return Err(Refusal::Limit(passed).into());
        }
        self.check_levels(commands)?;
        self.proposer.propose(Group::new(ContextId::DEFAULT, commands)).await
    }

    /// Waits until the log has a feature level that this build supports.
    ///
    /// # Errors
    ///
    /// It has not reached one in time.
    pub async fn wait_upgraded(&self) -> Result<(), Error> {
        self.proposer.wait_upgraded().await
    }

    /// Refuses commands that a member may not understand.
    pub(super) fn check_levels(&self, commands: &[Command]) -> Result<(), Error> {
        commands.iter().map(Command::level).max().map_or(Ok(()), |needed| self.check_level(needed))
    }

    /// Answers a peer's request to the leader for a read index.
    pub(crate) async fn serve_read_index(&self) -> ReadAt {
        match self.consensus.read_index().await {
            Ok(index) => ReadAt::Index(index),
            Err(WriteError::NotLeader(_) | WriteError::Unknown(_)) => ReadAt::NotLeader,
        }
    }

    /// Returns an error if not all members understand this level.
    pub(crate) fn check_level(&self, needed: FeatureLevel) -> Result<(), Error> {
        let level = self.state().level;
        if needed <= level {
            return Ok(());
        }
        let why = format!("the cluster is at feature level {level}, and this needs level {needed}");
        Err(Error::new(Class::Refused, why + ": upgrade all members first").reason(ErrorReason::OlderMember))
    }

    /// Returns an error if this node has stopped.
    pub(super) fn check_running(&self) -> Result<(), Error> {
        match &*self.stopped.borrow() {
            Some(why) => Err(Error::stopped(why)),
            None => Ok(()),
        }
    }
}
