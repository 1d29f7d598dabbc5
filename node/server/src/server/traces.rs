//! Appends that continue the trace in the headers of their request.
//!
//! A request without `traceparent` begins no trace, because an import must store its events as they are.

use axum::http::HeaderMap;
use evener_api::internal::{Service, mismatch};
use evener_core::events::append::{Appended, Request};

use super::Caller;
use crate::{
    error::ApiError,
    server::gate::AppendOptions,
    trace::{self, AppendSpan, TraceContext},
};

type Answer<T> = Result<T, ApiError>;

/// Answers an append, in a span if it is traced.
pub(super) async fn append(caller: &Caller, headers: &HeaderMap, append: (Request, AppendOptions)) -> Answer<Appended> {
    append_all(caller, headers, vec![Ok(append)]).await?.pop().ok_or_else(mismatch)?
}

/// Answers as [`Caller::append_all`] does, with a span for each valid append if it is traced.
pub(super) async fn append_all(
    caller: &Caller,
    headers: &HeaderMap,
    mut parsed: Vec<Answer<(Request, AppendOptions)>>,
) -> Answer<Vec<Answer<Appended>>> {
    let all = parsed.iter_mut().enumerate();
    let spans: Vec<_> =
        all.filter_map(|(nth, it)| Some((nth, begin(caller, headers, &mut it.as_mut().ok()?.0)?))).collect();
    let answers = caller.append_all(parsed).await;
    for (nth, span) in spans {
        span.end(&answers.as_ref().map_or_else(|error| Err(error.clone()), |answers| answers[nth].clone()));
    }
    answers
}

fn begin(caller: &Caller, headers: &HeaderMap, request: &mut Request) -> Option<AppendSpan> {
    if !trace::is_on() {
        return None;
    }
    let parent = headers.get(trace::PARENT)?.to_str().ok()?.to_owned();
    let states: Vec<_> = headers.get_all(trace::STATE).iter().filter_map(|value| value.to_str().ok()).collect();
    Some(AppendSpan::begin(Some(TraceContext::new(parent, states.join(","))), request, &caller.limits_in_force()))
}
