//! Liveness and readiness of this node, for supervisors and load balancers.

use axum::{Extension, extract::RawQuery, http::StatusCode, response::Response};

use super::{
    Caller,
    answer::{failed, typed},
};
use crate::{api::Role, process::health::Check};

/// Serves `/livez`.
pub(super) async fn live(Extension(caller): Extension<Caller>) -> Response {
    line("alive", caller.health().into_iter().filter(|check| check.vital))
}

/// Serves `/readyz`.
pub(super) async fn ready(Extension(caller): Extension<Caller>) -> Response {
    line("ready", caller.health().into_iter())
}

/// Serves `/healthz`; with `?verbose`, one line per check.
pub(super) async fn all(Extension(caller): Extension<Caller>, RawQuery(query): RawQuery) -> Response {
    if let Err(error) = caller.require(Role::Observe) {
        return failed(&error);
    }
    let checks = caller.health();
    if query.as_deref().is_none_or(|query| !query.starts_with("verbose")) {
        return line("healthy", checks.into_iter());
    }
    let status = status(checks.iter().all(|check| check.trouble.is_none()));
    let lines = checks.iter().map(|check| match &check.trouble {
        None => match &check.note {
            None => format!("ok   {}\n", check.name),
            Some(note) => format!("WARN {}: {note}\n", check.name),
        },
        Some(trouble) => format!("FAIL {}: {trouble}\n", check.name),
    });
    typed(status, "text/plain; charset=utf-8", lines.collect::<String>())
}

fn line(good: &str, checks: impl Iterator<Item = Check>) -> Response {
    let (mut trouble, mut good) = (None, good.to_owned());
    for check in checks {
        trouble = trouble.or(check.trouble.map(|trouble| format!("{}: {trouble}", check.name)));
        good += &check.note.map_or_else(String::new, |note| format!("; {note}"));
    }
    let status = status(trouble.is_none());
    typed(status, "text/plain; charset=utf-8", trouble.unwrap_or(good) + "\n")
}

fn status(good: bool) -> StatusCode {
    if good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}
