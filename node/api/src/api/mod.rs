//! The verbs with their requests and replies, which clients and nodes share. Programs find them in `engine`.

mod access;
mod archive;
#[doc(hidden)]
pub mod ask;
mod borrowed_event;
mod bridge;
mod caller;
mod erased;
mod erasure;
mod handling;
#[doc(hidden)]
pub mod history;
mod idempotency;
mod listing;
mod overview;
mod read_events;
mod released;
pub(crate) mod reply;
mod request;
mod retention;
#[doc(hidden)]
pub mod retry;
mod service;
mod test_time;
mod time_range;
#[doc(hidden)]
pub mod timers;
mod tree;
pub(crate) mod unknown_outcome;
mod verbs;
mod what;

pub use crate::model::snapshot::SaveSnapshot;
pub use access::{
    CreateToken, Invitation, Invite, ListTokens, NewToken, RevokeToken, RotateCa, RotatedCa, SecretText, Token,
};
pub use archive::{
    AbandonObject, AbandonedObject, AdoptArchive, AdoptedArchive, DamagedObject, LostEvents, RepairArchive,
};
pub use ask::Ask;
#[doc(hidden)]
pub use borrowed_event::BorrowedEvent;
pub use bridge::{Bridge, BridgeReported, ForgetBridge, ListBridges, ReportBridge};
pub use caller::{CallerRoles, WhoAmI};
pub use erased::Erased;
pub use erasure::{Erase, Erasure, Erasures, ListErasures};
pub use evener_core::access::Role;
pub use handling::{AwaitHandled, HANDLED_WAIT_MAX, HandledState, Handling, ShowHandling};
pub use idempotency::{FindDecision, FoundDecision, IDEMPOTENCY_KEY_BYTES_MAX};
pub use listing::{ListStreams, ListTypes, ListedStream, ListedType, NAMES_PAGE, NAMES_PAGE_MAX, StreamPage, TypePage};
pub use overview::{
    Explain, Explanation, Finding, GetHealth, GetOverview, Health, ListActors, ListSettings, NodeActors, NodeSettings,
    NodeStorage, NodeSummary, Overview, ProcessorSummary, Sample, Vitals,
};
#[doc(hidden)]
pub use read_events::ReadEvents;
#[doc(hidden)]
pub use released::{Adapter, Answers};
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
pub use service::{Answer, AnyReply, AnyRequest, BackupPurpose, BackupStep, MakeChange, Pending, Service, mismatch};
pub use service::{GetCluster, GetStatus};
pub use test_time::{AdvanceTime, AdvancedTime};
#[doc(hidden)]
pub use time_range::TimeRange;
pub use timers::{
    CancelTimer, CancelledTimer, DroppedTimer, DroppedTimerPage, ListDroppedTimers, ListTimers, PauseTimers,
    PendingTimer, ResumeTimers, TIMERS_PAGE, TIMERS_PAGE_MAX, TimerPage, TimerSummary,
};
#[doc(hidden)]
pub use timers::{TimedAppend, TimersChanged};
pub use tree::{EventTree, FindEvent, FoundEvents, ShowTree, TREE_CAUSES_MAX, TREE_EFFECTS_MAX, TreeEvent, TreeTimer};
pub(crate) use verbs::verbs;
#[doc(hidden)]
pub use verbs::{Effect, TABLE, Verb, VerbEntry};
pub use what::What;
#[doc(hidden)]
pub use what::kinds;

/// The source of the events of named appends, the same in all programs.
#[doc(hidden)]
pub const NAMED_SOURCE: &str = "/evener/client";
