//! The timers of the original cluster are imported into a restored node, which loses power during the first attempts.

use std::{collections::BTreeSet, time::Duration};

use evener_cluster::{Cluster, Config, Error, TimerSelection};
use evener_core::{
    common::{ContextId, FeatureLevel},
    events::{
        Criteria, context,
        timer::transfer::{Status, Transferred},
    },
};
use tokio::time::timeout;

use crate::{client::read_log, handlers::HandlerContext, machine::Machine, sim_rng::SimRng, timers::CONTEXTS};

const POWER_CUTS: u32 = 3;
const ATTEMPT_MAX: Duration = Duration::from_millis(30);

/// Returns whether the import has changed any timer.
pub(super) async fn run(
    original: &Cluster,
    machine: &Machine,
    (config, handlers): (&Config, &HandlerContext),
    mut rng: SimRng,
) -> Result<bool, String> {
    let (mut node, context) = (machine.process().ok_or("the restored node is down")?.cluster, context::of(CONTEXTS[0]));
    if !node.state().timers.contexts.contains_key(&context) || node.state().level < FeatureLevel::SAFE_DEFAULTS {
        return Ok(false);
    }
    let failed = |error: Error| error.message;
    let head = node.state().head(context);
    let exported = export(original, TimerSelection { context, stream: None, criteria: Criteria::ANY, head }).await;
    let (exported, before) = (exported.map_err(failed)?, node.state().timers.contexts[&context].clone());
    let restored = BTreeSet::from_iter(read_log(&node, ContextId::TIMERS)?.into_iter().map(|it| it.event.id));
    for _ in 0..POWER_CUTS {
        let attempt = Box::pin(node.import_timers(context, exported.clone()));
        drop(timeout(rng.time(Duration::ZERO, ATTEMPT_MAX), attempt).await);
        machine.cut_power();
        node = Box::pin(machine.start(config.clone(), handlers)).await?.ok_or("the restored node is down")?.cluster;
    }
    Box::pin(node.import_timers(context, exported.clone())).await.map_err(failed)?;
    let again = Box::pin(node.import_timers(context, exported.clone())).await.map_err(failed)?;
    if again.set + again.cancelled > 0 {
        return Err(format!("a repeated import of timers has changed some: {again:?}"));
    }

    let (pending, _) = node.timers(context, ("", None), usize::MAX).await.map_err(failed)?;
    let events = BTreeSet::from_iter(pending.iter().filter_map(|it| Some(it.stored.as_ref()?.append.events[0].id)));
    let after = node.state().timers.contexts[&context].clone();
    for Transferred { record, key, status, .. } in &exported {
        match status {
            Status::Ended(Some(id)) if events.contains(id) => return Err(format!("the ended timer {key} is pending")),
            Status::Pending(..) if !restored.contains(record) && after.get(key).is_none() => {
                return Err(format!("the imported timer {key} is lost"));
            }
            _ => {}
        }
    }
    Ok(before != after)
}

async fn export(cluster: &Cluster, wanted: TimerSelection) -> Result<Vec<Transferred>, Error> {
    let (mut all, mut records) = (Vec::new(), None);
    loop {
        let (page, rest) = cluster.export_timers(wanted.clone(), records).await?;
        all.extend(page);
        if rest.is_none() {
            return Ok(all);
        }
        records = rest;
    }
}
