//! The verbs with their requests and replies, which clients and nodes share. Programs find them in `engine`.

mod access;
mod actors;
mod archive;
pub mod ask;
pub(crate) mod borrowed_event;
mod bridge;
mod caller;
pub(crate) mod caught_up;
mod change_report;
mod drain;
mod erased;
mod erasure;
mod handling;
pub(crate) mod history;
pub(crate) mod idempotency;
mod limit;
mod listing;
mod overview;
pub(crate) mod read_events;
pub(crate) mod reply;
pub(crate) mod request;
mod retention;
pub(crate) mod retry;
pub(crate) mod service;
mod test_time;
pub(crate) mod time_range;
mod timeline;
pub(crate) mod timers;
mod transfer;
mod tree;
pub(crate) mod unknown_outcome;
pub(crate) mod verbs;
pub(crate) mod what;

pub use crate::model::snapshot::SaveSnapshot;
pub use access::{
    CreateToken, Invitation, Invite, ListTokens, NewToken, RevokeToken, RotateCa, RotatedCa, SecretText, Token,
};
pub use actors::{
    ActivitySample, CoordinatorStatus, CurrentCall, FailingEvent, LastError, ListActors, NodeActors, Rates,
    RemoteWorker, SegmentWorker,
};
pub use archive::{
    AbandonObject, AbandonedObject, AdoptArchive, AdoptedArchive, DamagedObject, LostEvents, RepairArchive,
};
pub use ask::Ask;
pub(crate) use borrowed_event::BorrowedEvent;
pub use bridge::{Bridge, BridgeReported, ForgetBridge, ListBridges, ReportBridge};
pub use caller::{CallerRoles, WhoAmI};
pub use caught_up::{AwaitCaughtUp, CatchUp, CaughtUpState};
pub use change_report::ChangeReport;
pub use drain::{DrainNode, UndrainNode};
pub use erased::Erased;
pub use erasure::{Erase, Erasure, Erasures, ListErasures};
pub use evener_core::access::Role;
pub use evener_core::status::{SegmentState, WorkerState, bottleneck::Kind as LimitKind};
pub use handling::{AwaitHandled, HANDLED_WAIT_MAX, HandledState, Handling, ShowHandling};
pub use idempotency::{FindDecision, FoundDecision, IDEMPOTENCY_KEY_BYTES_MAX};
pub use limit::ProcessorLimit;
pub use listing::{ListStreams, ListTypes, ListedStream, ListedType, NAMES_PAGE, NAMES_PAGE_MAX, StreamPage, TypePage};
pub use overview::{
    Explain, Explanation, Finding, GetHealth, GetOverview, Health, ListSettings, NodeSettings, NodeStorage,
    NodeSummary, Overview, ProcessorSummary, Sample, Vitals,
};
pub(crate) use read_events::ReadEvents;
pub use reply::{
    Attempt, BackupPart, BusySequence, Cluster, ComponentName, Context, Cut, DeadLetter, Disk, EditedPayload, Letter,
    Member, Note, Operation, OperationState, Page, Processor, Replay, Room, SavedSnapshot, Security, Segment, SetAside,
    StateHash, Status, Subject, Tracked, Unowned, Used, VerifiedChunk, VerifiedFiles, WantedBy, Worker,
};
pub(crate) use request::PageSize;
pub use request::{BackupRequest, Change, Consistency, OPERATIONS_PAGE, OPERATIONS_PAGE_MAX, OperationFilter, Read};
pub use retention::{ConfirmExpiry, ConfirmedExpiry, ResetTime, Retain, Retention, TimeReset};
pub(crate) use service::{AnyReply, AnyRequest, Pending, Service};
pub use test_time::{AdvanceTime, AdvancedTime};
pub(crate) use time_range::TimeRange;
pub use timeline::{ShowTimeline, TimelineEntry};
pub use timers::{
    CancelTimer, CancelledTimer, DroppedTimer, DroppedTimerPage, ListDroppedTimers, ListTimers, PauseTimers,
    PendingTimer, ResumeTimers, TIMERS_PAGE, TIMERS_PAGE_MAX, TimedAppend, TimerPage, TimerSummary,
};
pub use transfer::{ErasedEvent, ErasedPage, ExportTimers, ExportedTimers, ImportTimers, ImportedTimers, ListErased};
pub use tree::{EventTree, FindEvent, FoundEvents, ShowTree, TREE_CAUSES_MAX, TREE_EFFECTS_MAX, TreeEvent, TreeTimer};
pub(crate) use verbs::{Effect, TABLE, Verb, verbs};
pub use what::What;
pub(crate) use what::kinds;
