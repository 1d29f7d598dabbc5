//! Operations on a processor and on the sequences that it has set aside.

use std::time::{SystemTime, UNIX_EPOCH};

use evener_core::{
    command::Selection,
    common::{ComponentId, Position, SegmentId, Timestamp},
    processor::{DefinitionEdit, dead_letter::DeadLetterEdit},
};

use super::Node;
use crate::{
    api::{BusySequence, Change, DeadLetter, Operation, Processor, What, ask},
    error::ApiError,
    model::{
        promotion::Promotion,
        reset::{ResetOptions, ResetRequest},
    },
};

/// A handle on a processor of the cluster.
#[derive(Clone)]
#[must_use]
pub struct ProcessorHandle {
    node: Node,
    name: String,
    manner: Manner,
}

/// A handle on the sequences that a processor has set aside.
#[derive(Clone)]
#[must_use]
pub struct DeadLetters {
    node: Node,
    name: String,
    manner: Manner,
}

/// How a handle makes changes.
#[derive(Clone, Default)]
pub(super) struct Manner {
    /// The reason that is recorded with them.
    reason: Option<String>,
    /// Whether they only report what they would do.
    dry_run: bool,
}

impl Manner {
    /// Returns a change with a new operation id, which its retries share.
    fn change(&self, what: What) -> Change {
        Change { reason: self.reason.clone(), dry_run: self.dry_run, ..Change::new(what) }
    }
}

impl Node {
    pub(super) async fn change(&self, what: What, manner: &Manner) -> Result<Operation, ApiError> {
        Ok(self.get(manner.change(what)).await?.outcome)
    }
}

/// Generates the methods of the handles that make changes.
macro_rules! methods {
    (processors { $($processors:tt)* } dead_letters { $($dead_letters:tt)* } $($others:tt)*) => {
        methods!(ProcessorHandle { $($processors)* });
        methods!(DeadLetters { $($dead_letters)* });
    };
    ($handle:ident { $($verb:ident $change:tt)* }) => {
        impl $handle {
            $(method!($verb $change);)*
        }
    };
}

