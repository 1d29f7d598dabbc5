//! Errors for a browser's `EventSource`.
//!
//! It reconnects whenever a stream ends, but closes for good after any status other than 200, and hides the body of
//! such a response. So a temporary error is a stream that has only that error. A changed history is one too, so that
//! the page learns the reason. Its id is marked, and the request that returns the mark gets the status.

use axum::{
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::Response,
};

use super::{
    answer::{self, typed},
    forms::{EVENTS, SERVER_SENT_EVENTS},
};
use crate::{codes, error::ApiError};

/// The header with which a reader resumes.
pub(super) const LAST_EVENT_ID: &str = "last-event-id";
/// The end of the id of an error that the reader cannot recover from.
pub(super) const ENDED: char = '!';
/// The time until a browser reconnects. It applies to all later reconnections, so it does not depend on the error.
const RETRY_MS: u32 = 1_000;

/// Returns whether a request has the headers of a browser's `EventSource`.
pub(super) fn is_of_browser(headers: &HeaderMap) -> bool {
    let has =
        |name, start: &str| headers.get::<&str>(name).is_some_and(|it| it.as_bytes().starts_with(start.as_bytes()));
    has("accept", SERVER_SENT_EVENTS) && has("cache-control", "no-cache") && has("user-agent", "Mozilla/")
}

/// Returns the response with an error: a stream if the request is that of an `EventSource` and has to be repeated.
pub(super) fn failed(headers: &HeaderMap, error: &ApiError) -> Response {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut id = text(LAST_EVENT_ID).to_owned();
    let ends = (error.is(&codes::HISTORY_CHANGED) || error.is(&codes::ERASED)) && !id.ends_with(ENDED);
    if !text("accept").starts_with(SERVER_SENT_EVENTS) || !(error.may_repeat() || ends) {
        return answer::failed(error);
    }
    id.extend(ends.then_some(ENDED));
    let id = if id.is_empty() { id } else { format!("id: {id}\n") };
    let body = [format!("retry: {RETRY_MS}\n{id}").into_bytes(), (EVENTS.error)(error)].concat();
    let mut response = typed(StatusCode::OK, SERVER_SENT_EVENTS, body);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_permanent_error_closes_an_event_source() {
        let browser = HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static(SERVER_SENT_EVENTS))]);
        let status = |headers: &HeaderMap, code| failed(headers, &ApiError::new(code, "why")).status().as_u16();
        for code in [&codes::NOT_READY, &codes::STOPPING, &codes::NO_LEADER, &codes::OVERLOADED] {
            assert_eq!((status(&browser, code), status(&HeaderMap::new(), code)), (200, 503));
        }
        assert_eq!(status(&browser, &codes::BAD_QUERY), 400);
    }
}
