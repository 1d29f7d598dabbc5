//! A node that runs in this process, and the shortcuts that its handle takes.

use std::{ops::Deref, path::Path, sync::Arc};

use evener_api::internal::{Pending, RETRY_TIME};
use evener_core::events::{
    ReadVersion,
    append::{Appended, Request},
};
use evener_server::internal::{
    Applications,
    backup::{self, Backup},
    node::running_node::RunningNode,
    process::logs::Log,
};
use tokio::time::Instant;

use super::{Inner, Node};
use crate::{cloudevent::Identified, error::ApiError};

pub(super) struct Embedded {
    node: RunningNode,
    /// The last field, so that it also writes what the node logs while it is dropped.
    _log: Option<Log>,
}

impl Deref for Embedded {
    type Target = RunningNode;

    fn deref(&self) -> &RunningNode {
        &self.node
    }
}

impl Embedded {
    pub(super) async fn read_version(&self) -> Option<ReadVersion> {
        self.cluster.read_version().await
    }

    pub(super) fn append_on<'r>(&'r self, read_version: ReadVersion, request: &'r Request) -> Pending<'r, Appended> {
        Box::pin(self.engine.append(request, Some(read_version)))
    }

    /// Starts an append that does not need its request any more, if possible. A failure returns the request.
    pub(super) fn start_append<'n>(
        &'n self,
        begun: Instant,
        request: &Request,
    ) -> Option<impl Future<Output = Result<Appended, Box<(Request, ApiError)>>> + use<'n>> {
        self.engine
            .is_ready(request, &None.into())
            .then(|| self.engine.start_append(begun, &Identified::append(request)))
    }
}

impl Node {
    pub(super) fn of_running(node: RunningNode, log: Option<Log>) -> Self {
        let inner = Inner::new(Arc::new(node.engine.clone()), format!("/evener/{}", node.name), RETRY_TIME);
        Self(Arc::new(Inner { running: Some(Embedded { node, _log: log }), ..inner }))
    }

    /// Backs up the cluster into a directory on this machine while it runs: events, processors with their progress, and
    /// set-aside events, all as of the same moment. Another backup into the same directory copies only what is new. A
    /// path that ends in `.tar` is a new file with the whole backup.
    ///
    /// # Errors
    /// If the directory contains other data, the file exists, the destination cannot be written, or no node answers.
    pub async fn backup(&self, target: impl AsRef<Path>) -> Result<Backup, ApiError> {
        backup::backup(&*self.0.service, target.as_ref(), backup::BACKUP_RATE).await
    }

    /// Returns the handle through which a gateway serves applications; `None` for a client.
    #[must_use]
    pub fn applications(&self) -> Option<Applications> {
        Some(self.0.running.as_ref()?.engine.applications())
    }

    /// Returns the parts of the node, for Evener's own tests.
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    #[must_use]
    pub fn running(&self) -> Option<&RunningNode> {
        self.0.running.as_deref()
    }
}
