//! Answers to batches of appends, and those that are streamed: reads and tails.
//! Each holds one page at a time, sends it in pieces, and fetches the next one when the client has read this one
//! ([`Pages`]).

use std::{convert::Infallible, time::Duration};

use axum::{
    body::Body,
    http::{HeaderMap, HeaderValue, StatusCode, header::CACHE_CONTROL},
    response::Response,
};
use bytes::Bytes;
use evener_api::internal::{history_has_hash, history_of_length};
use evener_api::{
    History,
    internal::{AnyRequest, Verb, mismatch},
};
use evener_core::common::Position;
use futures::{FutureExt, Stream, StreamExt, future::BoxFuture, stream};
use tokio::time::timeout;

use super::{
    Caller,
    answer::typed,
    event_source::{ENDED, LAST_EVENT_ID, is_of_browser},
    forms::{EVENTS, EVENTS_FOR_BROWSER, EVENTS_WITH_HISTORY, Form, LINES, NDJSON},
    pages::{Pages, Wait, Written},
};
use crate::{
    api::Page,
    codes,
    error::ApiError,
    wire::{Call, append, appended_line, binding, query},
};

/// Size of a piece that is passed to a connection.
const PIECE_BYTES: usize = 64 << 10;
/// A tail without events sends a sign of life after this time.
const KEEP_ALIVE: Duration = Duration::from_secs(2);

/// Answers each append of a batch with a line, in order; an invalid one with its error.
pub(super) async fn append_many(caller: &Caller, headers: &HeaderMap, call: &Call) -> Result<Response, ApiError> {
    let context = append::context_of(&call.query)?;
    let media_type = binding::media_type(headers).unwrap_or_default();
    if media_type.starts_with(binding::EVENTS) {
        let message = format!("the content type is {media_type}: POST /events takes CloudEvents");
        return Err(ApiError::new(&codes::MEDIA_TYPE, message));
    }
    let count = append::lines(&call.body).count();
    if count > append::BATCH_APPENDS_MAX {
        let max = append::BATCH_APPENDS_MAX;
        let message = format!("a batch may have at most {max} appends, but this one has {count}");
        return Err(ApiError::new(&codes::BODY_TOO_LARGE, message));
    }
    caller.charge(count)?;
    let appends = append::lines(&call.body).map(|line| Ok((append::parse_in(context, line)?, Default::default())));
    let answers = super::traces::append_all(caller, headers, appends.collect()).await?;
    Ok(typed(StatusCode::OK, NDJSON, answers.iter().map(appended_line).collect::<String>()))
}

/// Streams the events of a read; the last page has the position to continue from. An error ends the stream.
pub(super) async fn read(caller: &Caller, verb: Verb, call: &Call) -> Result<Response, ApiError> {
    let AnyRequest::Read(request) = call.to_request(verb)? else { return Err(mismatch()) };
    let (mut pages, form) = (Pages::new(caller, request)?, &LINES);
    // The first page is fetched before the answer begins, so that its error has its own status.
    let (page, last) = next(&mut pages, Wait::Not, form).await?;
    let rest = stream::unfold((!last).then_some(pages), move |pages| async move {
        let mut pages = pages?;
        Some(match next(&mut pages, Wait::Not, form).await {
            Ok((page, last)) => (page, (!last).then_some(pages)),
            Err(error) => (Bytes::from((form.error)(&error)), None),
        })
    });
    let body = stream::once(std::future::ready(page)).chain(rest);
    Ok(streamed(form.media_type, Body::from_stream(in_pieces(body))))
}

/// Streams events as they arrive.
pub(super) async fn tail(caller: &Caller, call: &Call, headers: &HeaderMap) -> Result<Response, ApiError> {
    let AnyRequest::Read(mut request) = call.to_request(Verb::Tail)? else { return Err(mismatch()) };
    let read = &mut request.read;
    if read.backwards {
        return Err(query::bad("backwards", "is not supported when following new events"));
    }
    if read.snapshot.is_some() {
        return Err(query::bad("snapshot", "is not supported when following new events"));
    }
    if request.times.is_bounded() {
        return Err(query::bad("time_since", "and 'time_until' are not supported when following new events"));
    }
    let mut history = request.history;
    let form = match history {
        Some(_) => &EVENTS_WITH_HISTORY,
        None if is_of_browser(headers) => &EVENTS_FOR_BROWSER,
        None => &EVENTS,
    };
    if let Some((next, seen)) = last_event_id(headers)? {
        // A tail may begin beyond the head, but it advances only over events that exist.
        let length = (next > read.from).then_some(history_of_length(next));
        (read.from, history) = (next, seen.or(history.filter(|given| history_has_hash(*given))).or(length));
    }
    request.history = Some(history.unwrap_or_default());
    let mut pages = Pages::new(caller, request)?;
    // Existing events are sent at once; the answer begins even if there are none.
    let (page, last) = next(&mut pages, Wait::Not, form).await?;
    let rest = stream::unfold((!last).then(|| step(pages, form)), move |step_under_way| async move {
        let mut under_way = step_under_way?;
        Some(match timeout(KEEP_ALIVE, &mut under_way).await {
            Err(_) => (Bytes::from_static(form.keep_alive), Some(under_way)),
            Ok((pages, Ok((page, last)))) => (page, (!last).then(|| step(pages, form))),
            Ok((_, Err(error))) => (Bytes::from((form.error)(&error)), None),
        })
    });
    let begin = [Bytes::from_static(form.begin), page];
    let body = in_pieces(stream::iter(begin).chain(rest));
    Ok(streamed(form.media_type, Body::from_stream(body)))
}

