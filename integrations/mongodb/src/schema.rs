//! The collections, their indexes, and their version.

use evener::{codes, error::ApiError};
use mongodb::{
    Database, IndexModel,
    bson::{self, Document, doc},
    error::Result,
    options::IndexOptions,
};
use serde::Deserialize;
use uuid::Uuid;

use crate::error::{NAMESPACE_EXISTS, api, has_code, misconfigured};

/// The version of the documents. Each released version has a fixture in `tests`.
const VERSION: i32 = 1;

/// One document, which is written when everything else exists.
const STORE: &str = "evener_store";
/// The head of each context, which an append locks.
pub(crate) const CONTEXTS: &str = "evener_contexts";
pub(crate) const EVENTS: &str = "evener_events";
pub(crate) const SOURCES: &str = "evener_sources";
/// One document for all versions of a processor, which each change locks.
pub(crate) const PROCESSORS: &str = "evener_processors";
pub(crate) const VERSIONS: &str = "evener_processor_versions";
pub(crate) const PROGRAMS: &str = "evener_programs";
pub(crate) const SEGMENTS: &str = "evener_segments";
pub(crate) const SET_ASIDE: &str = "evener_set_aside";

#[derive(Deserialize)]
struct Identity {
    version: i32,
    id: bson::Uuid,
}

/// Returns the keys of the index that orders all events, or those with the same value in a field.
pub(crate) fn index_by(field: Option<&str>) -> Document {
    field.into_iter().chain(["context", "position"]).map(|key| (key.to_owned(), 1.into())).collect()
}

/// Checks the server, creates what is missing if it may, and returns the id of the store.
pub(crate) async fn open(database: &Database, may_create: bool) -> std::result::Result<Uuid, ApiError> {
    let hello = database.run_command(doc! { "hello": 1 }).await;
    let hello = hello.map_err(|error| api(error).doing("failed to connect to the database"))?;
    if !hello.contains_key("setName") && hello.get_str("msg").ok() != Some("isdbgrid") {
        let error =
            misconfigured("the MongoDB server is standalone, and a store needs the transactions of a replica set");
        return Err(error.hint("start mongod with `--replSet rs0` and run `rs.initiate()`; one member is enough"));
    }
    if !may_create && database.collection::<Document>(STORE).find_one(doc! {}).await.map_err(api)?.is_none() {
        return Err(misconfigured("the database has no event store").hint("check the name of the database in the URL"));
    }
    let Identity { version, id } =
        identity(database).await.map_err(|error| api(error).doing("failed to open the collections"))?;
    if version > VERSION {
        let message = format!("the collections of the store have version {version}, and this program knows {VERSION}");
        return Err(ApiError::new(&codes::OUTDATED, message).hint("build this program with a later version of Evener"));
    }
    Ok(Uuid::from_bytes(id.bytes()))
}

async fn identity(database: &Database) -> Result<Identity> {
    let store = database.collection(STORE);
    loop {
        if let Some(identity) = store.find_one(doc! { "_id": "store" }).await? {
            return Ok(identity);
        }
        create(database).await?;
        let new = doc! { "$setOnInsert": { "version": VERSION, "id": bson::Uuid::new() } };
        store.update_one(doc! { "_id": "store" }, new).upsert(true).await?;
    }
}

/// Creates the collections. Several programs may do so at once.
async fn create(database: &Database) -> Result<()> {
    for name in [CONTEXTS, SOURCES, PROCESSORS, VERSIONS, PROGRAMS] {
        match database.create_collection(name).await {
            Err(error) if has_code(&error, NAMESPACE_EXISTS) => {}
            created => created?,
        }
    }
    for name in [SEGMENTS, SET_ASIDE] {
        let index = IndexModel::builder().keys(doc! { "_id.processor": 1 }).build();
        database.collection::<Document>(name).create_index(index).await?;
    }
    let indexes = [None, Some("stream"), Some("type"), Some("tags")].map(|field| {
        let options = IndexOptions::builder().unique(field.is_none()).build();
        IndexModel::builder().keys(index_by(field)).options(options).build()
    });
    database.collection::<Document>(EVENTS).create_indexes(indexes).await.map(drop)
}
