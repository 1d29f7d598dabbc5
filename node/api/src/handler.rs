//! Handlers: the functions that a program registers with its processors.
//!
//! Read in this order: the [`Event`] trait; the [`Delivery`] of an event to a handler, and its [`Verdict`]; the further
//! parameters of a handler ([`FromDelivery`], such as [`Emit`] and `Checkpoint`) and its return value ([`Outcome`]);
//! the traits of handler functions ([`Handler`], [`BlockingHandler`]); the [`Processor`], a named set of handlers; and
//! the [`Reset`], which replay hooks receive.

mod diagnostics;
mod event;
mod payload;
#[doc(hidden)]
pub mod tags;
mod timer;

mod deadline;
mod delivery;

#[doc(hidden)]
pub mod checkpoint;
mod emit;
mod error;
mod extract;
mod managed;
mod own_stream;

mod batch;
mod codec;
mod context_ref;
mod function;

mod function_runner;
mod incomplete;
#[doc(hidden)]
pub mod inline;
mod processor;
mod reset;

mod letters;
mod pool;
#[cfg(feature = "postgres")]
#[doc(hidden)]
pub mod pooler;
mod run;
#[cfg(feature = "postgres")]
#[doc(hidden)]
pub mod search_path;
mod sequence_lock;
mod spans;
#[doc(hidden)]
pub mod stubs;
mod watch;
mod wrap;

#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod sample;
#[cfg(test)]
mod tests;

pub use batch::{BATCH_EVENTS_MAX, Batch, Delivered};
#[doc(hidden)]
pub use checkpoint::{Cause, ClaimRule, Failure, OpenTransaction, SegmentCheckpoint, Store, Tables};
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub use checkpoint::{Checkpoint, CheckpointDatabase, HasPool};
pub use codec::{Bincode, Codec, CodecError, Protobuf, RawBytes};
#[doc(hidden)]
pub use codec::{EncodedPayload, encode_with};
pub use context_ref::ContextRef;
pub use deadline::Deadline;
#[doc(hidden)]
pub use deadline::{Timing, missed};
pub use delivery::{CAUSE_BYTES_MAX, Delivery, Row, Runner, SequenceNames, Verdict};
#[doc(hidden)]
pub use delivery::{MissingComponent, cause};
pub use emit::Emit;
#[doc(hidden)]
pub use emit::{EmittedEvents, TimerSink};
/// Deprecated: the former name of [`DurationExt`].
// A second trait would make `30.secs()` ambiguous, and `#[deprecated]` has no effect on a re-export.
#[doc(hidden)]
pub use error::DurationExt as Every;
pub use error::{DurationExt, Error, Outcome, Result};
pub use event::{Decode, Event, Raw, decode, encode};
#[doc(hidden)]
pub use event::{Encoded, all_names, names_len};
pub use extract::{Attempt, Claim, FromDelivery, Meta, ReplayContext, Replaying, State};
pub use function::{BlockingHandler, Handler, Handling};
#[doc(hidden)]
pub use function_runner::sequence_of;
pub use incomplete::Incomplete;
#[doc(hidden)]
pub use letters::{LetterHost, Letters, NextLetter};
#[doc(hidden)]
pub use own_stream::{Loader, OwnStream, OwnStreams};
#[doc(hidden)]
pub use pool::{Handlers, Running};
pub use processor::{Component, Processor, Ready, SEGMENTS};
pub use reset::{FromState, Reset};
#[doc(hidden)]
pub use run::{Emitted, Host, Ran, Run, fault_of};
#[doc(hidden)]
pub use sequence_lock::{SequenceGuard, SequenceLocks};
#[doc(hidden)]
pub use spans::Spans;
pub use tags::{Tagged, tag_of};
pub use timer::Timer;
pub(crate) use watch::HandlerTimer;
#[doc(hidden)]
pub use watch::{BlockedThread, HandlerWatch};
pub use wrap::Next;

/// Maximum number of unanswered events of one program.
#[doc(hidden)]
pub const CREDITS_MAX: u32 = 1_024;
