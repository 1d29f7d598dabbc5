//! The errors of the driver as those of a store.

use evener::{
    codes,
    error::ApiError,
    integration::database::{failure, refusal},
};
use mongodb::error::{Error, ErrorKind, WriteFailure};

const UNAUTHORIZED: i32 = 13;
const INVALID_NAMESPACE: i32 = 73;
const VALIDATION_FAILED: i32 = 121;
const DUPLICATE_KEY: i32 = 11_000;
pub(crate) const NAMESPACE_EXISTS: i32 = 48;

/// Returns whether the server has answered with this error code.
pub(crate) fn has_code(error: &Error, code: i32) -> bool {
    answer(error).is_some_and(|(found, _)| found == code)
}

/// Converts an error of the driver.
pub(crate) fn api(error: Error) -> ApiError {
    let denied = |why: &str| ApiError::new(&codes::DATABASE_ACCESS, format!("the database denied access: {why}"));
    match (answer(&error), &*error.kind) {
        // The owner of the database has added a validator or a unique index.
        (Some((VALIDATION_FAILED | DUPLICATE_KEY, why)), ErrorKind::InsertMany(_)) => refusal(why),
        (Some((UNAUTHORIZED, why)), _) => {
            // The rest of the message repeats the command, with its events.
            denied(why.split(" {").next().unwrap_or(why))
                .hint("connect as a user with the role readWrite on the database")
        }
        (Some((INVALID_NAMESPACE, why)), _) => misconfigured(why),
        (Some((_, why)), _) => failure(why),
        (_, ErrorKind::Authentication { message, .. }) => {
            denied(message).hint("check the user, password and authSource in the database URL")
        }
        (_, ErrorKind::InvalidArgument { message, .. } | ErrorKind::IncompatibleServer { message, .. }) => {
            misconfigured(message)
        }
        (_, ErrorKind::InvalidTlsConfig { message, .. }) => tls_failed(message),
        (_, kind @ ErrorKind::ServerSelection { .. }) => failure(kind)
            .hint("check that the replica set has a primary, and the hosts and TLS options in the database URL"),
        (_, kind) => failure(kind),
    }
}

pub(crate) fn misconfigured(why: &str) -> ApiError {
    ApiError::new(&codes::DATABASE_SETUP, why)
}

pub(crate) fn tls_failed(why: impl std::fmt::Display) -> ApiError {
    misconfigured(&format!("TLS failed: {why}")).hint("check the files in tlsCAFile and tlsCertificateKeyFile")
}

/// Returns the code and the message with which the server has refused a command.
fn answer(error: &Error) -> Option<(i32, &str)> {
    match &*error.kind {
        ErrorKind::Command(error) => Some((error.code, &error.message)),
        ErrorKind::Write(WriteFailure::WriteError(error)) => Some((error.code, &error.message)),
        ErrorKind::InsertMany(error) => error.write_errors.as_ref()?.first().map(|first| (first.code, &*first.message)),
        _ => None,
    }
}
