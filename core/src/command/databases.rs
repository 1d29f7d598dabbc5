//! What nodes report of the databases of processors. The rules are in [`checkpoint`](crate::effects::checkpoint).

use alloc::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    common::{Epoch, Position},
    segment::{Positions, Segment},
};

/// What a database has committed, by the epoch of the claim that learned it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipts {
    /// The first and the latest `next` of rows.
    pub rows: BTreeMap<(Epoch, Segment), (Position, Position)>,
    /// The positions and hashes of records that say that their event is handled, each with the known `next` of its row.
    pub records: BTreeSet<(Epoch, Position, u32, Position)>,
}

/// Makes the log agree with a database that is behind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repair {
    /// The [fence](crate::effects::checkpoint::Expected::fence) of the comparison. Any reset or repair since makes it
    /// outdated.
    pub fence: Epoch,
    /// The rows that are behind.
    pub rows: Positions,
    /// The positions and hashes of retried events that the database lacks.
    pub retried: BTreeSet<(Position, u32)>,
    /// Where parts of the tokens continue.
    pub tokens: Positions,
    /// Whether the log forgets all that it expected, because an operator has accepted a database without any rows.
    pub forgets: bool,
}
