//! The gRPC encoding of requests and replies. The interface is in `node/proto`, and `generated` is made from it.

pub(crate) mod borrowed;
pub mod checkpoint;
pub mod codec;
pub mod error;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod oversized;
pub mod requests;
pub mod timers;
pub mod values;

use hyper::{HeaderMap, header::CONTENT_TYPE};

/// The generated code of the interface.
pub mod generated {
    /// `evener.v1`: the interface of Evener.
    pub mod evener {
        #![allow(missing_docs, unreachable_pub, clippy::all, reason = "generated from evener.proto")]
        include!("protobuf/generated/evener.v1.rs");
    }

    /// `umadb.v1`: the protocol of UmaDB.
    pub mod umadb {
        #![allow(missing_docs, unreachable_pub, clippy::all, reason = "generated from umadb.proto")]
        include!("protobuf/generated/umadb.v1.rs");
    }

    /// `grpc.health.v1`: the standard health service.
    pub mod health {
        #![allow(missing_docs, unreachable_pub, clippy::all, reason = "generated from health.proto")]
        include!("protobuf/generated/grpc.health.v1.rs");
    }
}

/// Returns whether the headers are those of a gRPC request.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}
