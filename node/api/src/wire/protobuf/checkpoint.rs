//! The tables of checkpoints in messages: a node applies their rules, and the worker that handles the events has the
//! database.

use evener_core::{
    common::{ClusterId, Epoch, Position, hash},
    effects::checkpoint::{Changes, NextChange, Record, Row, Save},
    segment::Segment,
};
use parking_lot::Mutex;
use prost::Message;
use uuid::Uuid;

use super::generated::evener::{
    CheckpointChanges, CheckpointPart, CheckpointRecord, CheckpointRow, CheckpointSave, CheckpointTables,
    ClaimCheckpoint,
};
use crate::{codes, error::ApiError, handler::Store};

/// The most records of a message, which has less than a megabyte then.
const RECORDS_MAX: usize = 50_000;

impl From<&Row> for CheckpointRow {
    fn from(row: &Row) -> Self {
        let Segment { id: segment, mask } = row.part;
        let (epoch, next, cluster) = (row.epoch.0, row.next.0, row.cluster.0.as_bytes().to_vec());
        Self { segment, mask, epoch, next, cluster }
    }
}

impl From<&Record> for CheckpointRecord {
    fn from(record: &Record) -> Self {
        Self { position: record.position.0, hash: record.hash, handled: record.handled }
    }
}

impl From<&CheckpointRecord> for Record {
    fn from(record: &CheckpointRecord) -> Self {
        Self { position: Position(record.position), hash: record.hash, handled: record.handled }
    }
}

impl From<&Save> for CheckpointSave {
    fn from(save: &Save) -> Self {
        let part = |(part, change): &(Segment, Option<NextChange>)| {
            let (from, to) = change.map(|change| (change.from.0, change.to.0)).unzip();
            CheckpointPart { segment: part.id, mask: part.mask, from, to }
        };
        Self {
            cluster: save.cluster.0.as_bytes().to_vec(),
            epoch: save.epoch.0,
            parts: save.parts.iter().map(part).collect(),
            records: save.records.iter().map(Into::into).collect(),
            replayed_from: save.replayed_from.map(|from| from.0),
        }
    }
}

/// Returns what a worker writes in a transaction.
pub(crate) fn save(save: &CheckpointSave) -> Result<Save, ApiError> {
    let part = |part: &CheckpointPart| {
        let change = part.from.zip(part.to);
        let change = change.map(|(from, to)| NextChange { from: Position(from), to: Position(to) });
        (Segment { id: part.segment, mask: part.mask }, change)
    };
    Ok(Save {
        cluster: cluster(&save.cluster)?,
        epoch: Epoch(save.epoch),
        parts: save.parts.iter().map(part).collect(),
        records: save.records.iter().map(Into::into).collect(),
        replayed_from: save.replayed_from.map(Position),
    })
}

fn cluster(bytes: &[u8]) -> Result<ClusterId, ApiError> {
    let wrong = |_| ApiError::new(&codes::BAD_BODY, "the `cluster` of a checkpoint must be a UUID of 16 bytes");
    Uuid::from_slice(bytes).map(ClusterId).map_err(wrong)
}

pub fn rows(rows: &[CheckpointRow]) -> Result<Vec<Row>, ApiError> {
    let row = |row: &CheckpointRow| {
        let part = Segment { id: row.segment, mask: row.mask };
        Ok(Row { part, epoch: Epoch(row.epoch), next: Position(row.next), cluster: cluster(&row.cluster)? })
    };
    rows.iter().map(row).collect()
}

/// Returns the message that asks a worker to claim a segment.
pub fn claim(number: u64, segment: Segment, changes: Option<(Changes, u64)>) -> ClaimCheckpoint {
    let changes = changes.map(|(changes, digest)| CheckpointChanges {
        digest,
        removed: changes
            .removed
            .iter()
            .map(|part| CheckpointRow { segment: part.id, mask: part.mask, ..CheckpointRow::default() })
            .collect(),
        inserted: changes.inserted.iter().map(Into::into).collect(),
        settled: changes.settled.iter().map(Into::into).collect(),
        passed_over: changes.passed_over.iter().map(Into::into).collect(),
    });
    ClaimCheckpoint { number, segment: segment.id, mask: segment.mask, changes }
}

fn changes(changes: &CheckpointChanges) -> Result<Changes, ApiError> {
    Ok(Changes {
        removed: changes.removed.iter().map(|row| Segment { id: row.segment, mask: row.mask }).collect(),
        inserted: rows(&changes.inserted)?,
        settled: changes.settled.iter().map(Into::into).collect(),
        passed_over: changes.passed_over.iter().map(Into::into).collect(),
    })
}

/// Reads or changes the tables in the worker's database, and returns the parts of the answer.
pub(crate) async fn answer(
    store: Option<&dyn Store>,
    processor: &str,
    asked: &ClaimCheckpoint,
) -> Vec<CheckpointTables> {
    let number = asked.number;
    let tables = match store {
        Some(store) => claimed(store, processor, asked).await,
        None => Err("the handlers of this worker take no `Checkpoint`".to_owned()),
    };
    let mut tables = match tables {
        Ok(tables) => tables,
        Err(error) => return vec![CheckpointTables { number, error, ..CheckpointTables::default() }],
    };
    let mut parts = Vec::new();
    while tables.records.len() > RECORDS_MAX {
        let records = tables.records.split_off(tables.records.len() - RECORDS_MAX);
        parts.push(CheckpointTables { number, records, more: true, ..CheckpointTables::default() });
    }
    parts.push(CheckpointTables { number, ..tables });
    parts
}

async fn claimed(store: &dyn Store, processor: &str, asked: &ClaimCheckpoint) -> Result<CheckpointTables, String> {
    let wanted = match &asked.changes {
        Some(wanted) => Some((wanted.digest, changes(wanted).map_err(|error| error.message.to_string())?)),
        None => None,
    };
    let found = Mutex::new(CheckpointTables::default());
    let rule = |rows: &[Row], records: &[Record]| {
        let (mut rows, mut records) = (rows.to_vec(), records.to_vec());
        rows.sort_unstable();
        records.sort_unstable();
        let (rows, records) = (rows.iter().map(Into::into).collect(), records.iter().map(Into::into).collect());
        let tables = CheckpointTables { rows, records, ..CheckpointTables::default() };
        let digest = hash::sequence(&tables.encode_to_vec());
        let (tables, changes) = match &wanted {
            Some((based_on, changes)) if *based_on == digest => {
                (CheckpointTables { changed: true, ..CheckpointTables::default() }, changes.clone())
            }
            _ => (CheckpointTables { digest, ..tables }, Changes::default()),
        };
        *found.lock() = tables;
        Ok(changes)
    };
    let segment = Segment { id: asked.segment, mask: asked.mask };
    store.claim(processor, segment, &rule).await.map_err(|error| error.to_string())?;
    Ok(found.into_inner())
}
