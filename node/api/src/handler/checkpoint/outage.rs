//! The errors of a database that say nothing about the event. The clients for Python and TypeScript have the same
//! lists.
//!
//! An outage blocks its segment, so an error that one event can cause must not count as one.

use std::{error::Error as StdError, fmt};

/// How the cause of an outage begins. A node recognizes it after a worker's commit whose outcome is unknown.
const UNAVAILABLE: &str = "the database is unavailable";

#[cfg(feature = "postgres")]
#[rustfmt::skip]
const POSTGRES_OUTAGES: &[&str] = &[
    // A failed connection. A statement with bad parameters can cause 08P01, a protocol violation.
    "08000", "08001", "08003", "08004", "08006", "08007",
    // A read-only server, a refused login, and a missing database.
    "25006", "28000", "28P01", "3D000",
    // No disk space, memory or free connection. One large query can cause 53400, as with `temp_file_limit`.
    "53000", "53100", "53200", "53300",
    // A shutdown, a restart, or a session that the server has ended. `statement_timeout` causes 57014.
    "57000", "57P01", "57P02", "57P03", "57P04", "57P05",
    // Unreadable files, a bad configuration, and corruption.
    "58000", "58030", "58P01", "58P02", "F0000", "F0001", "XX001", "XX002",
];
/// The message of 53200 for a transaction with too many locks. A smaller batch may succeed.
#[cfg(feature = "postgres")]
const LOCK_TABLE_FULL: &str = "out of shared memory";

/// The primary result codes.
#[cfg(feature = "sqlite")]
const SQLITE_OUTAGES: &[(&str, u8)] = &[
    ("SQLITE_PERM", 3),
    ("SQLITE_READONLY", 8),
    ("SQLITE_IOERR", 10),
    ("SQLITE_CORRUPT", 11),
    ("SQLITE_FULL", 13),
    ("SQLITE_CANTOPEN", 14),
    ("SQLITE_PROTOCOL", 15),
    ("SQLITE_NOTADB", 26),
];

/// How sqlx describes a failed connection. Wrappers such as `anyhow` hide the type of its error, but not the text.
const CONNECTION_FAILED: &str = "error communicating with database: ";
/// How it describes that there is no connection.
const NO_CONNECTION: [&str; 3] = [
    "error occurred while attempting to establish a TLS connection: ",
    "pool timed out while waiting for an open connection",
    "attempted to acquire a connection on a closed pool",
];

/// A kind of outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// A connection has failed without an explanation from the server.
    Connection,
    /// The database with this name in sqlx takes no writes. The connection may stay read-only after a repair.
    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    ReadOnly(&'static str),
    /// Any other.
    Other,
}

impl Outage {
    /// Returns the outage that an error or one of its sources is.
    pub(in super::super) fn of(error: &(dyn StdError + 'static)) -> Option<Self> {
        std::iter::successors(Some(error), |error| (*error).source()).find_map(|error| {
            #[cfg(any(feature = "postgres", feature = "sqlite"))]
            if let Some(error) = error.downcast_ref::<Box<dyn sqlx::error::DatabaseError>>() {
                return Self::reported(&**error);
            }
            let text = error.to_string();
            if text.starts_with(CONNECTION_FAILED) {
                return Some(Self::Connection);
            }
            NO_CONNECTION.iter().any(|start| text.starts_with(start)).then_some(Self::Other)
        })
    }

    /// Returns the cause of the verdict on an outage.
    pub(in super::super) fn describe(error: impl fmt::Display) -> String {
        format!("{UNAVAILABLE}: {error}")
    }

    /// Returns whether a commit has failed in an outage. A worker can say so only in the text of its cause.
    pub(super) fn has_failed_commit(cause: impl fmt::Display) -> bool {
        cause.to_string().starts_with(UNAVAILABLE)
    }

    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    fn reported(error: &dyn sqlx::error::DatabaseError) -> Option<Self> {
        use sqlx::Database;

        let code = error.code()?;
        #[cfg(feature = "postgres")]
        if error.try_downcast_ref::<sqlx::postgres::PgDatabaseError>().is_some() {
            let is_outage = POSTGRES_OUTAGES.contains(&&*code) && !error.message().starts_with(LOCK_TABLE_FULL);
            return is_outage.then(|| if code == "25006" { Self::ReadOnly(sqlx::Postgres::NAME) } else { Self::Other });
        }
        #[cfg(feature = "sqlite")]
        if error.try_downcast_ref::<sqlx::sqlite::SqliteError>().is_some() {
            // The low byte of an extended code is its primary code.
            let [primary, ..] = code.parse::<i32>().ok()?.to_le_bytes();
            let (name, _) = SQLITE_OUTAGES.iter().find(|(_, number)| *number == primary)?;
            return Some(if *name == "SQLITE_READONLY" { Self::ReadOnly(sqlx::Sqlite::NAME) } else { Self::Other });
        }
        None
    }
}

#[cfg(test)]
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod tests {
    use std::io;

    use super::*;
    use crate::handler::{Error, Outcome, Verdict, checkpoint::Failure};

    fn broken_pipe() -> sqlx::Error {
        io::Error::from(io::ErrorKind::BrokenPipe).into()
    }

    #[test]
    fn a_missing_connection_is_an_outage_even_inside_anyhow() {
        for error in [broken_pipe(), sqlx::Error::PoolTimedOut, sqlx::Error::PoolClosed, sqlx::Error::Tls("no".into())]
        {
            let returned = Err::<(), _>(anyhow::Error::new(error).context("saving")).into_result();
            let error = returned.unwrap_err();
            assert!(error.outage().is_some());
            assert!(matches!(error.into(), Verdict::Retry { .. }), "without a checkpoint, it may be one tenant's");
        }
    }

    #[test]
    fn other_errors_and_decisions_of_the_handler_are_no_outages() {
        let wait = std::time::Duration::from_secs(1);
        for error in [sqlx::Error::RowNotFound.into(), Error::retry(UNAVAILABLE), Error::after(wait, broken_pipe())] {
            assert!(error.outage().is_none());
        }
    }

    #[test]
    fn a_handler_that_may_have_been_idle_for_too_long_is_at_fault_for_its_lost_connection() {
        let after = |seconds| Failure::Handler(broken_pipe().into()).or_outage(std::time::Duration::from_secs(seconds));
        assert!(matches!(after(9), Failure::Fenced(_)));
        let Failure::Handler(error) = after(10) else { panic!("it would block its segment for ever") };
        assert!(matches!(error.into(), Verdict::Retry { .. }));
    }
}
