//! The operations of one session on the collections of a store.

use std::borrow::BorrowMut;

use evener_core::common::{ContextId, Position};
use futures::TryStreamExt;
use mongodb::{
    ClientSession, Collection, Database,
    bson::{Bson, DateTime, Document, doc},
    error::{Error, Result},
    options::{FindOptions, ReturnDocument},
};
use serde::{Deserialize, de::DeserializeOwned};

use crate::{document::long, schema::CONTEXTS};

/// A session of the store, or a borrowed one of the program.
pub(crate) struct Session<'s> {
    database: Database,
    inner: Box<dyn BorrowMut<ClientSession> + Send + 's>,
    /// The context that its transaction has locked.
    pub locked: Option<Head>,
}

/// The document of a context.
#[derive(Clone, Copy, Deserialize)]
pub(crate) struct Head {
    #[serde(rename = "_id")]
    pub context: ContextId,
    #[serde(default)]
    pub next: Position,
    /// The time of the latest events.
    pub recorded: Option<DateTime>,
    pub locked_at: DateTime,
}

impl<'s> Session<'s> {
    pub(crate) fn new(database: Database, inner: impl BorrowMut<ClientSession> + Send + 's) -> Self {
        Self { database, inner: Box::new(inner), locked: None }
    }

    pub(crate) fn inner(&mut self) -> &mut ClientSession {
        (*self.inner).borrow_mut()
    }

    pub(crate) fn collection<T: Send + Sync>(&self, name: &str) -> Collection<T> {
        self.database.collection(name)
    }

    pub(crate) async fn get<T: DeserializeOwned + Send + Sync>(
        &mut self,
        collection: &str,
        id: impl Into<Bson>,
    ) -> Result<Option<T>> {
        self.collection(collection).find_one(doc! { "_id": id.into() }).session(self.inner()).await
    }

    pub(crate) async fn all<T: DeserializeOwned + Send + Sync + Unpin>(
        &mut self,
        collection: &str,
        filter: Document,
        options: Option<FindOptions>,
    ) -> Result<Vec<T>> {
        let mut cursor =
            self.collection::<T>(collection).find(filter).with_options(options).session(self.inner()).await?;
        cursor.stream(self.inner()).try_collect().await
    }

    /// Updates a document, which is created if it is missing.
    pub(crate) async fn upsert(&mut self, collection: &str, id: impl Into<Bson>, update: Document) -> Result<()> {
        let collection = self.collection::<Document>(collection);
        collection.update_one(doc! { "_id": id.into() }, update).upsert(true).session(self.inner()).await.map(drop)
    }

    pub(crate) async fn insert_all(&mut self, collection: &str, documents: Vec<Document>) -> Result<()> {
        if !documents.is_empty() {
            self.collection::<Document>(collection).insert_many(documents).session(self.inner()).await?;
        }
        Ok(())
    }

    pub(crate) async fn delete_all(&mut self, collection: &str, filter: Document) -> Result<()> {
        self.collection::<Document>(collection).delete_many(filter).session(self.inner()).await.map(drop)
    }

    /// Locks a document by changing it. This fails if another transaction has changed it since this one began.
    pub(crate) async fn lock_document<T: DeserializeOwned + Send + Sync>(
        &mut self,
        collection: &str,
        id: impl Into<Bson>,
    ) -> Result<T> {
        // The time alone may be the same as before, and an update that changes nothing takes no lock.
        let update = doc! { "$inc": { "locks": 1_i64 }, "$currentDate": { "locked_at": true } };
        let collection = self.collection(collection);
        let locked = collection.find_one_and_update(doc! { "_id": id.into() }, update).upsert(true);
        let locked = locked.return_document(ReturnDocument::After).session(self.inner()).await?;
        locked.ok_or_else(|| Error::custom("an upsert returned no document".to_owned()))
    }

    /// Locks a context, unless the transaction has done so.
    pub(crate) async fn lock_context(&mut self, context: ContextId) -> Result<Head> {
        if let Some(head) = self.locked.filter(|head| head.context == context) {
            return Ok(head);
        }
        let head = self.lock_document(CONTEXTS, long(context.0)).await?;
        Ok(*self.locked.insert(head))
    }
}
