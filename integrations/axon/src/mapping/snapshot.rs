//! A snapshot is one of Evener's own, of the aggregate's stream. Its data is the protobuf message that was sent.

use evener::{ContextId, Position, engine::SaveSnapshot};
use evener_core::events::DataKind;
use prost::Message;

use crate::proto::event::Event;

pub(crate) const NAME: &str = "axon.snapshot.v1";

/// Returns the stored form of a snapshot whose last event is at this position.
pub(crate) fn to_stored(context: ContextId, stream: String, position: Position, sent: &Event) -> SaveSnapshot {
    let (name, data) = (NAME.into(), sent.encode_to_vec());
    SaveSnapshot { context, stream, name, position, data_kind: DataKind::Binary, data, shape: String::new() }
}
