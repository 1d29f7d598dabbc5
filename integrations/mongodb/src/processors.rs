//! The documents of processors.
//!
//! The state of a version, a segment or a sequence is JSON text, since BSON lacks unsigned numbers. The fields beside
//! it are copies for operators.

use std::{io, time::Duration};

use evener::integration::database::{CRITERIA_KEPT, Changes, Header, ProgramRow, Version, VersionChanges, VersionRow};
use evener_core::{
    common::{Epoch, LogIndex, NodeId, Position},
    processor::{Definition, version::split},
};
use mongodb::{
    bson::{Bson, DateTime, Document, doc},
    error::Result,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

use crate::{
    document::{long, timestamp},
    schema::{PROCESSORS, PROGRAMS, SEGMENTS, SET_ASIDE, VERSIONS},
    session::Session,
};

/// The document for all versions of a processor.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Family {
    changes: u64,
    pub stamp: i64,
    last_epoch: u64,
    last_program: u64,
    locked_at: Option<DateTime>,
    /// In one document, so that it can be read without a transaction.
    pub progress: Vec<Progress>,
}

#[derive(Deserialize)]
pub(crate) struct Progress {
    pub processor: String,
    pub next: Position,
    pub resetting: bool,
}

/// A program that runs a processor. Its lease is not in [`Family`], where a renewal would wait for the lock.
#[derive(Deserialize)]
struct Program {
    processor: String,
    program: NodeId,
    criteria: String,
}

impl Family {
    pub(crate) fn header(&self) -> Header {
        Header {
            changes: LogIndex(self.changes),
            stamp: self.stamp,
            last_epoch: Epoch(self.last_epoch),
            last_program: NodeId(self.last_program),
            now: self.locked_at.map(timestamp).unwrap_or_default(),
        }
    }
}

pub(crate) async fn load(session: &mut Session<'_>, family: &str) -> Result<(Vec<ProgramRow>, Vec<Version>)> {
    let mut versions = Vec::new();
    for row in states::<VersionRow>(session, VERSIONS, doc! { "family": family }).await? {
        let segments = states(session, SEGMENTS, doc! { "_id.processor": &row.name }).await?;
        let set_aside = states(session, SET_ASIDE, doc! { "_id.processor": &row.name }).await?;
        versions.push(Version { row, segments, set_aside });
    }
    let programs = session.all(PROGRAMS, doc! { "family": family, "ended": null }, None).await?;
    let row = |Program { processor, program, .. }| ProgramRow { processor, program };
    Ok((programs.into_iter().map(row).collect(), versions))
}

pub(crate) async fn define(session: &mut Session<'_>, family: &str, processor: &Definition) -> Result<bool> {
    let identity = doc! { "context": long(processor.context.0), "fingerprint": long(processor.fingerprint()) };
    if let Some(known) = session.get::<Document>(VERSIONS, &processor.name).await? {
        return Ok(known.get_document("identity")? == &identity);
    }
    session.upsert(VERSIONS, &processor.name, doc! { "$set": { "family": family, "identity": identity } }).await?;
    Ok(true)
}

pub(crate) async fn register(
    session: &mut Session<'_>,
    processor: &Definition,
    program: NodeId,
    lease: Duration,
) -> Result<()> {
    let fields = doc! {
        "family": split(&processor.name).0,
        "processor": &processor.name,
        "program": long(program.0),
        "criteria": json(&processor.criteria)?,
        "lease_ms": millis(lease),
    };
    let update = doc! { "$set": fields, "$currentDate": { "renewed": true } };
    session.upsert(PROGRAMS, program_id(&processor.name, program), update).await
}

/// Renews a lease. A transaction that has just seen it as expired then fails to end the program.
pub(crate) async fn renew(session: &mut Session<'_>, processor: &str, program: NodeId) -> Result<bool> {
    let (programs, running) =
        (session.collection::<Document>(PROGRAMS), doc! { "_id": program_id(processor, program), "ended": null });
    let renewed = programs.update_one(running, doc! { "$currentDate": { "renewed": true } });
    Ok(renewed.session(session.inner()).await?.matched_count == 1)
}

pub(crate) async fn expired(session: &mut Session<'_>, family: &str) -> Result<Vec<NodeId>> {
    let filter = doc! { "family": family, "ended": null, "$expr": is_older("$renewed", "$lease_ms") };
    Ok(session.all::<Program>(PROGRAMS, filter, None).await?.into_iter().map(|lost| lost.program).collect())
}

