//! The method `Erase`.

use super::Caller;
use crate::{
    api::{Erase, Erasure},
    error::ApiError,
    wire::{
        change::operation_id,
        protobuf::generated::evener::{EraseRequest, EraseResponse},
    },
};

/// Answers a request as `POST /erasures` does.
pub(super) async fn answer(caller: &Caller, request: EraseRequest) -> Result<EraseResponse, ApiError> {
    let request = Erase {
        operation: request.operation.as_deref().map(operation_id).transpose()?,
        context: Some(request.context).filter(|name| !name.is_empty()),
        stream: request.stream,
        tag: request.tag,
        position: request.position,
        before: request.before,
        superseded_snapshots: request.superseded_snapshots,
        delete_context: request.delete_context,
        reason: Some(request.reason),
        dry_run: request.dry_run,
        ..Erase::default()
    };
    let Erasure { operation, events, stage, waits_for, .. } = caller.get(request).await?;
    Ok(EraseResponse { operation: operation.to_string(), events, stage, waits_for })
}
