//! `POST /events`: one append, whose answer warns of attributes that are probably mistakes.

use axum::{
    Json,
    http::HeaderMap,
    response::{IntoResponse as _, Response},
};
use evener_api::internal::{AnyReply, AnyRequest, mismatch};
use serde_json::Value;

use super::{Caller, answer::reply, traces};
use crate::{
    api::{Verb, ask},
    cloudevent,
    error::ApiError,
    wire::{self, Call},
};

/// Answers an append.
pub(super) async fn answer(caller: &Caller, headers: &HeaderMap, call: &Call) -> Result<Response, ApiError> {
    let AnyRequest::Append(ask::Append(append)) = call.to_request(Verb::Append)? else { return Err(mismatch()) };
    let warnings = cloudevent::likely_mistakes(&append.events);
    let answer = AnyReply::Append(traces::append(caller, headers, (append, Default::default())).await?);
    if warnings.is_empty() {
        return Ok(reply(Verb::Append, &answer));
    }
    let mut body: Value = wire::read_answer(&wire::encode_reply(&answer).ok_or_else(mismatch)?)?;
    body["warnings"] = warnings.into();
    Ok(Json(body).into_response())
}
