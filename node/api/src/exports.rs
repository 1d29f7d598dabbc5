//! The names that `evener` and `evener-client` take from this crate.

pub use crate::aggregate::{Aggregate, Decision, DecisionError, Snapshots, Timed};
pub use crate::api::{Erased, history::History};
#[doc(inline)]
pub use crate::client::Credentials;
pub use crate::event::LogEvent;
pub use crate::handler::{
    Attempt, Batch, Bincode, Claim, Codec, CodecError, Component, Deadline, DurationExt, Emit, Error, Event,
    FromDelivery, Meta, Next, Outcome, Processor, Protobuf, Raw, RawBytes, ReplayContext, Replaying, Reset, Result,
    State, Tagged, Timer, tag_of,
};
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub use crate::handler::{Checkpoint, CheckpointDatabase, HasPool};
#[doc(inline)]
pub use crate::model::promotion::Promotion;
#[doc(inline)]
pub use crate::model::reset::{ResetAt, ResetOptions, ResetRequest};
#[doc(inline)]
pub use crate::model::snapshot::Snapshot;
#[doc(inline)]
pub use crate::model::start::Start;
pub use crate::{aggregate, codes, error, event, handler, status};
#[doc(hidden)]
pub use crate::{client, cloudevent, text::masking, trace, wire};
pub use evener_core::{
    common::{ContextId, Epoch, Position, Revision, SegmentId},
    events::{Criteria, Criterion, Event as RawEvent},
    processor::{DefinitionEdit, OnError, SequencedBy, Sequencing, dead_letter::DeadLetterEdit},
};
pub use evener_derive::Event;
