//! A persistent stream as the definition of a processor, and back.

use evener::{
    Criteria, Position, codes,
    engine::{Processor, What},
    error::ApiError,
    integration::gateway::processor_name,
};
use evener_core::{
    backoff::Backoff,
    events::Criterion,
    processor::{Definition, Handler, OnError, Start},
};
use percent_encoding::percent_decode_str;

use super::{filter, policy};
use crate::{
    mapping::text,
    proto::streams::{InitializationProperties, SequencingPolicy, StreamStatus},
    session::Session,
};

/// The first position of a stream that begins at the head.
const HEAD: i64 = -99;
/// The wait before another instance gets the events of one that has left.
const FIRST_RETRY_MS: u32 = 20;

/// Returns the name of a stream's processor: `axon-stream:ID`, or `axon-stream:CONTEXT:ID` outside the default context.
pub(super) fn name(session: &Session, id: &str) -> String {
    processor_name(session.context_name(), id).replacen("axon", "axon-stream", 1)
}

/// Returns the request to create a stream.
pub(super) fn request(session: &Session, id: &str, given: InitializationProperties) -> Result<What, ApiError> {
    let invalid = |why: String| ApiError::new(&codes::INVALID_CHANGE, why).hint("see docs/integrate/axon-streams.md");
    let InitializationProperties { segments, initial_position, sequencing_policy, filter, .. } = given;
    let unknown = || format!("only filters on payloadType, with =, in and or, are supported, but not: {filter}");
    let types = filter::types(&filter).ok_or_else(|| invalid(unknown()))?;
    let item = Criterion { types: types.iter().map(|kind| text::name(kind)).collect(), tags: Vec::new() };
    let start = match initial_position {
        HEAD => Start::Head,
        ..=0 => Start::Beginning,
        position => Start::At(Position(position.cast_unsigned())),
    };
    let definition = Definition {
        name: (!id.is_empty()).then(|| name(session, id)).ok_or_else(|| invalid("a stream needs an id".into()))?,
        context: session.context(),
        handler: Handler::Remote,
        concurrency: 1,
        segments: segments.max(1).cast_unsigned(),
        start,
        criteria: if item.is_any() { Criteria::ANY } else { Criteria(vec![item]) },
        sequencing: policy::to_sequencing(sequencing_policy.unwrap_or_default()).map_err(invalid)?,
        // Clients repeat a failing event themselves, and expect no later one before it.
        on_error: OnError::Stop,
        backoff: Backoff { first_ms: FIRST_RETRY_MS, ..Backoff::default() },
    };
    Ok(What::Create(Box::new(definition.into())))
}

/// Returns the sequencing policy of a processor as its definition shows it.
pub(super) fn sequencing(processor: &Processor) -> &str {
    processor.definition["sequencing"].as_str().unwrap_or_default()
}

/// Returns the status of a processor without its segments, if it is a stream of the caller's context.
pub(super) fn status(session: &Session, processor: &Processor) -> Option<StreamStatus> {
    let id = processor.name.strip_prefix(&name(session, "")).filter(|_| processor.context() == session.context())?;
    let id = percent_decode_str(id).decode_utf8_lossy().into_owned();
    let mut words = policy::words(sequencing(processor)).into_iter();
    let sequencing_policy =
        words.next().map(|policy_name| SequencingPolicy { policy_name, parameter: words.collect() });
    let types = processor.definition["types"].as_array().into_iter().flatten();
    let filter = filter::of_types(types.filter_map(|kind| Some(text::original(kind.as_str()?.into()))));
    Some(StreamStatus { stream_name: id.clone(), stream_id: id, sequencing_policy, filter, segments: Vec::new() })
}
