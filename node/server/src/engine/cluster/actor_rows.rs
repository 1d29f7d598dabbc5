//! What a node's report has of its actors.

use evener_core::state::State;
use tokio::time::Instant;

use crate::{api::Rates, engine::local::Engine, metrics::activity::total, status::ActorStatus};

/// The most rows of each list of a node: `actors_max`.
pub(in crate::engine) const ACTORS_MAX: usize = 256;

/// Returns the rates of each processor that has had calls on this node lately, by its number.
pub(in crate::engine) fn rates(engine: &Engine) -> Vec<(u32, Rates)> {
    let (activity, now) = (&engine.metrics().activity, Instant::now());
    let of = |id| total(activity.of(id).values().map(|tally| tally.meter.rates(now)));
    activity.totals().into_keys().map(|id| (id.0, of(id))).filter(|(_, it)| *it != Rates::default()).collect()
}

/// Returns the rows of the supervision tree. A coordinator or a worker without an error of its own has that of its
/// handlers.
pub(in crate::engine) fn rows(engine: &Engine, state: &State) -> Vec<ActorStatus> {
    let mut rows = engine.board().list();
    for processor in state.processors.values() {
        let (name, tallies) = (&processor.definition.name, engine.metrics().activity.of(processor.id));
        let failures = tallies.iter().filter_map(|(segment, it)| Some((segment, it.failure(state.storage.round)?)));
        let mut failures: Vec<_> = failures.collect();
        failures.sort_by_key(|(_, failure)| std::cmp::Reverse(failure.at));
        for (segment, failure) in failures {
            let worker = segment.map_or_else(|| format!("{name}/loans"), |segment| format!("{name}/{segment}"));
            for actor in [&worker, name] {
                let row = rows.binary_search_by(|row| row.name.cmp(actor)).ok().map(|nth| &mut rows[nth]);
                if let Some(row) = row.filter(|row| matches!(row.kind.as_str(), "worker" | "coordinator")) {
                    row.last_error.get_or_insert_with(|| failure.text.clone());
                }
            }
        }
    }
    rows
}
