//! Hooks of a replay: functions that run before it begins, for example to clear a table, and after it has ended.

use std::sync::Arc;

use evener_core::{
    common::{Generation, Position},
    coordinator::Hook,
    processor::replay::ReplayPhase,
};
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;

use super::{Claim, Error, OpenTransaction, Result, SegmentCheckpoint, State, checkpoint::Store};

/// The reset of a processor, as its hooks receive it.
#[derive(Clone, Debug)]
pub struct Reset {
    claim: Claim,
    generation: u64,
    context: Option<Arc<str>>,
    pub(super) from: Position,
    pub(super) checkpoint: Arc<SegmentCheckpoint>,
    pub(super) transaction: OpenTransaction,
}

/// A hook of a replay, with its state.
pub(crate) type HookCall<S> = Arc<dyn Fn(Reset, &S) -> BoxFuture<'static, Result> + Send + Sync>;

/// The hooks of a processor.
pub(crate) struct Hooks<S> {
    pub before: Option<HookCall<S>>,
    pub after: Option<HookCall<S>>,
}

impl Reset {
    #[doc(hidden)]
    pub fn new(processor: Arc<str>, hook: &Hook, checkpoint: Arc<SegmentCheckpoint>) -> Self {
        let Hook { segment, mask, epoch, generation, from, ref context, .. } = *hook;
        let claim = Claim { processor, segment, mask, epoch, lent: false };
        let (generation, context) = (generation.0, context.as_deref().map(Arc::from));
        Self { claim, generation, context, from, checkpoint, transaction: OpenTransaction::default() }
    }

    /// Returns the hook of this phase that gets it.
    #[doc(hidden)]
    pub fn hook(&self, phase: ReplayPhase) -> Hook {
        let Claim { segment, mask, epoch, .. } = self.claim;
        let (generation, context) = (Generation(self.generation), self.context.as_deref().map(str::to_owned));
        Hook { generation, phase, segment, mask, epoch, from: self.from, context }
    }

    /// Returns the progress in the program's database, which the hook that prepares a replay changes.
    #[doc(hidden)]
    pub fn checkpoint(&self) -> Arc<SegmentCheckpoint> {
        self.checkpoint.clone()
    }

    /// Returns it with the open transaction of its hook.
    pub(super) fn within(self, transaction: OpenTransaction) -> Self {
        Self { transaction, ..self }
    }

    /// Returns the context that was given with the reset, if any was.
    ///
    /// # Errors
    /// If the context is not a `T`.
    pub fn context<T: DeserializeOwned>(&self) -> Result<Option<T>> {
        read_context(self.context.as_deref())
    }

    /// Returns the position from which events are handled again. A hook can remove what was written for them.
    #[must_use]
    pub const fn from(&self) -> u64 {
        self.from.0
    }

    /// Returns the number of the reset, counted per processor from 1: a hook that is run again gets the same number.
    #[must_use]
    pub const fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns the claim under which the hook runs, which is that of the processor's first segment. Its epoch is a
    /// fencing token for your own database: a node that runs the hook instead of this one has a higher epoch.
    #[must_use]
    pub const fn claim(&self) -> &Claim {
        &self.claim
    }
}

/// Reads the context of a reset.
pub(super) fn read_context<T: DeserializeOwned>(context: Option<&str>) -> Result<Option<T>> {
    let read = |json| serde_json::from_str(json);
    let wrong = |error| Error::retry(format!("the context of the reset does not match the program's type: {error}"));
    context.map(read).transpose().map_err(wrong)
}

/// What a replay hook takes besides the [`Reset`], and a batch handler besides the [`Batch`](super::Batch): nothing, a
/// `Checkpoint`, the processor's state, or both in this order.
#[diagnostic::on_unimplemented(
    message = "a hook of a replay, or a handler of batches, cannot ask for `{Self}`",
    note = "after its first parameter it takes nothing, a `Checkpoint<DB>`, a `State<S>`, or both in this order; \
            `.with_state(…)` gives the `S`, and must be called after the hook or handler is added"
)]
pub trait FromState<S>: Sized + Send {
    /// Extracts the values from the processor's state, and from an open transaction.
    ///
    /// # Errors
    /// If there is no transaction.
    fn from_state(state: &S, transaction: &OpenTransaction) -> Result<Self>;

    /// Returns the database in which the processor stores its progress, if there is a `Checkpoint`.
    #[doc(hidden)]
    fn store(_: &S) -> Option<Arc<dyn Store>> {
        None
    }
}

impl<S> FromState<S> for () {
    fn from_state(_: &S, _: &OpenTransaction) -> Result<Self> {
        Ok(())
    }
}

impl<S: Clone + Send> FromState<S> for (State<S>,) {
    fn from_state(state: &S, _: &OpenTransaction) -> Result<Self> {
        Ok((State(state.clone()),))
    }
}

impl<S> Hooks<S> {
    pub(crate) const NONE: Self = Self { before: None, after: None };

    /// Returns the hook that ends a phase, if there is one.
    pub(crate) fn of(&self, phase: ReplayPhase) -> Option<&HookCall<S>> {
        if phase == ReplayPhase::Preparing { self.before.as_ref() } else { self.after.as_ref() }
    }
}