/// Returns a response that a proxy should pass on as it arrives, and should not store.
fn streamed(media_type: &'static str, body: Body) -> Response {
    let mut response = typed(StatusCode::OK, media_type, body);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Returns the position and the history that a reader of server-sent events continues from; `None` if it begins. An
/// invalid id is refused: to begin elsewhere would repeat or omit events.
fn last_event_id(headers: &HeaderMap) -> Result<Option<(Position, Option<History>)>, ApiError> {
    let Some(id) = headers.get(LAST_EVENT_ID).filter(|id| id.as_bytes() != [ENDED as u8]) else { return Ok(None) };
    let parse = |id: &str| match id.split_once('@') {
        Some((next, history)) => Some((Position(next.parse().ok()?), Some(history.parse().ok()?))),
        None => Some((Position(id.parse().ok()?), None)),
    };
    id.to_str().ok().and_then(|id| parse(id.trim_end_matches(ENDED))).map(Some).ok_or_else(|| {
        let id = String::from_utf8_lossy(id.as_bytes());
        let message = format!("the header 'Last-Event-ID' is '{id}': it must be an id or a non-negative integer");
        ApiError::new(&codes::BAD_QUERY, message)
            .hint("send the `id` of the last server-sent event, or omit the header and set the parameter `from`")
    })
}

/// Fetches the next page of a tail.
fn step(mut pages: Pages, form: &'static Form) -> BoxFuture<'static, (Pages, Step)> {
    async move {
        let step = next(&mut pages, Wait::ForEvents, form).await;
        (pages, step)
    }
    .boxed()
}

/// A page as it is sent, and whether it is the last one.
type Step = Result<(Bytes, bool), ApiError>;

/// Returns the next page as it is sent. It counts until the last part of it is read.
async fn next(pages: &mut Pages, wait: Wait, form: &'static Form) -> Step {
    let write = move |page, last, history| {
        let page = (form.page)(Page::unpack(page)?, last, history);
        let bytes = page.len();
        Ok((page, bytes))
    };
    let Written { page, last, share } = pages.next(wait, write).await?;
    Ok((share.with(page), last))
}

/// Splits pages into pieces. The pieces of a page share its memory until the last is read.
fn in_pieces(
    pages: impl Stream<Item = Bytes> + Send + 'static,
) -> impl Stream<Item = Result<Bytes, Infallible>> + Send {
    pages.flat_map(|mut page| {
        let piece = move || (!page.is_empty()).then(|| page.split_to(page.len().min(PIECE_BYTES)));
        stream::iter(std::iter::from_fn(piece).map(Ok))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_last_event_id_that_is_not_a_position_is_refused() {
        let read = |id: &[u8]| {
            let id = HeaderValue::from_bytes(id).unwrap();
            last_event_id(&[("last-event-id".parse().unwrap(), id)].into_iter().collect())
        };
        assert_eq!(last_event_id(&HeaderMap::new()).unwrap(), None);
        assert_eq!(read(b"0").unwrap(), Some((Position(0), None)));
        assert_eq!(read(b"18446744073709551615").unwrap(), Some((Position(u64::MAX), None)));
        for id in [&b"abc"[..], b"-1", b"1.5", b"7 8", b"0x7", b"7@", b"@7", b"", b"18446744073709551616", b"\xff"] {
            let error = read(id).unwrap_err();
            assert_eq!((error.code.as_ref(), error.status()), ("EV0101", 400), "{error}");
            let names_header = error.message.contains("'Last-Event-ID'");
            assert!(names_header && error.message.contains("non-negative integer"), "{error}");
        }
    }
}
