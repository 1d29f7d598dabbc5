//! Why a processor cannot be run.

/// Why a processor cannot be run. Each variant has the processor's name.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Incomplete {
    /// It has no handler.
    #[error(
        "the processor {0:?} has no handler: give it one with `.on(…)`, `.on_blocking(…)`, `.on_any(…)` or \
         `.on_batch(…)`"
    )]
    NoHandler(String),
    /// It has a batch handler and others.
    #[error("the processor {0:?} has both a batch handler and other handlers: move the others to a separate processor")]
    BatchAndOthers(String),
    /// `no_replay` excludes no handler.
    #[error("the processor {0:?} calls `.no_replay()` before its first handler: it applies to the handler before it")]
    NoReplay(String),
    /// Some of its handlers take a `Checkpoint`, and others do not.
    #[error(
        "some handlers of the processor {0:?} take a `Checkpoint`: all others and its `before_replay` hook must take \
         one, too, or belong to a processor of their own"
    )]
    Checkpoint(String),
    /// Its handlers take a `Checkpoint`, and one emits events.
    #[error(
        "the processor {0:?} has a handler that takes `Emit`, and its handlers take a `Checkpoint`: the log and the \
         database do not commit together, so emit events from another processor"
    )]
    EmitAndCheckpoint(String),
    /// It has components and other handlers, or a sequencing policy of its own.
    #[error(
        "the processor {0:?} has components, and a handler or a sequencing policy outside them: move it into a \
         component"
    )]
    ComponentsAndOthers(String),
    /// It cannot have its components.
    #[error("the components of the processor {0:?} are not valid: {1}")]
    Components(String, evener_core::processor::component::Error),
    /// It cannot handle several events of a segment at the same time.
    #[error("the processor {0:?} cannot have `.concurrency({1})`: {2}")]
    Concurrency(String, usize, &'static str),
    /// Its slots are out of bounds.
    #[error("the processor {0:?} cannot have `.slots({1})`: a node or worker has 1 to 1,024 slots for a processor")]
    Slots(String, u32),
    /// Its rate limit is zero.
    #[error("the processor {0:?} cannot have `.rate_limit(0)`: allow at least one call a second, or pause it")]
    RateLimit(String),
    /// Its start time is malformed.
    #[error("the processor {0:?} cannot start there: {1}")]
    Start(String, String),
}
