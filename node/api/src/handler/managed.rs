//! Calls of process managers, which the [`Host`] prepares and completes.

use std::{sync::Arc, time::Duration};

use super::{Delivery, Host, OwnStream, Row, Verdict};

/// Calls a handler with one event, unless the host has a verdict on it.
pub(super) async fn one<F: Future<Output = Verdict>>(
    host: &impl Host,
    own: Arc<OwnStream>,
    mut delivery: Delivery,
    call: impl FnOnce(Delivery) -> F,
) -> Verdict {
    match host.before_process(&mut delivery).await {
        Some(verdict) => verdict,
        None => host.after_process(own, delivery.stored.position, call(delivery).await).await,
    }
}

/// Calls a handler with the events of a row before the first one on which the host has a verdict.
pub(super) async fn row<F: Future<Output = Row>>(
    host: &impl Host,
    mut deliveries: Vec<Delivery>,
    call: impl FnOnce(Vec<Delivery>) -> F,
) -> Row {
    if deliveries.first().is_none_or(|first| first.emitted.own_stream.is_none()) {
        return call(deliveries).await;
    }
    let mut prepared = Vec::new();
    for delivery in &mut deliveries {
        match host.before_process(delivery).await {
            Some(verdict) if prepared.is_empty() => return Row { verdicts: vec![verdict], took: Duration::ZERO },
            Some(_) => break,
            None => prepared.extend(delivery.emitted.own_stream.clone().map(|own| (own, delivery.stored.position))),
        }
    }
    deliveries.truncate(prepared.len());
    let mut row = call(deliveries).await;
    for (verdict, (own, position)) in std::mem::take(&mut row.verdicts).into_iter().zip(prepared) {
        row.verdicts.push(host.after_process(own, position, verdict).await);
    }
    row
}
