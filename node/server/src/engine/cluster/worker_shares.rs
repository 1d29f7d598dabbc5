//! Whether the workers of remote processors have their final shares of the segments.

use std::{collections::BTreeMap, sync::Arc};

use evener_core::{
    balance::Quotas,
    common::{NodeId, ProcessorId},
    processor::Handler,
};

use crate::engine::local::{Engine, peers::Report};

/// Returns the shares of this node's workers, by the number of their processor.
pub(in crate::engine) fn own(engine: &Engine) -> Vec<(u32, Quotas)> {
    let names: Vec<_> = engine.cluster().with_state(|state, _| {
        let remote = state.processors.values().filter(|it| it.definition.handler == Handler::Remote);
        remote.map(|it| (it.id.0, it.definition.name.clone())).collect()
    });
    let shares = names.into_iter().map(|(id, name)| (id, engine.monitor().remote.shares(&name)));
    shares.filter(|(_, shares)| !shares.is_empty()).collect()
}

/// Returns for each processor with announced workers whether no segment is left to move, and each node reports exactly
/// the workers and the shares that follow from the log.
pub(in crate::engine) fn balanced(engine: &Engine, reports: &BTreeMap<NodeId, Arc<Report>>) -> BTreeMap<String, bool> {
    let now = engine.cluster().log_time();
    let layouts = engine.cluster().with_state(|state, _| {
        let address = |id| state.address(&state.processors[&id]);
        Vec::from_iter(
            state.settled_layouts(now).into_iter().map(|(id, layout, stays)| (address(id), id, layout, stays)),
        )
    });
    let reported = |ProcessorId(id)| -> BTreeMap<NodeId, Quotas> {
        let of = |report: &Report| Some(report.details.shares.iter().find(|it| it.0 == id)?.1.clone());
        reports.iter().filter_map(|(node, report)| Some((*node, of(report)?))).collect()
    };
    layouts.into_iter().map(|(name, id, layout, stays)| (name, stays && layout.quotas() == reported(id))).collect()
}
