//! The requests for reads, backups, operations and changes.

use std::time::Duration;

use evener_core::{
    access::principal::Principal,
    command::Mark,
    common::{ContextId, Position, Timestamp},
    events::Criteria,
    processor::{DefinitionEdit, Kept, declaration::Policy},
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::What;
use crate::model::{definition::DECLARED_REASON, reset::ResetOptions};

/// The part of the log that a backup copies next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BackupRequest {
    /// The last entry of the backup. `None` begins a backup: it has everything that is acknowledged now.
    pub last: Option<u64>,
    /// The first entry of the chunk; `None` is the first chunk.
    pub chunk: Option<u64>,
    /// The offset of the first byte in the chunk's file.
    pub offset: u64,
    /// Whether the node verifies the whole chunk and returns its hash in place of its bytes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub verify: bool,
    /// Makes the node verify and repair its other files, from this offset on: 0, then the `next` of each answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub others: Option<u64>,
}

impl BackupRequest {
    /// The `offset` by which a client reports that its backup is complete. Every server answers it without bytes.
    pub const COMPLETED: u64 = 1 << 52;
    /// The `offset` whose bytes are a JSON description of the chunks that erasures have rewritten. A server that knows
    /// of no erasure answers it without bytes.
    pub const REWRITES: u64 = Self::COMPLETED + 1;
}

/// Which events to read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Read {
    /// The context.
    pub context: ContextId,
    /// Start at this position (inclusive).
    pub from: Position,
    /// End before this position; by default at the head.
    pub to: Option<Position>,
    /// Start with the first event that was recorded at this time or later, unless `from` is after it.
    pub since: Option<Timestamp>,
    /// End before the first event that was recorded at this time or later, unless `to` is before it.
    pub until: Option<Timestamp>,
    /// The maximum number of events.
    pub limit: Option<u64>,
    /// Return only events that match these criteria.
    pub criteria: Criteria,
    /// Return only events of this stream.
    pub stream: Option<String>,
    /// Begin with the newest snapshot of the stream that has this name, and return only the events after it.
    pub snapshot: Option<String>,
    /// Return the latest events first.
    pub backwards: bool,
    /// How fresh the answer must be.
    pub consistency: Consistency,
    /// Whether this continues a read whose first page was already returned.
    pub continues: bool,
}

/// How fresh the answer of a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(inline)]
#[serde(rename_all = "kebab-case")]
pub enum Consistency {
    /// The read sees everything that was acknowledged before it began. Needs a majority.
    #[default]
    Linearizable,
    /// The read sees what this node has applied. Works without a majority.
    Local,
}

/// The most that a page has; one event always fits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageSize {
    /// Events.
    pub events: u64,
    /// Bytes of these.
    pub bytes: usize,
}

impl PageSize {
    /// The usual size. A page stays in memory until its reader has received it, and there may be many readers.
    pub const SMALL: Self = Self { events: 512, bytes: 128 << 10 };
    /// The size for a reader in this process that does not copy events: changing threads would take half of its time.
    pub const LARGE: Self = Self { events: 2_048, bytes: 512 << 10 };
}

/// Maximum number of operations in a page: `operations_page_max`.
pub const OPERATIONS_PAGE_MAX: u64 = 1_000;
/// Number of operations in a page, unless the request sets a limit.
pub const OPERATIONS_PAGE: u64 = 100;

/// Maximum number of operations that are shown with a processor.
pub const HISTORY_OPERATIONS_MAX: usize = 5;

/// Selects the operations to list.
#[derive(Clone, Debug, Default, PartialEq, Eq, schemars::JsonSchema)]
pub struct OperationFilter {
    /// Only those on this processor.
    pub processor: Option<String>,
    /// Only those that name this node.
    pub node: Option<String>,
    /// Only those of this kind: the last word of the command, such as `pause` or `skip-event`.
    #[schemars(extend("enum" = super::kinds()))]
    pub kind: Option<String>,
    /// Only those made before this one. To get the next page, set it to the last id of a page.
    pub before: Option<Uuid>,
    /// The maximum number to return. The cluster keeps only the latest `operations_max`.
    ///
    /// It is at most [`OPERATIONS_PAGE_MAX`](super::OPERATIONS_PAGE_MAX).
    #[schemars(range(max = OPERATIONS_PAGE_MAX), extend("default" = OPERATIONS_PAGE))]
    pub limit: Option<u64>,
}

/// A request to change something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The operation id. A change that is repeated with the same id is made only once.
    pub operation: Uuid,
    /// The principal, if known. The server that accepts the request determines it; it is never read from the request.
    pub principal: Option<Principal>,
    /// The reason, in the operator's words.
    pub reason: Option<String>,
    /// Only report what the change would do.
    pub dry_run: bool,
    /// The change itself.
    pub what: What,
    /// The options of a reset.
    pub reset: ResetOptions,
    /// The deadline of a processor that is created or edited.
    pub deadline: Option<Duration>,
    /// Whether a promoted version gets the earlier events that it adds as new.
    pub handle_added: bool,
    /// The context to which a new processor emits.
    pub emit_to: Option<String>,
    /// The dry run that it confirms.
    pub as_of: Option<Mark>,
    /// The parts that an edit of a processor does not name.
    pub kept: Kept,
}

impl Change {
    /// Creates a change with a new operation id.
    #[must_use]
    pub fn new(what: What) -> Self {
        Self {
            operation: Uuid::new_v4(),
            principal: None,
            reason: None,
            dry_run: false,
            what,
            reset: ResetOptions::default(),
            deadline: None,
            handle_added: false,
            emit_to: None,
            as_of: None,
            kept: Kept::default(),
        }
    }

    /// Returns the failure policy, if this is the edit that a Rust worker sends when it starts. Only its reason marks
    /// that edit.
    #[must_use]
    pub fn declared_policy(&self) -> Option<Policy> {
        let What::EditProcessor(_, edit) = &self.what else { return None };
        let DefinitionEdit { on_error, first_ms, max_ms, attempts, .. } = *edit;
        let of_policy = DefinitionEdit { on_error, first_ms, max_ms, attempts, ..DefinitionEdit::default() };
        let is_marked = self.reason.as_deref() == Some(DECLARED_REASON);
        let policy = Policy { on_error, first_ms, max_ms, attempts, deadline_ms: None };
        (is_marked && *edit == of_policy && self.deadline.is_none()).then_some(policy)
    }
}

impl From<What> for Change {
    fn from(what: What) -> Self {
        Self::new(what)
    }
}
