//! What the other crates of the workspace and derived code need from this one. It may change in any release.

pub use crate::{
    aggregate::{
        several::apply,
        shape::Shape,
        snapshots::{Format, Unsaved},
    },
    api::{
        borrowed_event::BorrowedEvent,
        caught_up::RETRIES_POLL,
        history::{check_history, continue_history, extend_history, history_has_hash, history_of_length},
        idempotency::{
            compare_with_stub, compare_with_timer, decision_request_ids, needs_fingerprint, search_decision,
        },
        read_events::ReadEvents,
        reply::{Rewrites, count_workers, security_risks, tell_apart, worker_label},
        request::{HISTORY_OPERATIONS_MAX, PageSize},
        retry::{RETRY_TIME, Retry},
        service::{Answer, AnyReply, AnyRequest, Pending, Service, mismatch},
        time_range::TimeRange,
        timers::TimersChanged,
        verbs::{Effect, TABLE, Verb, VerbEntry},
        what::kinds,
    },
    finite::to_json,
    handler::{
        checkpoint::{Cause, ClaimRule, Failure, OpenTransaction, SegmentCheckpoint, Store, Tables},
        codec::{EncodedPayload, encode_with},
        dead_letters::{DeadLetterHost, DeadLetterRun, NextDeadLetter},
        deadline::{Timing, missed},
        delivery::{MissingComponent, cause},
        emit::{EmittedEvents, TimerSink},
        event::{Encoded, all_names, names_len},
        function_runner::sequence_of,
        own_stream::{Loader, OwnStream, OwnStreams},
        pool::{CREDITS_MAX, Handlers, Running},
        processor::assembly::{has_components, named_contexts, needs_segments, own_deadline, own_release},
        run::{Emitted, Host, Run, fault_of},
        sequence_lock::{SequenceGuard, SequenceLocks},
        slots::{Slot, Slots},
        spans::Spans,
        watch::{BlockedThread, HandlerWatch, LongCall},
    },
    model::{
        promotion::{check_promotion, promoted_version},
        reset::{reset_change, reset_needs_hook, reset_target},
        snapshot::snapshot_of,
    },
    status::{
        blocker::Blocker,
        database::{Checked, Found, SharedDatabase},
        handled::LatelyHandled,
        suspicion::{Suspicion, SuspicionKind},
    },
};

// `pub use` cannot re-export a private module.
pub mod log {
    pub use crate::log::*;
}
pub mod connector {
    pub use crate::connector::*;
}
pub mod former_types {
    pub use crate::former_types::*;
}
pub mod text {
    pub use crate::text::*;
}
pub mod model {
    pub use crate::model::*;
}
pub mod process {
    pub use crate::process::*;
}
pub mod tags {
    pub use crate::handler::tags::*;
}
pub mod checkpoint {
    pub use crate::handler::checkpoint::*;
}
pub mod inline {
    pub use crate::handler::inline::*;
}
pub mod stubs {
    pub use crate::handler::stubs::*;
}
#[cfg(feature = "postgres")]
pub mod pooler {
    pub use crate::handler::pooler::*;
}
#[cfg(feature = "postgres")]
pub mod search_path {
    pub use crate::handler::search_path::*;
}
#[cfg(any(test, feature = "testing"))]
pub mod sample {
    pub use crate::handler::sample::*;
}
pub mod timers {
    pub use crate::api::timers::*;
}

/// The source of the events of named appends, the same in all programs.
pub const NAMED_SOURCE: &str = "/evener/client";
