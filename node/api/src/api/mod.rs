//! The verbs with their requests and replies, which clients and nodes share. Programs find them in `engine`.

mod access;
mod answers;
mod archive;
#[doc(hidden)]
pub mod ask;
mod borrowed_event;
mod caller;
mod erased;
mod erasure;
mod handling;
#[doc(hidden)]
pub mod history;
mod overview;
pub(crate) mod reply;
mod request;
mod retention;
#[doc(hidden)]
pub mod retry;
mod time_range;
pub(crate) mod unknown_outcome;
#[doc(hidden)]
pub mod verbs;

pub use crate::model::snapshot::SaveSnapshot;
pub use access::{CreateToken, Invitation, Invite, ListTokens, NewToken, RevokeToken, SecretText, Token};
pub use answers::Answers;
pub use archive::{AdoptArchive, AdoptedArchive, DamagedObject, RepairArchive};
pub use ask::Ask;
#[doc(hidden)]
pub use ask::JsonRequest;
#[doc(hidden)]
pub use ask::{Answer, mismatch};
#[doc(hidden)]
pub use borrowed_event::BorrowedEvent;
pub use caller::{CallerRoles, WhoAmI};
pub use erased::Erased;
pub use erasure::{Erase, Erasure, Erasures, ListErasures};
pub use evener_core::access::Role;
pub use handling::{Handling, ShowHandling};
pub use overview::{
    Explain, Explanation, Finding, GetHealth, GetOverview, Health, ListActors, ListSettings, NodeActors, NodeSettings,
    NodeStorage, NodeSummary, Overview, ProcessorSummary, Sample, Vitals,
};
#[doc(hidden)]
pub use reply::Rewrites;
pub use reply::{
    Attempt, BackupPart, BusySequence, Cluster, ClusterReport, ComponentName, Context, Cut, DeadLetter, Disk,
    EditedPayload, Letter, Member, Note, Operation, OperationState, Page, Processor, Replay, Reply, Room,
    SavedSnapshot, Security, Segment, SetAside, StateHash, Status, StatusReport, Subject, Tracked, Unowned, Used,
    VerifiedChunk, VerifiedFiles, WantedBy, Worker,
};
#[doc(hidden)]
pub use request::HISTORY_OPERATIONS_MAX;
#[doc(hidden)]
pub use request::PageSize;
pub use request::{
    BackupRequest, Change, Consistency, OPERATIONS_PAGE, OPERATIONS_PAGE_MAX, OperationFilter, Read, Request,
};
pub use retention::{ConfirmExpiry, ConfirmedExpiry, ResetTime, Retain, Retention, TimeReset};
#[doc(hidden)]
pub use time_range::TimeRange;
pub use verbs::What;
#[doc(hidden)]
pub use verbs::verbs;
#[doc(hidden)]
pub use verbs::{Effect, TABLE, Verb, VerbEntry, kinds};

/// The source of the events of named appends, the same in all programs.
#[doc(hidden)]
pub const NAMED_SOURCE: &str = "/evener/client";
