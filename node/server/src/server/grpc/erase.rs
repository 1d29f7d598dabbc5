//! The method `Erase`.

use super::Caller;
use crate::{
    api::{Erase, Erasure},
    codes,
    error::ApiError,
    wire::{
        change::operation_id,
        protobuf::generated::evener::{EraseRequest, EraseResponse},
    },
};

/// Answers a request as `POST /erasures` does.
pub(super) async fn answer(caller: &Caller, request: EraseRequest) -> Result<EraseResponse, ApiError> {
    let (closed, keep_snapshot) = request.before_snapshot.map(|kept| (kept.stream, kept.name)).unzip();
    if closed.is_some() && request.stream.is_some() {
        return Err(ApiError::new(&codes::INVALID_CHANGE, "an erasure has either `stream` or `before_snapshot`"));
    }
    let request = Erase {
        operation: request.operation.as_deref().map(operation_id).transpose()?,
        context: Some(request.context).filter(|name| !name.is_empty()),
        stream: request.stream.or(closed),
        keep_snapshot,
        as_of: request.as_of,
        tag: request.tag,
        position: request.position,
        before: request.before,
        superseded_snapshots: request.superseded_snapshots,
        delete_context: request.delete_context,
        reason: Some(request.reason),
        dry_run: request.dry_run,
        ..Erase::default()
    };
    let Erasure { operation, events, stage, waits_for, as_of, spared, context_kept, losses, .. } =
        caller.get(request).await?;
    Ok(EraseResponse {
        operation: operation.to_string(),
        events,
        stage,
        waits_for,
        as_of,
        spared,
        context_kept,
        losses,
    })
}
