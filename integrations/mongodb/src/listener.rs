//! Follows the change stream of a database.
//!
//! A change only wakes readers, which continue from their positions. So no resume token is kept, and the size of the
//! oplog does not matter.

use std::time::Duration;

use evener::integration::database::Signals;
use futures::StreamExt;
use mongodb::{
    Database,
    bson::{Document, doc},
    change_stream::ChangeStream,
    error::Result,
};
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::schema::{CONTEXTS, PROCESSORS};

/// The wait before a change stream that has ended is opened again.
const REOPEN_DELAY: Duration = Duration::from_millis(500);

/// A change stream, which is closed when this is dropped.
pub(crate) struct Listener {
    senders: [watch::Sender<()>; 2],
    _task: AbortOnDropHandle<()>,
}

impl Listener {
    pub(crate) async fn start(database: &Database) -> Result<Self> {
        let senders = [(); 2].map(watch::Sender::new);
        let task = tokio::spawn(listen(open(database).await?, database.clone(), senders.clone()));
        Ok(Self { senders, _task: AbortOnDropHandle::new(task) })
    }

    pub(crate) fn signals(&self) -> Signals {
        let [appended, processors] = self.senders.each_ref().map(watch::Sender::subscribe);
        Signals { appended, processors }
    }
}

async fn open(database: &Database) -> Result<ChangeStream<Document>> {
    let appended = doc! { "ns.coll": CONTEXTS, "updateDescription.updatedFields.next": { "$exists": true } };
    let announced = doc! { "ns.coll": PROCESSORS, "updateDescription.updatedFields.announced": { "$exists": true } };
    let pipeline = [doc! { "$match": { "$or": [appended, announced] } }, doc! { "$project": { "in": "$ns.coll" } }];
    Ok(database.watch().pipeline(pipeline).await?.with_type())
}

async fn listen(
    mut changes: ChangeStream<Document>,
    database: Database,
    [appended, processors]: [watch::Sender<()>; 2],
) {
    loop {
        while let Some(Ok(change)) = changes.next().await {
            let signal = if change.get_str("in").ok() == Some(CONTEXTS) { &appended } else { &processors };
            signal.send_replace(());
        }
        changes = loop {
            sleep(REOPEN_DELAY).await;
            match open(&database).await {
                Ok(changes) => break changes,
                Err(error) => tracing::warn!(error = %error.kind, "failed to open the change stream; retrying"),
            }
        };
        // Changes of both kinds may be missing.
        appended.send_replace(());
        processors.send_replace(());
    }
}
