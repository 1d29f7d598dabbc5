//! The console's files, which are part of the program. Its scripts get all their data from the public HTTP API.
//!
//! `/page/live` is a released route that the console does not use.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Extension,
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::Response,
    routing::{MethodRouter, get},
};
use evener_api::internal::HISTORY_OPERATIONS_MAX;
use evener_core::state::Scope;
use futures::stream;
use serde_json::json;

use super::{
    Caller,
    answer::{failed, typed},
    body::no_room,
    stream::streamed,
};
use crate::server::body::StreamKind;
use crate::{
    api::{Operation, OperationFilter, Role, ask},
    codes,
    error::ApiError,
};

/// Interval between the events of `/page/live`.
const TICK: Duration = Duration::from_secs(1);

/// Maximum number of set-aside sequences shown for one processor. There may be a thousand.
const SEQUENCES_SHOWN_MAX: usize = 20;

/// Only resources of this server, no inline script or style, and no string that is parsed as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

macro_rules! embed {
    ($($kind:literal: $($name:literal)*;)*) => {
        &[$($((concat!("/page/", $name), $kind, include_str!(concat!("page/", $name))),)*)*]
    };
}

/// The static files: path, content type and text.
const FILES: &[(&str, &str, &str)] = embed! {
    "text/javascript; charset=utf-8":
        "actors.js" "api.js" "change.js" "chart.js" "cluster.js" "dom.js" "event.js" "events.js" "findings.js"
        "format.js" "history.js" "icons.js" "letter.js" "letters.js" "login.js" "overview.js" "page.js" "parts.js"
        "processor.js" "route.js" "segments.js" "session.js" "sidebar.js" "table.js" "verbs.js" "erasures.js"
        "timers.js" "names.js" "tree.js" "find.js" "supervision.js" "timeline.js" "workers.js";
    "text/css; charset=utf-8": "page.css" "views.css";
    "image/svg+xml": "icon.svg";
};

/// Returns the routes of the static files.
pub(super) fn files() -> impl Iterator<Item = (&'static str, MethodRouter)> {
    FILES.iter().map(|&(path, kind, text)| (path, get(async move || served(kind, text))))
}

/// Returns whether a path is that of a static file.
pub(super) fn is_file(path: &str) -> bool {
    FILES.iter().any(|file| file.0 == path)
}

/// Serves the console's document, which contains no data.
pub(super) async fn index() -> Response {
    served("text/html; charset=utf-8", include_str!("page/index.html"))
}

fn served(kind: &'static str, text: impl Into<Body>) -> Response {
    let mut response = typed(StatusCode::OK, kind, text);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Sends a snapshot of the status every second.
pub(super) async fn live(Extension(caller): Extension<Caller>) -> Response {
    let place = match caller.require(Role::Observe).and_then(|()| caller.stream(StreamKind::Other)) {
        Ok(place) => place,
        Err(error) => return failed(&error),
    };
    let start = (caller, place, Duration::ZERO);
    let events = stream::unfold(start, |(caller, place, wait)| async move {
        tokio::time::sleep(wait).await;
        let event = match snapshot(&caller).await {
            Ok(snapshot) => caller.budget().answer(format!("data: {snapshot}\n\n")).ok_or_else(no_room),
            // The client reconnects, and then gets the status.
            Err(error) if error.is(&codes::UNAUTHORIZED) => return None,
            Err(error) => Err(error),
        };
        let event = event.unwrap_or_else(|error| {
            format!("event: trouble\ndata: {}\n\n", error.message.replace(['\n', '\r'], " ")).into()
        });
        Some((Ok::<_, std::convert::Infallible>(event), (caller, place, TICK)))
    });
    streamed("text/event-stream", Body::from_stream(events))
}

/// Returns the status, as far as the caller may see it.
async fn snapshot(caller: &Caller) -> Result<serde_json::Value, ApiError> {
    let (status, cluster, processors, contexts) = tokio::try_join!(
        caller.get(ask::Status),
        caller.get(ask::ClusterStatus),
        caller.get(ask::Processors),
        caller.get(ask::Contexts),
    )?;
    let mut dead_letters = BTreeMap::new();
    let may_read = |name| caller.has(Role::Read, Scope::Processor(name));
    for processor in
        processors.iter().filter(|processor| processor.set_aside.sequences > 0 && may_read(&processor.name))
    {
        // It may have been deleted in the meantime.
        if let Ok(mut letters) = caller.get(ask::DeadLetters(processor.name.clone(), None)).await {
            letters.truncate(SEQUENCES_SHOWN_MAX);
            dead_letters.insert(processor.name.clone(), letters);
        }
    }
    let history = if caller.has(Role::Observe, Scope::Cluster) { history(caller).await } else { BTreeMap::new() };
    Ok(json!({
        "status": status,
        "cluster": cluster,
        "processors": processors,
        "contexts": contexts,
        "dead_letters": dead_letters,
        "history": history,
        "principal": caller.principal(),
    }))
}

/// Returns the latest operations on each processor, from the first page of the list.
async fn history(caller: &Caller) -> BTreeMap<String, Vec<Operation>> {
    let mut history: BTreeMap<String, Vec<Operation>> = BTreeMap::new();
    let Ok(operations) = caller.get(ask::Operations(OperationFilter::default())).await else {
        return history;
    };
    for operation in operations {
        let Some(name) = operation.note.as_ref().and_then(|note| note.subject.processor.clone()) else { continue };
        let last = history.entry(name).or_default();
        if last.len() < HISTORY_OPERATIONS_MAX {
            last.push(operation);
        }
    }
    history
}
