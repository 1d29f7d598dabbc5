//! Appends that continue the trace in the headers of their request.

use axum::http::HeaderMap;
use evener_core::append::{Appended, Request};

use super::Caller;
use crate::{
    api::Answers,
    error::ApiError,
    trace::{self, AppendSpan, TraceContext},
};

type Answer<T> = Result<T, ApiError>;

/// Answers an append, in a span if tracing is on.
pub(super) async fn append(caller: &Caller, headers: &HeaderMap, mut request: Request) -> Answer<Appended> {
    let span = trace::is_on().then(|| begin(caller, headers, &mut request));
    let answer = caller.append(&request).await;
    if let Some(span) = span {
        span.end(&answer);
    }
    answer
}

/// Answers as [`Caller::append_each`] does, with a span for each valid append if tracing is on.
pub(super) async fn append_each(
    caller: &Caller,
    headers: &HeaderMap,
    mut parsed: Vec<Answer<Request>>,
) -> Answer<Vec<Answer<Appended>>> {
    let valid = parsed.iter_mut().take_while(|_| trace::is_on()).enumerate();
    let spans: Vec<_> = valid.filter_map(|(nth, it)| Some((nth, begin(caller, headers, it.as_mut().ok()?)))).collect();
    let answers = caller.append_each(parsed).await;
    for (nth, span) in spans {
        span.end(&answers.as_ref().map_or_else(|error| Err(error.clone()), |answers| answers[nth].clone()));
    }
    answers
}

fn begin(caller: &Caller, headers: &HeaderMap, request: &mut Request) -> AppendSpan {
    let parent = context_of(headers).or_else(|| request.events.iter().find_map(TraceContext::of_event));
    AppendSpan::begin(parent, request, &caller.limits())
}

fn context_of(headers: &HeaderMap) -> Option<TraceContext> {
    let parent = headers.get(trace::PARENT)?.to_str().ok()?.to_owned();
    let states: Vec<_> = headers.get_all(trace::STATE).iter().filter_map(|value| value.to_str().ok()).collect();
    Some(TraceContext { parent, state: states.join(",") })
}
