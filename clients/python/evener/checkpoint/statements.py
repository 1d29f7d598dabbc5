"""The statements on the tables of checkpoints, generated from `statements.sql` by the test `tidy`."""

#: Creates the table of rows, unless it exists.
CREATE_CHECKPOINTS = """\
CREATE TABLE IF NOT EXISTS evener_checkpoints (
    processor TEXT NOT NULL,
    segment BIGINT NOT NULL,
    mask BIGINT NOT NULL,
    epoch BIGINT NOT NULL,
    next BIGINT NOT NULL,
    cluster TEXT NOT NULL,
    PRIMARY KEY (processor, segment, mask)
)"""

#: Creates the table of records, unless it exists.
CREATE_LETTERS = """\
CREATE TABLE IF NOT EXISTS evener_letters (
    processor TEXT NOT NULL,
    position BIGINT NOT NULL,
    hash BIGINT NOT NULL,
    handled BOOLEAN NOT NULL,
    PRIMARY KEY (processor, position, hash)
)"""

#: Reads the version of the tables, which is 1 if this row is missing. No processor's name has a slash.
READ_VERSION = """\
SELECT next FROM evener_checkpoints WHERE processor = 'evener/version'"""

#: Reads the rows that share events with a segment and its mask.
READ_ROWS = """\
SELECT segment, mask, epoch, next, cluster FROM evener_checkpoints
WHERE processor = $1 AND segment & $3 = $2 & mask ORDER BY segment, mask"""

#: Reads the records of a segment and its mask.
READ_RECORDS = """\
SELECT position, hash, handled FROM evener_letters WHERE processor = $1 AND hash & $3 = $2 ORDER BY 1, 2"""

#: Finds a row if it still has this epoch and cluster.
FIND_ROW = """\
SELECT 1 FROM evener_checkpoints
WHERE processor = $1 AND segment = $2 AND mask = $3 AND epoch = $4 AND cluster = $5"""

#: Inserts the row of a claim.
INSERT_ROW = """\
INSERT INTO evener_checkpoints (processor, segment, mask, epoch, next, cluster) VALUES ($1, $2, $3, $4, $5, $6)"""

#: Deletes a row.
DELETE_ROW = """\
DELETE FROM evener_checkpoints WHERE processor = $1 AND segment = $2 AND mask = $3"""

#: Moves `next` from `$7` to `$6`, and returns its new value if the row was as expected.
MOVE_ROW = """\
INSERT INTO evener_checkpoints AS known (processor, segment, mask, epoch, next, cluster)
VALUES ($1, $2, $3, $4, -1, $5) ON CONFLICT (processor, segment, mask) DO UPDATE SET next = $6
WHERE known.epoch = $4 AND known.cluster = $5 AND known.next = $7 RETURNING next"""

#: Inserts the records of events that are passed over, unless they exist.
PASS_OVER = """\
INSERT INTO evener_letters (processor, position, hash, handled) VALUES {}
ON CONFLICT (processor, position, hash) DO NOTHING"""

#: Records that the event at a position with a hash is handled. It changes no row if that was so already.
MARK_HANDLED = """\
INSERT INTO evener_letters (processor, position, hash, handled) VALUES ($1, $2, $3, TRUE)
ON CONFLICT (processor, position, hash) DO UPDATE SET handled = TRUE WHERE NOT evener_letters.handled"""

#: Deletes records by their positions and hashes.
DELETE_RECORDS = """\
DELETE FROM evener_letters WHERE processor = $1 AND (position, hash) IN (VALUES {})"""

#: Deletes the records from a position on.
DELETE_REPLAYED = """\
DELETE FROM evener_letters WHERE processor = $1 AND position >= $2"""
