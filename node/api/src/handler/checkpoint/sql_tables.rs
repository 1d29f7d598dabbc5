//! The version and the columns of the tables of checkpoints.

use evener_core::{
    common::{ClusterId, Epoch, Position},
    effects::checkpoint::{Record, Row},
    segment::Segment,
};
use uuid::Uuid;

/// The newest version of the tables that this build can use.
const VERSION: i64 = 1;

/// Refuses tables that a later release has migrated.
pub(super) fn check_version(stored: Option<i64>) -> Result<(), String> {
    match stored {
        Some(version) if version > VERSION => Err(format!(
            "the checkpoint tables have version {version}, but this program supports only version {VERSION}; rebuild \
             it with the release of Evener that migrated them"
        )),
        _ => Ok(()),
    }
}

pub(super) fn not_created(error: sqlx::Error) -> String {
    format!(
        "the tables of checkpoints cannot be created ({error}); create them with the statements of \
         `CheckpointDatabase::TABLES`"
    )
}

/// The most records in a statement.
const RECORDS_MAX: usize = 4_096;

/// Returns a statement for each chunk of records. Its list has their positions and hashes between these two texts.
pub(super) fn listing(statement: &str, (before, after): (&str, &str), records: &[Record]) -> Vec<String> {
    let value = |Record { position, hash, .. }: &Record| format!("({before}{}, {hash}{after})", column(position.0));
    let with = |records: &[Record]| statement.replace("{}", &Vec::from_iter(records.iter().map(value)).join(", "));
    records.chunks(RECORDS_MAX).map(with).collect()
}

/// A row or a record as its columns.
pub(super) type Columns = (i64, i64, i64, i64, String);

/// Converts to the type of the columns. Positions and epochs are far below 2^63.
pub(super) const fn column(value: u64) -> i64 {
    value.cast_signed()
}

pub(super) fn row((segment, mask, epoch, next, cluster): Columns) -> Row {
    let part = Segment { id: segment as u32, mask: mask as u32 };
    // An invalid id is treated as that of an unknown cluster.
    let cluster = ClusterId(Uuid::parse_str(&cluster).unwrap_or_default());
    Row { part, epoch: Epoch(epoch.cast_unsigned()), next: Position(next.cast_unsigned()), cluster }
}

pub(super) const fn record((position, hash, handled): (i64, i64, bool)) -> Record {
    Record { position: Position(position.cast_unsigned()), hash: hash as u32, handled }
}
