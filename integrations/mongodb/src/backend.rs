//! MongoDB as the database of a store.
//!
//! A transaction sees commits that no majority has yet, and that an election may roll back. Nothing that it has read
//! may take effect until a majority has it: neither the answer to a repeated append, nor the epoch of a claim.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use evener::{
    error::ApiError,
    integration::database::{
        Access, Changes, Database, Events, Header, ProgramRow, Signals, Transaction, Version, failure,
    },
};
use evener_core::{
    common::{NodeId, Position},
    processor::{Definition, version::split},
};
use mongodb::{
    bson::{Timestamp, doc},
    error::{Error, ErrorKind, TRANSIENT_TRANSACTION_ERROR, UNKNOWN_TRANSACTION_COMMIT_RESULT},
    options::ReadConcern,
};
use parking_lot::Mutex;
use tokio::{
    sync::OnceCell,
    time::{sleep, timeout},
};
use uuid::Uuid;

use crate::{
    error::api,
    listener::Listener,
    locks::LockWait,
    processors::{self, Family},
    schema::PROCESSORS,
    session::Session,
};

/// How long a majority may take to confirm a commit: longer than an election with the default settings.
const MAJORITY_WAIT: Duration = Duration::from_secs(20);
/// The wait before the server is asked for that confirmation again.
const MAJORITY_RETRY_DELAY: Duration = Duration::from_millis(5);

pub(crate) struct Backend {
    database: mongodb::Database,
    id: Uuid,
    /// The time of the latest operation that this program has seen. A new primary answers once it has caught up to it.
    seen: Arc<Mutex<Option<Timestamp>>>,
    listener: OnceCell<Listener>,
}

impl Backend {
    pub(crate) fn new(database: mongodb::Database, id: Uuid) -> Self {
        Self { database, id, seen: Arc::default(), listener: OnceCell::new() }
    }

    async fn session(&self) -> Result<Open, ApiError> {
        let mut session = self.database.client().start_session().causal_consistency(true).await.map_err(api)?;
        if let Some(seen) = *self.seen.lock() {
            session.advance_operation_time(seen);
        }
        Ok(Open {
            session: Session::new(self.database.clone(), session),
            seen: self.seen.clone(),
            is_transaction: false,
        })
    }

    /// Begins a transaction that has all of its locks.
    async fn transaction(
        &self,
        access: Access,
        family: Option<&str>,
    ) -> Result<(Box<dyn Transaction>, Header), ApiError> {
        let mut wait = LockWait::new();
        loop {
            let mut open = self.session().await?;
            match open.try_lock(access, family).await {
                Ok(family) => return Ok((Box::new(open), family.header())),
                Err(error) if is_conflict(&error) => open.session.inner().abort_transaction().await.map_err(api)?,
                Err(error) => return Err(api(error)),
            }
            wait.pause(&self.database).await?;
        }
    }
}

/// Returns whether the server has aborted a transaction that may succeed if it begins again.
fn is_conflict(error: &Error) -> bool {
    error.contains_label(TRANSIENT_TRANSACTION_ERROR) && matches!(*error.kind, ErrorKind::Command(_))
}

#[async_trait]
impl Database for Backend {
    async fn begin(&self, access: Access) -> Result<Box<dyn Transaction>, ApiError> {
        match access {
            Access::Read => Ok(Box::new(self.session().await?)),
            Access::Append(_) => Ok(self.transaction(access, None).await?.0),
        }
    }

    async fn signals(&self) -> Result<Signals, ApiError> {
        Ok(self.listener.get_or_try_init(|| Listener::start(&self.database)).await.map_err(api)?.signals())
    }

    async fn open(&self, _: &str) -> Result<Uuid, ApiError> {
        Ok(self.id)
    }

    async fn lock(&self, family: &str, access: Access) -> Result<(Box<dyn Transaction>, Header), ApiError> {
        self.transaction(access, Some(family)).await
    }

    async fn renew(&self, processor: &str, program: NodeId, _: Duration) -> Result<bool, ApiError> {
        processors::renew(&mut self.session().await?.session, processor, program).await.map_err(api)
    }

    async fn wanted(&self, processor: &Definition) -> Result<(Position, Vec<String>), ApiError> {
        let mut session = self.session().await?.session;
        // In this order, the criteria include those of every program that ran when the head was read.
        let head = session.head(processor.context).await?;
        Ok((head, processors::criteria(&mut session, &processor.name).await.map_err(api)?))
    }