/// Generates the method that makes one change, if the handle has one.
macro_rules! method {
    ($verb:ident {
        $(#[$doc:meta])*
        takes: [$name:ident: $name_type:ty] $({ $($field:ident: $type:ty),* })?
            $(by $body:ident: $body_type:ty)?,
        kind: $kind:ident, counts: $counts:literal, method: $call:ident;
    }) => {
        $(#[$doc])*
        ///
        /// # Errors
        /// If the change is refused, or the cluster does not answer.
        pub async fn $call(&self, $($($field: $type,)*)? $($body: $body_type)?) -> Result<Operation, ApiError> {
            let what = What::$verb(self.name.clone(), $($($field,)*)? $($body)?);
            self.node.change(what, &self.manner).await
        }
    };
    ($verb:ident $change:tt) => {};
}

evener_api::changes!(methods);

impl ProcessorHandle {
    pub(super) fn new(node: Node, name: String) -> Self {
        Self { node, name, manner: Manner::default() }
    }

    /// Sets the reason that is recorded with changes made by this handle.
    pub fn because(mut self, reason: impl Into<String>) -> Self {
        self.manner.reason = Some(reason.into());
        self
    }

    /// Turns changes made through this handle into dry runs, which only report what they would do.
    pub fn dry_run(mut self) -> Self {
        self.manner.dry_run = true;
        self
    }

    /// Splits the segments of the processor while it is behind and merges them once it keeps up, between these numbers
    /// of segments; without them, the processor keeps its segments. Either way, it is no longer automatic.
    ///
    /// # Errors
    /// If the change is refused, or the cluster does not answer.
    pub async fn scale(&self, min: Option<u32>, max: Option<u32>) -> Result<Operation, ApiError> {
        self.node.change(What::Scale(self.name.clone(), min, max, None), &self.manner).await
    }

    /// Makes the processor automatic, like one that was created without segments: their number follows its nodes and
    /// workers, and events of different sequences may be handled at the same time within a segment.
    ///
    /// # Errors
    /// If the change is refused, or the cluster does not answer.
    pub async fn scale_automatically(&self) -> Result<Operation, ApiError> {
        self.node.change(What::Scale(self.name.clone(), None, None, Some(true)), &self.manner).await
    }

    /// Does what [`reset`](Self::reset) does, with options.
    ///
    /// # Errors
    /// If the change is refused, or the cluster does not answer.
    pub async fn reset_with(&self, request: ResetRequest, options: ResetOptions) -> Result<Operation, ApiError> {
        let change = self.manner.change(What::Reset(self.name.clone(), request));
        Ok(self.node.get(Change { reset: options, ..change }).await?.outcome)
    }

    /// Does what [`promote`](Self::promote) does, and then delivers the earlier events that only the promoted version
    /// selects as new. It also works after the promotion.
    ///
    /// # Errors
    /// If the change is refused, or the cluster does not answer.
    pub async fn promote_and_handle_added(&self, promotion: Promotion) -> Result<Operation, ApiError> {
        let change = self.manner.change(What::Promote(self.name.clone(), promotion));
        Ok(self.node.get(Change { handle_added: true, ..change }).await?.outcome)
    }

    /// Returns its status by segment.
    ///
    /// # Errors
    /// If there is no such processor, or the node cannot answer.
    pub async fn status(&self) -> Result<Processor, ApiError> {
        Ok(*self.node.get(ask::Processor(self.name.clone())).await?)
    }

    /// Returns the sequences with the largest share of the processor's recent events, the busiest first. Each is
    /// handled by one node at a time, so more segments do not speed up a single busy sequence.
    ///
    /// # Errors
    /// If there is no such processor, a function of its program names the sequences, or the node cannot answer.
    pub async fn busiest(&self) -> Result<Vec<BusySequence>, ApiError> {
        self.node.get(ask::Busiest(self.name.clone())).await
    }
}

impl DeadLetters {
    pub(super) fn new(node: Node, name: String) -> Self {
        Self { node, name, manner: Manner::default() }
    }

    /// Sets the reason that is recorded with changes made by this handle.
    pub fn because(mut self, reason: impl Into<String>) -> Self {
        self.manner.reason = Some(reason.into());
        self
    }

    /// Turns changes made through this handle into dry runs, which only report what they would do.
    pub fn dry_run(mut self) -> Self {
        self.manner.dry_run = true;
        self
    }

    /// Returns the sequences that are set aside, with their dead letters and causes.
    ///
    /// # Errors
    /// If there is no such processor, or the node cannot answer.
    pub async fn list(&self) -> Result<Vec<DeadLetter>, ApiError> {
        self.ask(None).await
    }

    /// Returns the sequence of this name with its first thousand dead letters, its cause and its latest attempts: once
    /// for each component that has set it aside. [`Node::read`] returns the event at the position of a dead letter.
    ///
    /// # Errors
    /// If there is no such processor, or the node cannot answer.
    pub async fn show(&self, sequence: impl Into<String>) -> Result<Vec<DeadLetter>, ApiError> {
        self.ask(Some(sequence.into())).await
    }

    async fn ask(&self, sequence: Option<String>) -> Result<Vec<DeadLetter>, ApiError> {
        self.node.get(ask::DeadLetters(self.name.clone(), sequence)).await
    }
}

/// Selects all sequences whose latest failure was before this time.
#[must_use]
pub fn failed_before(time: SystemTime) -> Selection {
    Selection::FailedBefore(timestamp(time))
}

/// Returns a time as the log has it.
pub(super) fn timestamp(time: SystemTime) -> Timestamp {
    let since_1970 = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX))
}

/// Selects all sequences whose failing event has this type.
#[must_use]
pub fn of_type(kind: impl Into<String>) -> Selection {
    Selection::OfType(kind.into())
}

/// Selects all sequences whose latest failure has this text in its cause.
#[must_use]
pub fn caused_by(text: impl Into<String>) -> Selection {
    Selection::Caused(text.into())
}

/// Selects the sequence of this name, in every component of the processor.
#[must_use]
pub fn sequence(name: impl Into<String>) -> Selection {
    Selection::Sequence(ComponentId::default(), name.into())
}
