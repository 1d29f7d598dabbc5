//! The interface for crates that connect Evener to another product.
//!
//! | to | use | as in |
//! |---|---|---|
//! | keep the archive and backups elsewhere | [`object_storage`](crate::object_storage) | `evener-s3` |
//! | serve another gRPC protocol | [`protocol`](crate::protocol), [`ask`], [`gateway`] | `evener-axon` |
//! | convert messages | [`cloudevent`] | `evener-brokers` |
//! | store events in a database | [`database`] | `evener-mongodb` |
//! | export spans | [`trace`] | `evener-otlp` |

#[doc(inline)]
pub use evener_api::internal::text::{masking::masked_urls, printable::escaped_json};

/// Requests for [`Caller::get`](crate::protocol::Caller::get), in addition to those in [`engine`](crate::engine).
pub mod ask {
    #[doc(inline)]
    pub use evener_api::api::ask::{Contexts, Operation, Processor, Processors, SaveSnapshot, Tracked};
}

/// Events as CloudEvents.
pub mod cloudevent {
    #[doc(inline)]
    pub use evener_api::{
        cloudevent::{
            MEDIA_TYPE, NAMESPACE, derived_id, from_json, is_forbidden, is_json_line, to_json, to_strict_json,
        },
        wire::binding::append as append_of_message,
    };
    #[doc(inline)]
    pub use evener_core::events::DataKind;
}

/// An event store with processors in any database that has transactions. `DatabaseStore` has all the rules; a database
/// only finds, locks and writes records, through `Database`, `Transaction` and `Events`.
///
/// The records follow the features of processors, so an implementation must depend on an exact version of Evener.
pub mod database {
    #[doc(inline)]
    pub use crate::stores::database::{
        Access, CRITERIA_KEPT, Changes, Database, DatabaseStore, Events, Found, Header, Keys, NewEvents, ProgramRow,
        Search, SegmentRow, SetAsideRow, Signals, Summary, Transaction, Version, VersionChanges, VersionRow,
        append_within, checked, failure, refusal, snapshots,
    };
}

/// Processors that keep their progress in applications. A `Gateway` reports them to
/// [`Node::applications`](crate::Node::applications), so that they appear in the status and the verdict, and passes
/// operators' instructions on.
pub mod gateway {
    #[doc(inline)]
    pub use evener_server::{
        engine::gateway::{
            Gateway, Instruction, RefusedCall, ReportedProcessor, ReportedSegment, Segment, processor_name,
        },
        internal::{ApplicationHost as Host, Applications},
    };
}

/// W3C trace context. No span is created, and no event is changed, until a `Propagator` is set.
pub mod trace {
    #[doc(inline)]
    pub use evener_api::trace::{PARENT, Propagator, STATE, TraceContext, exporter_variable, is_requested};
}
