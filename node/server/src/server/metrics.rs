//! `/metrics`, and its count of requests.

use axum::{
    Extension,
    extract::{MatchedPath, Request},
    http::{HeaderMap, StatusCode, header::ACCEPT},
    response::Response,
};
use evener_api::internal::security_risks;
use tokio::time::Instant;

use super::{
    Caller,
    answer::{failed, typed},
};
use crate::{
    api::{GetOverview, Processor, Room, Security, SegmentState, Status, ask},
    metrics::{Form, LimitLabels, Metrics, ProcessorLabels, RequestLabels, RouteLabels, SegmentLabels},
};

/// Begins to time a request; returns the function that counts it once it is answered.
pub(super) fn count<'m>(metrics: &'m Metrics, request: &Request) -> impl FnOnce(&Response) + use<'m> {
    let route = request.extensions().get::<MatchedPath>().map_or_else(|| "other".into(), |path| path.as_str().into());
    let begun = Instant::now();
    move |response| {
        let of_route = RouteLabels { route };
        metrics.request_time.get_or_create(&of_route).observe(begun.elapsed().as_secs_f64());
        let of_request = RequestLabels { route: of_route.route, status: response.status().as_u16() };
        metrics.requests.get_or_create(&of_request).inc();
    }
}

/// Serves the metrics; those of the state are measured on request.
pub(super) async fn show(Extension(caller): Extension<Caller>, headers: HeaderMap) -> Response {
    let metrics = match caller.metrics() {
        Ok(metrics) => metrics,
        Err(error) => return failed(&error),
    };
    let mut me = String::new();
    if let Ok(status) = caller.get(ask::Status).await {
        status.security.iter().for_each(|security| measure_security(metrics, security));
        measure(metrics, &status);
        me = status.node;
    }
    let (processors, overview) = (caller.get(ask::Processors).await, caller.get(GetOverview::default()).await);
    overview.iter().for_each(|overview| metrics.measure_overview(overview));
    if let Ok(processors) = processors {
        metrics.clear_processors();
        processors.iter().for_each(|processor| measure_processor(metrics, processor, &me));
    }
    let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let form = Form::accepted(accept);
    typed(StatusCode::OK, form.content_type(), form.of(metrics.text()))
}

fn measure_security(metrics: &Metrics, security: &Security) {
    for (reason, applies, _) in security_risks(security) {
        metrics.insecure.get_or_create(&[("reason", reason)]).set(applies.into());
    }
    let expires = security.certificate_expires.as_ref().and_then(|time| time.parse().ok());
    metrics.certificate_expiry.set(expires.map_or(0, jiff::Timestamp::as_second));
}

fn measure(metrics: &Metrics, status: &Status) {
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    metrics.head.set(number(status.head));
    metrics.applied.set(number(status.applied));
    metrics.durable.set(number(status.durable));
    metrics.disk_free.set(number(status.disk.free_bytes));
    metrics.log_bytes.set(number(status.disk.log_bytes));
    metrics.damaged_chunks.set(i64::try_from(status.disk.damaged_chunks).unwrap_or(i64::MAX));
    metrics.disk_reserve.set(number(status.disk.reserve_bytes));
    metrics.disk_refuses.set(i64::from(status.disk.appends_refused.is_some()));
    metrics.term.set(number(status.term));
    metrics.leader.set(i64::from(status.role == "leader"));
    let seconds = |millis: f64| millis / 1_000.0;
    metrics.clock_ahead.set(seconds(status.clock_ahead_ms.unwrap_or(0) as f64));
    metrics.log_ahead.set(seconds(status.log_ahead_ms as f64));
}

fn measure_processor(metrics: &Metrics, processor: &Processor, me: &str) {
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let name = ProcessorLabels { processor: processor.name.clone() };
    for segment in &processor.segments {
        let of = SegmentLabels { processor: processor.name.clone(), segment: segment.id };
        metrics.lag_events.get_or_create(&of).set(number(segment.lag_events));
        metrics.lag_time.get_or_create(&of).set(segment.lag_seconds);
    }
    let owners = || processor.segments.iter().map(|segment| segment.owner.as_deref());
    metrics.owned.get_or_create(&name).set(count(owners().filter(|owner| *owner == Some(me)).count()));
    let stalled = processor.segments.iter().filter(|segment| segment.state == SegmentState::Stalled).count();
    metrics.stalled.get_or_create(&name).set(count(stalled));
    // No node may own a version that was replaced.
    let unowned = owners().filter(|owner| owner.is_none() && processor.state != SegmentState::Replaced);
    metrics.unowned.get_or_create(&name).set(count(unowned.count()));
    if let Some(wanted) = processor.workers_wanted {
        metrics.workers_wanted.get_or_create(&name).set(wanted.into());
    }
    if let Some(limit) = &processor.limit {
        let labels = [("processor", processor.name.clone()), ("kind", limit.kind.as_str().to_owned())];
        metrics.limited_by.get_or_create(&labels).set(1);
    }
    metrics.set_aside.get_or_create(&name).set(number(processor.set_aside.sequences));
    metrics.dead.get_or_create(&name).set(number(processor.set_aside.dead));
    metrics.skipped.get_or_create(&name).set(number(processor.skipped));
    metrics.letters.get_or_create(&name).set(number(processor.set_aside.letters));
    metrics.letters_fullest.get_or_create(&name).set(number(processor.room.letters.used));
    let Room { sequences, letters, all_letters } = processor.room;
    let limits = [("letters_max", letters), ("all_letters_max", all_letters), ("sequences_max", sequences)];
    for (limit, used) in limits {
        metrics.limits.get_or_create(&LimitLabels { limit }).set(number(used.max));
    }
}