/// Returns the criteria of the programs that run a processor, or have just ended.
pub(crate) async fn criteria(session: &mut Session<'_>, processor: &str) -> Result<Vec<String>> {
    let programs = session.all::<Program>(PROGRAMS, doc! { "processor": processor, "$nor": [forgotten()] }, None);
    Ok(programs.await?.into_iter().map(|program| program.criteria).collect())
}

pub(crate) async fn save(session: &mut Session<'_>, family: &str, changes: &Changes) -> Result<()> {
    let Changes { header, versions, ended, is_public } = changes;
    let mut progress = Vec::new();
    for version @ VersionChanges { name, passed, is_resetting, .. } in versions {
        save_version(session, version).await?;
        progress.push(doc! { "processor": name, "next": long(passed.0), "resetting": is_resetting });
    }
    if !ended.is_empty() {
        session.delete_all(PROGRAMS, doc! { "family": family, "$and": [forgotten()] }).await?;
        let ended: Vec<_> = ended.iter().map(|program| long(program.0)).collect();
        let (programs, ended) =
            (session.collection::<Document>(PROGRAMS), doc! { "family": family, "program": { "$in": ended } });
        programs.update_many(ended, doc! { "$currentDate": { "ended": true } }).session(session.inner()).await?;
    }
    let mut fields = doc! {
        "changes": long(header.changes.0),
        "stamp": header.stamp,
        "last_epoch": long(header.last_epoch.0),
        "last_program": long(header.last_program.0),
        "progress": progress,
    };
    if *is_public {
        fields.insert("announced", long(header.changes.0));
    }
    session.upsert(PROCESSORS, family, doc! { "$set": fields }).await
}

async fn save_version(session: &mut Session<'_>, version: &VersionChanges) -> Result<()> {
    let name = &version.name;
    let id = |segment: &u32| doc! { "processor": name, "segment": long(*segment) };
    let mut segments = Vec::new();
    for row in &version.segments {
        let (next, owner) = (long(row.next.0), row.owner.map(|owner| long(owner.0)));
        segments.push(doc! { "_id": id(&row.segment), "next": next, "owner": owner, "state": json(row)? });
    }
    let removed = version.removed_segments.iter().map(id).collect();
    replace(session, SEGMENTS, segments, removed).await?;

    let id = |sequence: &Uuid| doc! { "processor": name, "id": sequence.to_string() };
    let mut set_aside = Vec::new();
    for row in &version.set_aside {
        let (sequence, cause, state) = (&row.sequence, &row.cause, json(row)?);
        set_aside.push(doc! {
            "_id": id(&row.id), "sequence": sequence, "cause": cause, "dead": row.dead, "state": state,
        });
    }
    let removed = version.removed_set_aside.iter().map(id).collect();
    replace(session, SET_ASIDE, set_aside, removed).await?;

    if let Some(row) = &version.row {
        session.upsert(VERSIONS, name, doc! { "$set": { "state": json(row)? } }).await?;
    }
    Ok(())
}

/// Writes any number of documents and removes others, with two commands.
async fn replace(
    session: &mut Session<'_>,
    collection: &str,
    documents: Vec<Document>,
    mut removed: Vec<Document>,
) -> Result<()> {
    for document in &documents {
        removed.push(document.get_document("_id")?.clone());
    }
    if !removed.is_empty() {
        session.delete_all(collection, doc! { "_id": { "$in": removed } }).await?;
    }
    session.insert_all(collection, documents).await
}

async fn states<T: DeserializeOwned>(session: &mut Session<'_>, collection: &str, filter: Document) -> Result<Vec<T>> {
    let documents = session.all::<Document>(collection, filter, None).await?;
    documents.iter().map(|found| Ok(serde_json::from_str(found.get_str("state")?).map_err(io::Error::from)?)).collect()
}

fn json(value: &impl Serialize) -> Result<String> {
    Ok(serde_json::to_string(value).map_err(io::Error::from)?)
}

fn program_id(processor: &str, program: NodeId) -> String {
    format!("{processor}/{}", program.0)
}

/// Returns the filter of the programs whose criteria no longer count.
fn forgotten() -> Document {
    doc! { "ended": { "$exists": true }, "$expr": is_older("$ended", millis(CRITERIA_KEPT)) }
}

/// Returns an expression that compares the age of a date by the clock of the server.
fn is_older(field: &str, millis: impl Into<Bson>) -> Document {
    doc! { "$gt": [{ "$subtract": ["$$NOW", field] }, millis.into()] }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
