//! The sessions of a processor in this program: if one is lost, the next one begins.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use evener_api::internal::Handlers;
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    driver::{Driver, End},
    lease::{Lease, renew},
    program::Program,
    progress::{Request, Sender, join},
    refused::RefusedEvents,
    table::Table,
};
use crate::{error::ApiError, handler::Runner};

/// The wait before a session begins after the last one was lost.
const JOIN_RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long the end of a session may take.
const LEAVE_WAIT: Duration = Duration::from_secs(2);

/// See the [module](self).
pub(super) struct Sessions {
    pub lease: Duration,
    pub table: Arc<Table>,
    pub runner: Arc<dyn Runner>,
    pub handlers: Handlers,
}

impl Sessions {
    /// Handles events until `stop` is cancelled.
    pub(super) async fn run(self, stop: CancellationToken) {
        let processor = &self.table.definition.name;
        while !stop.is_cancelled() {
            // Unwind safety: the next session takes its state from the database.
            match AssertUnwindSafe(self.session(&stop)).catch_unwind().await {
                Ok(Ok(End::Stopped)) => return,
                Ok(Ok(End::Lost)) => tracing::warn!(processor, "lost the lease of a processor; joining it again"),
                Ok(Err(error)) => tracing::warn!(processor, %error, "failed to join a processor; retrying"),
                Err(_) => tracing::error!(processor, "the session of a processor panicked; joining it again"),
            }
            stop.run_until_cancelled(sleep(JOIN_RETRY_DELAY)).await;
        }
    }

    async fn session(&self, stop: &CancellationToken) -> Result<End, ApiError> {
        let (lease_time, database) = (self.lease, self.table.database.clone());
        let signals = database.signals().await?;
        let (me, sent) = join(&self.table, lease_time).await?;
        let (until, lease) = Lease::new(sent, lease_time);
        let definition = self.table.definition.clone();
        let renewing = renew(database.clone(), definition.name.clone(), me, lease_time, until);
        let _renewing = AbortOnDropHandle::new(tokio::spawn(renewing));
        let (messages, inbox) = mpsc::unbounded_channel();
        let (requests, requested) = mpsc::unbounded_channel();
        let refused: Arc<RefusedEvents> = Arc::default();
        let (table, checks_each) = (self.table.clone(), false);
        let sender =
            Sender { table, me, messages: messages.clone(), sent_state: None, refused: refused.clone(), checks_each };
        let _sending = AbortOnDropHandle::new(tokio::spawn(sender.serve(requested, signals.processors, lease_time)));
        let program = Program {
            name: definition.name.as_str().into(),
            id: self.table.id,
            definition,
            runner: self.runner.clone(),
            handlers: self.handlers.clone(),
            database,
            me,
            lease,
            known: self.table.known(),
            messages,
            refused,
            emits_dropped: self.table.emits_dropped.clone(),
            started: Instant::now(),
            wanted: Mutex::default(),
            evidence: Arc::default(),
        };
        let driver = Driver::new(Arc::new(program), requests.clone());
        let end = driver.run(inbox, signals.appended, stop.clone()).await;
        if end == End::Stopped {
            let (left, has_left) = oneshot::channel();
            let _ = requests.send(Request::Leave(left));
            // Otherwise others take over when the lease has expired.
            let _ = timeout(LEAVE_WAIT, has_left).await;
        }
        Ok(end)
    }
}
