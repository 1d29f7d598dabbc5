//! HTTP: the routes of all verbs, and those that only browsers and monitoring need; and gRPC ([`grpc`]).
//!
//! Rules: idle clients hold neither connections nor memory ([`connections`], [`body`]), every error
//! is JSON with a code ([`answer`]), and this module decides nothing: it passes requests to an [`Answers`].

mod answer;
mod append_one;
mod body;
mod connections;
mod event_source;
mod forms;
pub(crate) mod grpc;
mod health;
mod hosts;
mod metrics;
mod openapi;
mod page;
mod pages;
mod requester;
mod stream;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::{RawPathParams, RawQuery, Request, State, rejection::RawPathParamsRejection},
    http::{HeaderMap, Method, Uri},
    response::{IntoResponse, Response},
    routing::{MethodFilter, MethodRouter, get, on},
};
use evener_core::append::{self, Appended};
use tokio_util::sync::CancellationToken;

use crate::{
    api::{Answers, Reply, TABLE, Verb, VerbEntry},
    codes, engine,
    error::ApiError,
    metrics::Metrics,
    process::health::Health,
    runners::remote::RemotePrograms,
    wire::{Call, binding, protobuf::is_grpc},
};

#[cfg(test)]
pub(crate) use connections::CONNECTIONS_MAX;
pub(crate) use connections::{connections_max, serve};
pub(crate) use hosts::Hosts;
pub(crate) use requester::Requester;

use answer::{failed, reply};
use body::Budget;

/// The shared state of the routes, cloned several times for each request.
type SharedApi = Arc<Api>;

/// The shared state of the routes.
pub(crate) struct Api {
    /// Answers the requests.
    pub answers: Arc<dyn Answers>,
    /// Metrics for `/metrics`.
    pub metrics: Metrics,
    /// Checks for `/livez`, `/readyz` and `/healthz`.
    pub health: Health,
    /// Host names that requests may use.
    pub hosts: Hosts,
    /// The programs that handle events here.
    pub remote: RemotePrograms,
    budget: Budget,
    /// Cancelled when the node stops to serve clients.
    pub stop: CancellationToken,
}

impl Api {
    /// Returns an API over `answers`, served under these host names.
    #[must_use]
    pub(crate) fn new(answers: Arc<dyn Answers>, metrics: Metrics, health: Health, hosts: Hosts) -> Self {
        Self {
            answers,
            metrics,
            health,
            hosts,
            remote: RemotePrograms::default(),
            budget: Budget::default(),
            stop: CancellationToken::new(),
        }
    }

    /// Connects programs that handle events to these runners.
    #[must_use]
    pub(crate) fn with_remote(self, remote: RemotePrograms) -> Self {
        Self { remote, ..self }
    }

    /// Runs the valid ones of these appends together, and returns the answer to each.
    async fn append_each(
        &self,
        parsed: Vec<Result<append::Request, ApiError>>,
    ) -> Result<Vec<Result<Appended, ApiError>>, ApiError> {
        let invalid: Vec<_> = parsed.iter().map(|append| append.as_ref().err().cloned()).collect();
        let valid = engine::Request::AppendMany(parsed.into_iter().flatten().collect());
        let Reply::Many(answers) = self.answers.call_ref(&valid).await? else { return Err(pages::odd()) };
        let mut answers = answers.into_iter();
        invalid.into_iter().map(|error| error.map(Err).or_else(|| answers.next()).ok_or_else(pages::odd)).collect()
    }

    /// Returns the router with all routes.
    pub(crate) fn router(self) -> Router {
        let api = Arc::new(self);
        let mut router = Router::new();
        for row in TABLE {
            router = router.route(row.path, route(row));
        }
        router
            .route("/livez", get(health::live))
            .route("/readyz", get(health::ready))
            .route("/healthz", get(health::all))
            .route("/metrics", get(metrics::show))
            .route("/openapi.json", get(openapi::show))
            .merge(page::routes())
            .merge(grpc::routes(&api))
            .fallback(no_such_route)
            .method_not_allowed_fallback(no_such_method)
            .layer(axum::middleware::from_fn_with_state(api.clone(), around_routes))
            .with_state(api)
    }
}

fn route(row: &VerbEntry) -> MethodRouter<SharedApi> {
    let method = match row.method {
        "GET" => MethodFilter::GET,
        "DELETE" => MethodFilter::DELETE,
        _ => MethodFilter::POST,
    };
    let verb = row.verb;
    let answer = move |State(api): State<SharedApi>,
                       Extension(requester): Extension<Requester>,
                       path: Result<RawPathParams, RawPathParamsRejection>,
                       RawQuery(query): RawQuery,
                       request: Request| {
        let path = path.map(|path| path.iter().map(|(_, value)| value.to_owned()).collect());
        async move {
            let answer = async {
                let path = path.map_err(|error| ApiError::new(&codes::BAD_QUERY, error.to_string()))?;
                let call = Call { path, query: query.unwrap_or_default(), ..Call::default() };
                answered(api, verb, call, requester, request).await
            };
            answer.await.unwrap_or_else(|error| failed(&error))
        }
    };
    on(method, answer)
}

async fn answered(
    api: SharedApi,
    verb: Verb,
    mut call: Call,
    Requester(principal): Requester,
    request: Request,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let held = api.budget.read(verb, &parts.headers, body, || api.answers.limits()).await?;
    call.body = if verb == Verb::Append { binding::append(&parts.headers, held.bytes)? } else { held.bytes };
    match verb {
        Verb::Append => append_one::answer(&api, &call).await,
        Verb::AppendMany => stream::append_many(&api, &parts.headers, &call).await,
        Verb::Read | Verb::ReadBy => stream::read(&api, verb, &call).await,
        Verb::Tail => {
            let begun = stream::tail(&api, &call, &parts.headers).await;
            Ok(begun.unwrap_or_else(|error| event_source::failed(&parts.headers, &error)))
        }
        Verb::ClusterStatus => {
            call.parse(verb)?;
            Ok(axum::Json(api.answers.cluster_report().await?).into_response())
        }
        _ => api.answers.call(call.parse(verb)?.asked_by(principal)).await.map(|answer| reply(verb, &answer)),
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
async fn around_routes(State(api): State<SharedApi>, mut request: Request, next: axum::middleware::Next) -> Response {
    request.extensions_mut().get_or_insert_default::<Requester>();
    let count = metrics::count(&api.metrics, &request);
    // The answer counts against the budget of all answers until the client has read it.
    let response = api.budget.counted(own_site(&api, request, next).await).await;
    count(&response);
    response
}

/// Refuses requests of another site's page in a browser on this machine: there is no other protection yet. Such a page
/// has its own `Origin`, or makes its own host name resolve to this machine (DNS rebinding).
async fn own_site(api: &Api, request: Request, next: axum::middleware::Next) -> Response {
    if let Some(host) = api.hosts.foreign(request.uri(), request.headers()) {
        let message = format!("the request is addressed to {host:?}, which is not a name of this node");
        return refused(request.headers(), &ApiError::new(&codes::OTHER_HOST, message));
    }
    match foreign(request.uri(), request.headers()) {
        None => next.run(request).await,
        Some(origin) => {
            let message = format!("a page from {origin} may not use this server");
            refused(request.headers(), &ApiError::new(&codes::OTHER_ORIGIN, message))
        }
    }
}

fn foreign(uri: &Uri, headers: &HeaderMap) -> Option<String> {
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
