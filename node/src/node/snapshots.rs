//! The handle on the snapshots of a stream.

use evener_core::{
    common::{ContextId, Position},
    events::{Criteria, DataKind, context},
};
use serde::Serialize;

use super::{Node, Reading};
use crate::{
    api::{SaveSnapshot, SavedSnapshot, ask},
    codes,
    error::ApiError,
};

/// A handle on the snapshots of a stream: see [`Node::snapshot`].
#[derive(Clone)]
#[must_use]
pub struct StreamSnapshots {
    node: Node,
    context: ContextId,
    stream: String,
}

impl StreamSnapshots {
    pub(super) fn new(node: Node, stream: String) -> Self {
        Self { node, context: ContextId::DEFAULT, stream }
    }

    /// Sets the context of the stream: `default` if none is set.
    pub fn context(mut self, name: &str) -> Self {
        self.context = context::of(name);
        self
    }

    /// Saves the state derived from the events of the stream up to the one at `position`, as JSON. The name includes
    /// the version of the data, such as `account.v1`: if the type or its calculation changes, change the name as well,
    /// and all events are read again.
    ///
    /// # Errors
    /// If the event at `position` does not belong to the stream, the data is too large for an event
    /// (`event_bytes_max`) or has a float that is NaN or infinite, or the cluster does not answer.
    pub async fn save<T: Serialize>(
        &self,
        name: &str,
        position: Position,
        data: &T,
    ) -> Result<SavedSnapshot, ApiError> {
        let data = evener_api::internal::to_json(data).map_err(|error| {
            ApiError::new(&codes::BAD_SNAPSHOT, format!("failed to write the snapshot {name} as JSON: {error}"))
        })?;
        let (context, stream, name, data_kind) = (self.context, self.stream.clone(), name.to_owned(), DataKind::Json);
        let request = SaveSnapshot { context, stream, name, position, data_kind, data, shape: String::new() };
        self.node.get(ask::SaveSnapshot(request)).await
    }

    /// Reads a snapshot with this name and the events after it, in one request. Of the snapshots that match the stream,
    /// it is the one that includes the most events, and of equal ones the last saved. If there is none, all events are
    /// returned.
    pub fn read(&self, name: &str) -> Reading {
        let reading = self.node.read(Criteria::ANY).stream(&self.stream).snapshot(name);
        reading.in_context(self.context)
    }
}
