//! HTTP: the routes of all verbs, and those that only browsers and monitoring need; and gRPC ([`grpc`]).
//!
//! Rules: idle clients hold neither connections nor memory ([`connections`], [`body`]), every error
//! is JSON with a code ([`answer`]), and a route reaches the node only through its [`Caller`], which the [`Gate`]
//! hands out.

mod answer;
mod body;
mod connections;
mod event_source;
mod forms;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod fuzz;
mod gate;
mod grpc;
mod health;
mod hosts;
mod login;
mod metrics;
mod openapi;
mod page;
mod pages;
pub(crate) mod protocol;
mod stream;
mod traces;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::{RawPathParams, RawQuery, Request, State, rejection::RawPathParamsRejection},
    http::{HeaderMap, Method, Uri, request::Parts},
    response::{IntoResponse, Response},
    routing::{MethodFilter, MethodRouter, get, on, post},
};
use evener_api::internal::{AnyReply, Service, TABLE, Verb, VerbEntry};

use crate::{
    codes,
    error::ApiError,
    wire::{Call, append, binding, protobuf::is_grpc},
};

#[cfg(test)]
use crate::process::open_files::CONNECTIONS_MAX;
pub(crate) use connections::{Http2, Tls, serve};
pub(crate) use gate::Gate;
pub(crate) use hosts::Hosts;

use answer::{failed, reply};
use connections::RequestOrigin;
use gate::Caller;

/// Returns the routes that are neither verbs nor gRPC methods, with their paths.
fn other_routes() -> impl Iterator<Item = (&'static str, MethodRouter)> {
    let routes = [
        ("/livez", get(health::live)),
        ("/readyz", get(health::ready)),
        ("/healthz", get(health::all)),
        ("/metrics", get(metrics::show)),
        ("/openapi.json", get(openapi::show)),
        ("/page/session", post(login::log_in).delete(login::log_out)),
        ("/", get(page::index)),
    ];
    routes.into_iter().chain(page::files())
}

/// Returns whether a path is served without a token.
fn is_public(path: &str) -> bool {
    matches!(path, "/livez" | "/readyz" | "/") || page::is_file(path)
}

/// Returns the router with all routes.
pub(crate) fn router(gate: impl Into<Arc<Gate>>) -> Router {
    let routes = TABLE.iter().map(|row| (row.path, route(row))).chain(other_routes());
    routes
        .fold(grpc::routes(), |router, (path, route)| router.route(path, route))
        .fallback(no_such_route)
        .method_not_allowed_fallback(no_such_method)
        .layer(axum::middleware::from_fn_with_state(gate.into(), around_routes))
}

fn route(row: &VerbEntry) -> MethodRouter {
    let method = match row.method {
        "GET" => MethodFilter::GET,
        "DELETE" => MethodFilter::DELETE,
        _ => MethodFilter::POST,
    };
    let verb = row.verb;
    let answer = move |Extension(caller): Extension<Caller>,

                       path: Result<RawPathParams, RawPathParamsRejection>,
                       RawQuery(query): RawQuery,
                       request: Request| {
        let path = path.map(|path| path.iter().map(|(_, value)| value.to_owned()).collect());
        async move {
            let answer = async {
                let path = path.map_err(|error| ApiError::new(&codes::BAD_QUERY, error.to_string()))?;
                let call = Call { path, query: query.unwrap_or_default(), ..Call::default() };
                answered(caller, verb, call, request).await
            };
            answer.await.unwrap_or_else(|error| failed(&error))
        }
    };
    on(method, answer)
}

async fn answered(caller: Caller, verb: Verb, mut call: Call, request: Request) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let held = caller.budget().read(verb, &parts.headers, body, || caller.limits_in_force()).await?;
    call.body = if verb == Verb::Append { binding::append(&parts.headers, held.bytes)? } else { held.bytes };
    match verb {
        Verb::Append => {
            let append = (append::parse_in(append::context_of(&call.query)?, &call.body)?, Default::default());
            Ok(reply(verb, &AnyReply::Append(traces::append(&caller, &parts.headers, append).await?)))
        }
        Verb::AppendMany => stream::append_many(&caller, &parts.headers, &call).await,
        Verb::Read | Verb::ReadBy => stream::read(&caller, verb, &call).await,
        Verb::Tail => {
            let begun = stream::tail(&caller, &call, &parts.headers).await;
            Ok(begun.unwrap_or_else(|error| event_source::failed(&parts.headers, &error)))
        }
        _ => {
            let answer = caller.serve(&call.to_request(verb)?).await?;
            Ok(([("cache-control", "no-store")], reply(verb, &answer)).into_response())
        }
    }
}

