//! Adds up the connections of each worker.

use std::collections::BTreeMap;

use evener_core::status::{health::Severity, is_slow};

use crate::{
    api::{RemoteWorker, Worker},
    engine::cluster::actor_rows::ACTORS_MAX,
    metrics::activity::total,
};

/// Returns a row for each worker, those that need attention first. The names of the connections tell workers apart.
pub(super) fn summaries(connections: &[Worker]) -> Vec<RemoteWorker> {
    let mut grouped = BTreeMap::<_, Vec<_>>::new();
    connections.iter().for_each(|it| grouped.entry((&it.processor, &it.name)).or_default().push(it));
    let mut all: Vec<_> = grouped.values().map(|own| summary(own)).collect();
    let mut fastest = BTreeMap::<String, f64>::new();
    for (_, it) in all.iter().filter(|(_, it)| it.rates.handled > 0.0) {
        let least = fastest.entry(it.processor.clone()).or_insert(f64::MAX);
        *least = least.min(it.rates.duration_ms.unwrap_or(f64::MAX));
    }
    for (_, it) in &mut all {
        it.slow = it.rates.duration_ms.zip(fastest.get(&it.processor)).is_some_and(|(own, least)| is_slow(own, *least));
    }
    all.sort_by_key(|(severity, it)| std::cmp::Reverse((*severity, it.slow)));
    all.into_iter().take(ACTORS_MAX).map(|(_, it)| it).collect()
}

fn summary(connections: &[&Worker]) -> (Severity, RemoteWorker) {
    let (first, any) = (connections[0], |applies: fn(&Worker) -> bool| connections.iter().any(|it| applies(it)));
    let (rates, slots_used) =
        (total(connections.iter().map(|it| it.rates)), connections.iter().map(|it| it.slots_used).sum());
    let (state, circuit_breaker, severity) = match () {
        () if any(|it| it.ejected) => ("ejected", "open", Severity::Critical),
        () if any(|it| it.hung) => ("hung", "open", Severity::Critical),
        () if any(|it| it.on_trial) => ("on-trial", "half-open", Severity::Warning),
        () if slots_used > 0 || rates.handled + rates.failed > 0.0 => ("handling", "closed", Severity::Ok),
        () => ("idle", "closed", Severity::Ok),
    };
    let mut nodes: Vec<_> = connections.iter().map(|it| it.node.clone()).collect();
    nodes.dedup();
    let shown = RemoteWorker {
        processor: first.processor.clone(),
        name: first.name.clone(),
        instance: first.instance,
        release: first.release.clone(),
        state: state.into(),
        severity: severity.name().into(),
        circuit_breaker: circuit_breaker.into(),
        nodes,
        segments: connections.iter().map(|it| it.segments).sum(),
        slots: connections.iter().filter_map(|it| it.slots).reduce(u32::saturating_add),
        slots_used,
        rates,
        slow: false,
    };
    (severity, shown)
}
