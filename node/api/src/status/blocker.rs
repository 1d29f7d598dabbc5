//! Why a segment stands still.

use serde::{Deserialize, Serialize};

/// The cause of a stall that has a remedy of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Blocker {
    /// The log has no room for more dead letters.
    Limit,
    /// The token in the program's database is beyond the head.
    TokenBeyondHead,
    /// The program's database is behind the log, and is not repaired without an operator.
    DatabaseBehind,
    /// Transactions in the program's database keep conflicting.
    Locks,
    /// Each event has its own transaction, whose commit takes longer than the handler.
    Commits,
    /// One that only a later release knows.
    #[serde(other)]
    Other,
}
