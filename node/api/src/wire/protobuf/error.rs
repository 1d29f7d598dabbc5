//! Errors as the statuses of gRPC: the status follows from the class, and the error itself is in the trailing metadata.

use prost::Message;
use tonic::{
    Code, Status,
    metadata::{MetadataMap, MetadataValue},
};
use uuid::Uuid;

use super::generated::evener::{self, error::Class as TheirClass};
use crate::{
    cloudevent::derived_id,
    codes,
    error::{ApiError, Class, Conflict, StoredId},
};

/// Name of the metadata with the encoded error.
pub const METADATA: &str = "evener-error-bin";
/// Name of the metadata after which time clients that follow gRPC's rules of retries repeat a call.
const PUSHBACK: &str = "grpc-retry-pushback-ms";
/// Maximum size of a message in metadata, of which clients accept eight kilobytes altogether.
const MESSAGE_BYTES_MAX: usize = 768;
/// Maximum size of the error in metadata.
const ERROR_BYTES_MAX: usize = 2_560;

/// Returns the status of an error.
pub fn status(error: &ApiError) -> Status {
    let mut metadata = MetadataMap::new();
    let _ = metadata.insert_bin(METADATA, MetadataValue::from_bytes(&short(error).encode_to_vec()));
    if let Some(ms) = error.retry_after_ms {
        let _ = metadata.insert(PUSHBACK, ms.into());
    }
    Status::with_metadata(code(error), shortened(&error.message) + &format!(" ({})", error.code), metadata)
}

/// Returns the error that a node has sent with a status.
pub(crate) fn error_of(status: &Status) -> Option<ApiError> {
    let details = status.metadata().get_bin(METADATA)?.to_bytes().ok()?;
    evener::Error::decode(details).ok().map(Into::into)
}

/// Returns the code of a status.
pub fn code(error: &ApiError) -> Code {
    match (error.class, error.status()) {
        _ if error.is(&codes::NO_SUCH_ROUTE) || error.is(&codes::NO_SUCH_METHOD) => Code::Unimplemented,
        _ if error.is(&codes::UNREADABLE) => Code::DataLoss,
        _ if error.is(&codes::RATE) => Code::ResourceExhausted,
        (_, 403) => Code::PermissionDenied,
        (_, 500) => Code::Internal,
        (_, 501) => Code::Unimplemented,
        (Class::Invalid, 404) => Code::NotFound,
        (Class::Invalid, _) => Code::InvalidArgument,
        (Class::Conflict, _) => Code::Aborted,
        (Class::Refused, _) => Code::FailedPrecondition,
        // It may have taken effect, as gRPC has it for this code too.
        (Class::Unknown, _) => Code::DeadlineExceeded,
        (Class::Overloaded, _) => Code::Unavailable,
        (Class::Unauthorized, _) => Code::Unauthenticated,
    }
}

/// Returns the error without what metadata has no room for.
fn short(error: &ApiError) -> evener::Error {
    let mut short = evener::Error { message: shortened(&error.message), ..error.into() };
    if short.encoded_len() > ERROR_BYTES_MAX
        && let Some(conflict) = &mut short.conflict
    {
        (conflict.stored, conflict.other) = (Vec::new(), Vec::new());
    }
    if short.encoded_len() > ERROR_BYTES_MAX {
        short.conflict = None;
    }
    short
}

fn shortened(text: &str) -> String {
    match text.len() {
        0..=MESSAGE_BYTES_MAX => text.to_owned(),
        _ => format!("{}…", &text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)]),
    }
}

impl From<&ApiError> for evener::Error {
    fn from(error: &ApiError) -> Self {
        let class = match error.class {
            Class::Invalid => TheirClass::Invalid,
            Class::Conflict => TheirClass::Conflict,
            Class::Refused => TheirClass::Refused,
            Class::Unknown => TheirClass::Unknown,
            Class::Overloaded => TheirClass::Overloaded,
            Class::Unauthorized => TheirClass::Unauthorized,
        };
        Self {
            code: error.code.to_string(),
            class: class.into(),
            message: error.message.clone(),
            hint: error.hint.to_string(),
            retry_after_ms: error.retry_after_ms,
            leader: error.leader.as_deref().map(str::to_owned),
            conflict: error.conflict.as_deref().map(Into::into),
        }
    }
}

