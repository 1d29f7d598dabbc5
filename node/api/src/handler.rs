//! Handlers: the functions that a program registers with its processors.
//!
//! Read in this order: the [`Event`] trait; the [`Delivery`] of an event to a handler, and its [`Verdict`]; the further
//! parameters of a handler ([`FromDelivery`], such as [`Emit`] and `Checkpoint`) and its return value ([`Outcome`]);
//! the traits of handler functions ([`Handler`], [`BlockingHandler`]); the [`Processor`], a named set of handlers; and
//! the [`Reset`], which replay hooks receive.

mod diagnostics;
pub(crate) mod event;
mod payload;
pub(crate) mod tags;
mod timer;

pub(crate) mod deadline;
pub(crate) mod delivery;

pub(crate) mod checkpoint;
pub(crate) mod emit;
mod error;
mod extract;
pub(crate) mod own_stream;

mod batch;
pub(crate) mod codec;
mod function;

pub(crate) mod function_runner;
mod incomplete;
pub(crate) mod inline;
pub(crate) mod processor;
mod reset;

pub(crate) mod dead_letters;
pub(crate) mod pool;
#[cfg(feature = "postgres")]
pub(crate) mod pooler;
pub(crate) mod run;
#[cfg(feature = "postgres")]
pub(crate) mod search_path;
pub(crate) mod sequence_lock;
pub(crate) mod slots;
pub(crate) mod spans;
pub(crate) mod stubs;
pub(crate) mod watch;
mod wrap;

#[cfg(any(test, feature = "testing"))]
pub(crate) mod sample;
#[cfg(test)]
mod tests;

pub use batch::{BATCH_EVENTS_MAX, Batch, Delivered};
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub use checkpoint::{Checkpoint, CheckpointDatabase, HasPool};
pub(crate) use checkpoint::{OpenTransaction, SegmentCheckpoint, Store, Tables};
pub use codec::{Bincode, Codec, CodecError, Protobuf, RawBytes};
pub use deadline::Deadline;
pub(crate) use deadline::{Timing, missed};
pub use delivery::{Ahead, CAUSE_BYTES_MAX, Delivery, Runner, SequenceNames, Verdict};
pub(crate) use delivery::{MissingComponent, cause};
pub use emit::Emit;
pub(crate) use emit::{EmittedEvents, TimerSink};
pub use error::{DurationExt, Error, Outcome, Result};
pub use evener_core::processor::capacity::SEGMENTS;
pub use event::{Decode, Event, Raw, decode, encode};
pub use extract::{Attempt, Claim, FromDelivery, Meta, ReplayContext, Replaying, State};
pub use function::{BlockingHandler, Handler, Handling};
pub(crate) use function_runner::sequence_of;
pub use incomplete::Incomplete;
pub(crate) use own_stream::{Loader, OwnStream, OwnStreams};
pub(crate) use pool::{CREDITS_MAX, Handlers};
pub use processor::{Component, Processor, Ready};
pub use reset::{FromState, Reset};
pub(crate) use run::{Emitted, Host};
pub(crate) use sequence_lock::{SequenceGuard, SequenceLocks};
pub(crate) use slots::{Slot, Slots};
pub(crate) use spans::Spans;
pub use tags::{Tagged, tag_of};
pub use timer::Timer;
pub(crate) use watch::{HandlerTimer, HandlerWatch};
pub use wrap::Next;