    async fn passed(&self, processor: &str, awaits_resets: bool) -> Result<Option<Position>, ApiError> {
        let mut open = self.session().await?;
        let family = open.session.get::<Family>(PROCESSORS, split(processor).0).await.map_err(api)?;
        open.note_time();
        let version = family.unwrap_or_default().progress.into_iter().find(|version| version.processor == processor);
        Ok(version.map(|version| if awaits_resets && version.resetting { Position(0) } else { version.next }))
    }
}

/// A transaction, or a session that only reads.
struct Open {
    session: Session<'static>,
    seen: Arc<Mutex<Option<Timestamp>>>,
    is_transaction: bool,
}

impl Open {
    async fn try_lock(&mut self, access: Access, family: Option<&str>) -> Result<Family, Error> {
        self.session.inner().start_transaction().read_concern(ReadConcern::snapshot()).await?;
        self.is_transaction = true;
        // The context comes first, because it changes most often.
        if let Access::Append(context) = access {
            self.session.lock_context(context).await?;
        }
        match family {
            Some(family) => self.session.lock_document(PROCESSORS, family).await,
            None => Ok(Family::default()),
        }
    }

    /// Commits, and asks again until the result is known.
    async fn confirm_commit(&mut self) -> Result<(), Error> {
        loop {
            match self.session.inner().commit_transaction().await {
                Err(error) if error.contains_label(UNKNOWN_TRANSACTION_COMMIT_RESULT) => {
                    sleep(MAJORITY_RETRY_DELAY).await
                }
                result => return result,
            }
        }
    }

    /// Waits until a majority has the state of the family that this transaction has locked.
    async fn confirm_state(&mut self, family: &str, header: &Header) -> Result<(), Error> {
        let families = self.session.collection::<Family>(PROCESSORS);
        while families.find_one(doc! { "_id": family }).await?.unwrap_or_default().stamp != header.stamp {
            sleep(MAJORITY_RETRY_DELAY).await;
            // This fails if the transaction was aborted, after which others may have replaced that state.
            self.session.get::<Family>(PROCESSORS, family).await?;
        }
        Ok(())
    }

    fn note_time(&mut self) {
        let mut seen = self.seen.lock();
        *seen = self.session.inner().operation_time().max(*seen);
    }
}

async fn by_majority(confirmed: impl Future<Output = Result<(), Error>>) -> Result<(), ApiError> {
    let late = |_| failure(format!("no majority of the replica set has answered within {MAJORITY_WAIT:?}"));
    timeout(MAJORITY_WAIT, confirmed).await.map_err(late)?.map_err(api)
}

#[async_trait]
impl Transaction for Open {
    fn events(&mut self) -> &mut dyn Events {
        &mut self.session
    }

    async fn load(&mut self, family: &str, header: &Header) -> Result<(Vec<ProgramRow>, Vec<Version>), ApiError> {
        let loaded = processors::load(&mut self.session, family).await.map_err(api)?;
        by_majority(self.confirm_state(family, header)).await.map(|()| loaded)
    }

    async fn define(&mut self, family: &str, processor: &Definition) -> Result<bool, ApiError> {
        processors::define(&mut self.session, family, processor).await.map_err(api)
    }

    async fn register(&mut self, processor: &Definition, program: NodeId, lease: Duration) -> Result<(), ApiError> {
        processors::register(&mut self.session, processor, program, lease).await.map_err(api)
    }

    async fn expired(&mut self, family: &str) -> Result<Vec<NodeId>, ApiError> {
        processors::expired(&mut self.session, family).await.map_err(api)
    }

    async fn save(&mut self, family: &str, changes: &Changes) -> Result<(), ApiError> {
        processors::save(&mut self.session, family, changes).await.map_err(api)
    }

    async fn commit(mut self: Box<Self>) -> Result<(), ApiError> {
        if self.is_transaction {
            by_majority(self.confirm_commit()).await?;
        }
        self.note_time();
        Ok(())
    }

    async fn release(mut self: Box<Self>) -> Result<(), ApiError> {
        // The state of a processor was confirmed when it was loaded. Only a commit confirms events.
        if self.is_transaction && self.session.locked.is_none() {
            return self.session.inner().abort_transaction().await.map_err(api);
        }
        self.commit().await
    }
}