async fn no_such_route(uri: Uri, headers: HeaderMap) -> Response {
    refused(&headers, &unknown_route(uri.path()))
}

/// Returns the response with an error, in the form that the client of a request with these headers reads.
fn refused(headers: &HeaderMap, error: &ApiError) -> Response {
    if is_grpc(headers) { grpc::failed(error) } else { failed(error) }
}

/// Returns the error for an unknown path, with the route that was probably meant: one with the command line's words, or
/// with this path as its end.
fn unknown_route(path: &str) -> ApiError {
    let open = if path.len() > 1 && path.ends_with('/') { ": the part after the last / is missing" } else { "" };
    let error = ApiError::new(&codes::NO_SUCH_ROUTE, format!("no route at {path}{open}"));
    let path = path.trim_end_matches('/');
    let words = path.trim_start_matches('/').replace('/', " ");
    let meant = |row: &&VerbEntry| !words.is_empty() && (row.words == words || row.path.ends_with(path));
    match TABLE.iter().find(meant) {
        Some(VerbEntry { method, path, .. }) => {
            error.hint(format!("did you mean {method} {path}? GET /openapi.json lists all routes"))
        }
        None => error,
    }
}

async fn no_such_method(method: Method, uri: Uri) -> Response {
    failed(&ApiError::new(&codes::NO_SUCH_METHOD, format!("{} does not support {method}", uri.path())))
}

/// Does what all routes have in common. It is one layer, since each layer clones all those below it for every request.
async fn around_routes(State(gate): State<Arc<Gate>>, request: Request, next: axum::middleware::Next) -> Response {
    let count = metrics::count(&gate.metrics, &request);
    let (mut parts, body) = request.into_parts();
    let response = match admit(&gate, &parts).await {
        Ok(caller) => {
            parts.extensions.insert(caller);
            next.run(Request::from_parts(parts, body)).await
        }
        Err(error) if parts.uri.path() == Verb::Tail.entry().path => event_source::failed(&parts.headers, &error),
        Err(error) => refused(&parts.headers, &error),
    };
    // The answer counts against the budget of all answers until the client has read it.
    let response = gate.budget.counted(response).await;
    count(&response);
    response
}

/// Returns the caller of a request, before its body is read. Refuses another site's page in a browser: such a page has
/// its own `Origin`, or makes its host name resolve to this machine (DNS rebinding), which TLS prevents by itself.
async fn admit(gate: &Arc<Gate>, request: &Parts) -> Result<Caller, ApiError> {
    let origin = request.extensions.get::<RequestOrigin>().copied().unwrap_or_default();
    if let Some(host) = gate.hosts.foreign(&request.uri, &request.headers).filter(|_| !origin.is_tls) {
        let message = format!("the request is addressed to {host:?}, which is not a name of this node");
        return Err(ApiError::new(&codes::OTHER_HOST, message));
    }
    if let Some(site) = foreign(&request.uri, &request.headers) {
        return Err(ApiError::new(&codes::OTHER_ORIGIN, format!("a page from {site} may not use this server")));
    }
    let secret = origin.is_tls.then(|| login::secret(&request.method, &request.headers)).flatten();
    gate.admit(origin, secret, is_public(request.uri.path())).await
}

fn foreign(uri: &Uri, headers: &HeaderMap) -> Option<String> {
    // A proxy may have changed the host or dropped its port. Only the browser can set this header, and it does so only
    // for HTTPS and loopback, where a page of another site cannot use DNS rebinding.
    if headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin") {
        return None;
    }
    // HTTP/2 has the host in the address.
    let host = headers.get("host").and_then(|value| value.to_str().ok()).or(uri.authority().map(|name| name.as_str()));
    // An origin that cannot be parsed counts as another site.
    let origins = headers.get_all("origin").iter().map(|origin| origin.to_str().unwrap_or("?"));
    let is_foreign = |origin: &str| {
        let authority = origin.split_once("://").map_or(origin, |(_, authority)| authority);
        host != Some(authority)
    };
    origins.into_iter().find(|origin| is_foreign(origin)).map(str::to_owned)
}
