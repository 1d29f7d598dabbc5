//! The statements on the tables of checkpoints, generated from `statements.sql` by the test `tidy`.

/// Creates the table of rows, unless it exists.
#[rustfmt::skip]
pub(super) const CREATE_CHECKPOINTS: &str = "\
CREATE TABLE IF NOT EXISTS evener_checkpoints (
    processor TEXT NOT NULL,
    segment BIGINT NOT NULL,
    mask BIGINT NOT NULL,
    epoch BIGINT NOT NULL,
    next BIGINT NOT NULL,
    cluster TEXT NOT NULL,
    PRIMARY KEY (processor, segment, mask)
)";

/// Creates the table of records, unless it exists.
#[rustfmt::skip]
pub(super) const CREATE_LETTERS: &str = "\
CREATE TABLE IF NOT EXISTS evener_letters (
    processor TEXT NOT NULL,
    position BIGINT NOT NULL,
    hash BIGINT NOT NULL,
    handled BOOLEAN NOT NULL,
    PRIMARY KEY (processor, position, hash)
)";

/// Reads the version of the tables, which is 1 if this row is missing. No processor's name has a slash.
#[rustfmt::skip]
pub(super) const READ_VERSION: &str = "\
SELECT next FROM evener_checkpoints WHERE processor = 'evener/version'";

/// Reads the rows that share events with a segment and its mask.
#[rustfmt::skip]
pub(super) const READ_ROWS: &str = "\
SELECT segment, mask, epoch, next, cluster FROM evener_checkpoints
WHERE processor = $1 AND segment & $3 = $2 & mask ORDER BY segment, mask";

/// Reads the records of a segment and its mask.
#[rustfmt::skip]
pub(super) const READ_RECORDS: &str = "\
SELECT position, hash, handled FROM evener_letters WHERE processor = $1 AND hash & $3 = $2 ORDER BY 1, 2";

/// Finds a row if it still has this epoch and cluster.
#[rustfmt::skip]
pub(super) const FIND_ROW: &str = "\
SELECT 1 FROM evener_checkpoints
WHERE processor = $1 AND segment = $2 AND mask = $3 AND epoch = $4 AND cluster = $5";

/// Inserts the row of a claim.
#[rustfmt::skip]
pub(super) const INSERT_ROW: &str = "\
INSERT INTO evener_checkpoints (processor, segment, mask, epoch, next, cluster) VALUES ($1, $2, $3, $4, $5, $6)";

/// Deletes a row.
#[rustfmt::skip]
pub(super) const DELETE_ROW: &str = "\
DELETE FROM evener_checkpoints WHERE processor = $1 AND segment = $2 AND mask = $3";

/// Moves `next` from `$7` to `$6`, and returns its new value if the row was as expected.
#[rustfmt::skip]
pub(super) const MOVE_ROW: &str = "\
INSERT INTO evener_checkpoints AS known (processor, segment, mask, epoch, next, cluster)
VALUES ($1, $2, $3, $4, -1, $5) ON CONFLICT (processor, segment, mask) DO UPDATE SET next = $6
WHERE known.epoch = $4 AND known.cluster = $5 AND known.next = $7 RETURNING next";

/// Inserts the records of events that are passed over, unless they exist.
#[rustfmt::skip]
pub(super) const PASS_OVER: &str = "\
INSERT INTO evener_letters (processor, position, hash, handled) VALUES {}
ON CONFLICT (processor, position, hash) DO NOTHING";

/// Records that the event at a position with a hash is handled. It changes no row if that was so already.
#[rustfmt::skip]
pub(super) const MARK_HANDLED: &str = "\
INSERT INTO evener_letters (processor, position, hash, handled) VALUES ($1, $2, $3, TRUE)
ON CONFLICT (processor, position, hash) DO UPDATE SET handled = TRUE WHERE NOT evener_letters.handled";

/// Deletes records by their positions and hashes.
#[rustfmt::skip]
pub(super) const DELETE_RECORDS: &str = "\
DELETE FROM evener_letters WHERE processor = $1 AND (position, hash) IN (VALUES {})";

/// Deletes the records from a position on.
#[rustfmt::skip]
pub(super) const DELETE_REPLAYED: &str = "\
DELETE FROM evener_letters WHERE processor = $1 AND position >= $2";
