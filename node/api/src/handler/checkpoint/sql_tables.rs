//! The version, the columns and the shared statements of the tables of checkpoints.

use evener_core::{
    checkpoint::{Record, Row},
    id::{ClusterId, Epoch, Position},
    segment::Segment,
};
use uuid::Uuid;

/// The newest version of the tables that this build can use.
const VERSION: i64 = 1;

/// Reads the version of the tables, which is 1 if this row is missing. No processor has a name with a slash.
///
/// A table of its own would need privileges that existing roles lack. Only claims check the version, so a migration
/// that writes the row must also fence the programs that hold claims.
pub(super) const READ_VERSION: &str = "SELECT next FROM evener_checkpoints WHERE processor = 'evener/version'";

/// Moves `next`, and returns its new value if the row was as expected. Under `SERIALIZABLE`, an `UPDATE` would scan the
/// small table, and so conflict with those of all other segments.
pub(super) const MOVE_ROW: &str =
    "INSERT INTO evener_checkpoints AS known (processor, segment, mask, epoch, next, cluster)
    VALUES ($1, $2, $3, $4, -1, $5) ON CONFLICT (processor, segment, mask) DO UPDATE SET next = $6
    WHERE known.epoch = $4 AND known.cluster = $5 AND known.next = $7 RETURNING next";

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

/// The most records in a statement. SQLite allows 32,766 values.
pub(super) const RECORDS_MAX: usize = 4_096;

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