impl From<evener::Error> for ApiError {
    fn from(error: evener::Error) -> Self {
        let class = match error.class() {
            TheirClass::Unspecified | TheirClass::Invalid => Class::Invalid,
            TheirClass::Conflict => Class::Conflict,
            TheirClass::Refused => Class::Refused,
            TheirClass::Unknown => Class::Unknown,
            TheirClass::Overloaded => Class::Overloaded,
            TheirClass::Unauthorized => Class::Unauthorized,
        };
        Self {
            code: error.code.into(),
            class,
            message: error.message,
            hint: error.hint.into(),
            retry_after_ms: error.retry_after_ms,
            leader: error.leader.map(Into::into),
            conflict: error.conflict.map(|conflict| Box::new(conflict.into())),
            operation: None,
        }
    }
}

impl From<&Conflict> for evener::Conflict {
    fn from(conflict: &Conflict) -> Self {
        let ids = |ids: &[StoredId]| ids.iter().map(Into::into).collect();
        Self {
            condition: conflict.condition,
            position: conflict.position,
            r#type: conflict.kind.clone(),
            stream: conflict.stream.clone(),
            revision: conflict.revision,
            stored: ids(&conflict.stored),
            other: ids(&conflict.other),
        }
    }
}

impl From<evener::Conflict> for Conflict {
    fn from(conflict: evener::Conflict) -> Self {
        let evener::Conflict { condition, position, r#type: kind, stream, revision, stored, other } = conflict;
        let [stored, other] = [stored, other].map(|ids| ids.into_iter().map(Into::into).collect());
        Self { condition, position, kind, stream, revision, stored, other }
    }
}

impl From<evener::StoredId> for StoredId {
    fn from(evener::StoredId { id: given, source, position }: evener::StoredId) -> Self {
        let (id, given) = match Uuid::try_parse(&given) {
            Ok(id) if id.to_string() == given => (id, None),
            _ => (derived_id(source.as_deref().unwrap_or_default(), &given), Some(given)),
        };
        Self { id, given, source, position }
    }
}

impl From<&StoredId> for evener::StoredId {
    fn from(stored: &StoredId) -> Self {
        let id = stored.given.clone().unwrap_or_else(|| stored.id.to_string());
        Self { id, source: stored.source.clone(), position: stored.position }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn an_error_fits_into_metadata_whatever_it_names() {
        let stored = |n| StoredId { id: Uuid::from_u128(n), given: None, source: Some("s".repeat(100)), position: 1 };
        let conflict = Conflict { position: Some(1), stored: (0..1_000).map(stored).collect(), ..Conflict::default() };
        let error = ApiError::new(&codes::PARTLY_STORED, "é".repeat(5_000)).conflict(conflict);
        let status = status(&error);
        let details = status.metadata().get_bin(METADATA).unwrap().to_bytes().unwrap();
        let decoded = evener::Error::decode(details).unwrap();
        assert!(status.message().len() < 2 * MESSAGE_BYTES_MAX && decoded.encoded_len() <= ERROR_BYTES_MAX);
        assert_eq!((decoded.code.as_str(), decoded.conflict.unwrap().position), ("EV0202", Some(1)));
        assert_eq!(evener::Error::from(&error).conflict.unwrap().stored.len(), 1_000, "in a message it is complete");
    }

    #[test]
    fn every_code_has_the_status_of_its_class() {
        let check = |code: &codes::Code, status: Code| assert_eq!(self::code(&ApiError::new(code, "m")), status);
        check(&codes::BAD_EVENT, Code::InvalidArgument);
        check(&codes::UNKNOWN_CONTEXT, Code::NotFound);
        check(&codes::REVISION, Code::Aborted);
        check(&codes::OUTCOME_UNKNOWN, Code::DeadlineExceeded);
        check(&codes::NO_LEADER, Code::Unavailable);
        check(&codes::OTHER_HOST, Code::PermissionDenied);
        check(&codes::NOT_YET, Code::Unimplemented);
        check(&codes::BUG, Code::Internal);
    }
}
