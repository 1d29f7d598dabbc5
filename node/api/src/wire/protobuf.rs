//! The gRPC encoding of requests and replies. The interface is in `node/proto`, and `generated` is made from it.

pub(crate) mod borrowed;
pub(crate) mod checkpoint;
pub(crate) mod codec;
pub(crate) mod error;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod fuzz;
pub(crate) mod requests;
pub(crate) mod values;

use hyper::{HeaderMap, header::CONTENT_TYPE};

/// The generated code of the interface.
pub(crate) mod generated {
    /// `evener.v1`: the interface of Evener.
    pub(crate) mod evener {
        #![allow(missing_docs, unreachable_pub, clippy::all, reason = "generated from evener.proto")]
        include!("protobuf/generated/evener.v1.rs");
    }

    /// `umadb.v1`: the protocol of UmaDB.
    pub(crate) mod umadb {
        #![allow(missing_docs, unreachable_pub, clippy::all, reason = "generated from umadb.proto")]
        include!("protobuf/generated/umadb.v1.rs");
    }

    /// `grpc.health.v1`: the standard health service.
    pub(crate) mod health {
        #![allow(missing_docs, unreachable_pub, clippy::all, reason = "generated from health.proto")]
        include!("protobuf/generated/grpc.health.v1.rs");
    }
}

/// Returns whether the headers are those of a gRPC request.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}
