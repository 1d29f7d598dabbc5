//! The console's files, which are part of the program. Its scripts get all their data from the public HTTP API.

use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::Response,
    routing::{MethodRouter, get},
};

use super::answer::typed;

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
        "actors.js" "api.js" "capacity.js" "change.js" "chart.js" "cluster.js" "colours.js" "dead-letter.js"
        "dead-letters.js" "dom.js" "erasures.js" "event.js" "events.js" "failing-keys.js" "find.js" "findings.js"
        "format.js" "history.js" "icons.js" "limit.js" "login.js" "names.js" "overview.js" "page.js" "parts.js"
        "processor.js" "route.js" "segments.js" "session.js" "sidebar.js" "states.js" "supervision.js" "table.js"
        "timeline.js" "timers.js" "tree.js" "verbs.js" "watchdog.js" "workers.js";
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
