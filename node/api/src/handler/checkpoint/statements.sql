-- The statements on the tables of checkpoints, for PostgreSQL and SQLite. The constants in Rust, Python and TypeScript
-- are generated from this file. Each statement follows its name and description. `$1` is the processor, and `{}` stands
-- for a list of records, which are integers.

-- CREATE_CHECKPOINTS: Creates the table of rows, unless it exists.
CREATE TABLE IF NOT EXISTS evener_checkpoints (
    processor TEXT NOT NULL,
    segment BIGINT NOT NULL,
    mask BIGINT NOT NULL,
    epoch BIGINT NOT NULL,
    next BIGINT NOT NULL,
    cluster TEXT NOT NULL,
    PRIMARY KEY (processor, segment, mask)
);

-- CREATE_LETTERS: Creates the table of records, unless it exists.
CREATE TABLE IF NOT EXISTS evener_letters (
    processor TEXT NOT NULL,
    position BIGINT NOT NULL,
    hash BIGINT NOT NULL,
    handled BOOLEAN NOT NULL,
    PRIMARY KEY (processor, position, hash)
);

-- READ_VERSION: Reads the version of the tables, which is 1 if this row is missing. No processor's name has a slash.
-- A table of its own would need privileges that existing roles lack. Only claims check the version, so a migration
-- that writes the row must also fence the programs that hold claims.
SELECT next FROM evener_checkpoints WHERE processor = 'evener/version';

-- READ_ROWS: Reads the rows that share events with a segment and its mask.
SELECT segment, mask, epoch, next, cluster FROM evener_checkpoints
WHERE processor = $1 AND segment & $3 = $2 & mask ORDER BY segment, mask;

-- READ_RECORDS: Reads the records of a segment and its mask.
SELECT position, hash, handled FROM evener_letters WHERE processor = $1 AND hash & $3 = $2 ORDER BY 1, 2;

-- FIND_ROW: Finds a row if it still has this epoch and cluster.
SELECT 1 FROM evener_checkpoints
WHERE processor = $1 AND segment = $2 AND mask = $3 AND epoch = $4 AND cluster = $5;

-- INSERT_ROW: Inserts the row of a claim.
INSERT INTO evener_checkpoints (processor, segment, mask, epoch, next, cluster) VALUES ($1, $2, $3, $4, $5, $6);

-- DELETE_ROW: Deletes a row.
DELETE FROM evener_checkpoints WHERE processor = $1 AND segment = $2 AND mask = $3;

-- MOVE_ROW: Moves `next` from `$7` to `$6`, and returns its new value if the row was as expected.
-- Under `SERIALIZABLE`, an `UPDATE` would take a predicate lock on the rows of all segments, and an upsert takes none.
-- If the row is missing, this returns -1, and the transaction is rolled back.
INSERT INTO evener_checkpoints AS known (processor, segment, mask, epoch, next, cluster)
VALUES ($1, $2, $3, $4, -1, $5) ON CONFLICT (processor, segment, mask) DO UPDATE SET next = $6
WHERE known.epoch = $4 AND known.cluster = $5 AND known.next = $7 RETURNING next;

-- PASS_OVER: Inserts the records of events that are passed over, unless they exist.
INSERT INTO evener_letters (processor, position, hash, handled) VALUES {}
ON CONFLICT (processor, position, hash) DO NOTHING;

-- MARK_HANDLED: Records that the event at a position with a hash is handled. It changes no row if that was so already.
INSERT INTO evener_letters (processor, position, hash, handled) VALUES ($1, $2, $3, TRUE)
ON CONFLICT (processor, position, hash) DO UPDATE SET handled = TRUE WHERE NOT evener_letters.handled;

-- DELETE_RECORDS: Deletes records by their positions and hashes.
DELETE FROM evener_letters WHERE processor = $1 AND (position, hash) IN (VALUES {});

-- DELETE_REPLAYED: Deletes the records from a position on.
DELETE FROM evener_letters WHERE processor = $1 AND position >= $2;
