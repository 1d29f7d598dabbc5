//! Errors as Axon's clients read them: a gRPC status, and Axon's code in the trailers and in the description.

use std::fmt::Display;

use evener::{
    codes,
    error::{ApiError, Class},
    protocol::code_of,
};
use tonic::{Code, Status, metadata::MetadataValue};

/// Clients accept 8 KiB of trailers, in which a byte of the description may take three.
const DESCRIPTION_BYTES_MAX: usize = 2_000;

/// Clients compare the descriptions of conflicts with Axon Server's, so those have no additions.
const CONDITION_NOT_MET: &str =
    "io.axoniq.axonserver.eventstore.api.ConsistencyConditionException: Consistency condition is not met.";

/// Returns a status with one of Axon's codes, such as `AXONIQ-2000`.
pub(crate) fn coded(code: Code, axon_code: &'static str, message: impl Display) -> Status {
    described(code, axon_code, &format!("[{axon_code}] {message}"))
}

fn described(code: Code, axon_code: &'static str, description: &str) -> Status {
    let mut status = Status::new(code, &description[..description.floor_char_boundary(DESCRIPTION_BYTES_MAX)]);
    status.metadata_mut().insert("axoniq-errorcode", MetadataValue::from_static(axon_code));
    status
}

/// Converts an error of the node.
pub(crate) fn status(error: &ApiError) -> Status {
    let hint = &*error.hint;
    let (code, axon_code, hint) = match error.class {
        _ if error.is(&codes::REVISION) => return coded(Code::OutOfRange, "AXONIQ-2000", &error.message),
        _ if error.is(&codes::CONDITION) => return described(Code::Cancelled, "AXONIQ-2000", CONDITION_NOT_MET),
        _ if error.is(&codes::ERASED) => {
            (Code::FailedPrecondition, "AXONIQ-0001", "what depends on it cannot be loaded")
        }
        _ if error.is(&codes::LIMIT) => (Code::InvalidArgument, "AXONIQ-2001", hint),
        _ if error.is(&codes::UNKNOWN_CONTEXT) => {
            (Code::NotFound, "AXONIQ-1302", "run `evener context create NAME`, or correct axon.axonserver.context")
        }
        _ if error.is(&codes::NEEDS_TLS) => {
            (Code::PermissionDenied, "AXONIQ-1000", "set ssl-enabled, cert-file and token under axon.axonserver")
        }
        Class::Unauthorized => {
            (Code::PermissionDenied, "AXONIQ-1001", "set axon.axonserver.token to a token from `evener token create`")
        }
        Class::Unknown => (Code::Unavailable, "AXONIQ-2100", "the outcome is unknown: read before you retry"),
        _ if error.is(&codes::NO_LEADER) => (Code::Unavailable, "AXONIQ-2100", "see `evener cluster status`"),
        _ => (code_of(error), "AXONIQ-0001", hint),
    };
    coded(code, axon_code, format_args!("{} ({}); {hint}", error.message, error.code))
}
