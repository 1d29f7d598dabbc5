//! Why a transaction or a claim has failed, and what the status says about it.

use std::{error::Error as StdError, time::Duration};

use evener_core::effects::checkpoint::{ClaimError, Doubt};

use super::{Cause, Outage};
use crate::handler::Error;

/// How long PostgreSQL lets a handler's transaction be idle by default, before it closes the connection.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);

/// Why handlers had no effect, or perhaps none.
pub enum Failure {
    /// A handler failed.
    Handler(Error),
    /// The database has rolled the transaction back because of another one.
    Conflict(Cause),
    /// The database could not be used; no handler is at fault.
    Unable(Cause),
    /// The database may not have the rows on which the transaction is based. Nothing was committed.
    Fenced(Cause),
    /// It is not known whether the database has committed.
    Unknown(Cause),
    /// The handler has missed its deadline, and may still commit.
    Late(Cause),
}

impl Failure {
    /// Returns the error of a hook, which is repeated whatever has failed.
    pub fn into_error(self, describe: impl FnOnce(Cause) -> String) -> Error {
        match self {
            Self::Handler(error) => error,
            Self::Conflict(cause)
            | Self::Unable(cause)
            | Self::Fenced(cause)
            | Self::Unknown(cause)
            | Self::Late(cause) => Error::retry(describe(cause)),
        }
    }

    /// Blames the database if a transaction that took this long has failed in an outage. The next attempt then claims
    /// again, because the database may have failed over.
    #[must_use]
    pub(super) fn or_outage(self, took: Duration) -> Self {
        let Self::Handler(error) = self else { return self };
        match error.outage() {
            // The server's explanation is lost if sqlx writes to the closed connection first.
            Some(Outage::Connection) if took >= IDLE_TIME_MAX => Self::Handler(Error::retry(format!(
                "the connection was lost after {} s, perhaps because the transaction was idle for too long: {error}",
                took.as_secs()
            ))),
            Some(_) => Self::Fenced(error.into()),
            None => Self::Handler(error),
        }
    }
}

/// Returns whether an error or one of its sources is a lock conflict.
pub(in super::super) fn is_conflict(error: &(dyn StdError + 'static)) -> bool {
    std::iter::successors(Some(error), |error| (*error).source()).any(|error| {
        #[cfg(feature = "postgres")]
        if let Some(sqlx::Error::Database(error)) = error.downcast_ref()
            && error.code().is_some_and(|code| ["40001", "40P01", "55P03"].contains(&&*code))
        {
            return true;
        }
        evener_core::effects::checkpoint::is_conflict(&error.to_string())
    })
}

/// Describes why a processor can handle nothing, and what to do.
pub fn unusable(processor: &str, cause: &(dyn StdError + Send + Sync + 'static)) -> String {
    let reset = format!("evener processor reset {processor} --to");
    match cause.downcast_ref::<ClaimError>() {
        Some(error @ ClaimError::BeyondHead { .. }) => {
            format!("{error}; to continue, run `{reset} head --tokens-beyond-head`")
        }
        Some(error @ ClaimError::Deleted) => format!(
            "{error}; rebuild its tables with `{reset} beginning` (without a replay hook, first clear them, and add \
             --tables-cleared), or, if the tables and the definition are unchanged, continue from them with `{reset} \
             head --accept-database`"
        ),
        Some(error @ ClaimError::Behind(Some(doubt))) => {
            let rebuild = |to: &str| {
                format!(
                    ", or rebuild its tables with `{reset} {to}` (without a replay hook, first clear the \
                     effects from there on, and add --tables-cleared)"
                )
            };
            let (rebuild, accept) = match doubt {
                Doubt::NoRows => (rebuild("beginning"), "continues without the earlier events"),
                Doubt::Reset(from) => (rebuild(&from.to_string()), "continues from it without that reset"),
                Doubt::Skips | Doubt::Order(_) => (rebuild("beginning"), "delivers what is missing anyway"),
                Doubt::Expired(_) => (String::new(), "delivers the events that remain"),
                Doubt::Deselected(_) => (
                    format!(", or select those events again with `evener processor edit {processor}`"),
                    "delivers only the events that it selects now",
                ),
            };
            format!("{error}; point all workers to a later copy{rebuild}; `{reset} head --accept-database` {accept}")
        }
        Some(error @ ClaimError::Behind(None)) => error.to_string(),
        _ => describe("cannot be used", cause),
    }
}

pub(super) fn describe(what: &str, cause: &(dyn StdError + Send + Sync)) -> String {
    format!("the checkpoint database {what}: {cause}")
}
