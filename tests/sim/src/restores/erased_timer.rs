//! An erasure of the original cluster is repeated on a restored node, which has a timer for the erased stream. The
//! erasure races against the timer, and the node loses power until the erasure is complete.

use std::time::Duration;

use evener_cluster::{Cluster, Config, Error, Selector};
use evener_core::{
    erasure::{Erase, StorageChange},
    events::context,
};
use tokio::time::sleep;
use uuid::Uuid;

use crate::{
    handlers::HandlerContext, lost_object::is_complete, machine::Machine, sim_cluster::until, sim_rng::SimRng,
    timers::CONTEXTS,
};

const POWER_CUTS: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_millis(300);

/// Returns the erased event; `None` if the node has no timer.
pub(super) async fn run(
    original: &Cluster,
    machine: &Machine,
    (config, handlers): (&Config, &HandlerContext),
    mut rng: SimRng,
) -> Result<Option<Uuid>, String> {
    let (mut node, name) = (machine.process().ok_or("the restored node is down")?.cluster, CONTEXTS[0]);
    if node.state().timers.count() == 0 {
        return Ok(None);
    }
    let failed = |error: Error| error.message;
    let (pending, _) = node.timers(context::of(name), ("", None), 1).await.map_err(failed)?;
    let Some((key, id)) = pending.into_iter().find_map(|it| Some((it.key.to_string(), it.stored?.append.events[0].id)))
    else {
        return Ok(None);
    };
    let selector = rng.pick(&[Selector::Stream(key.clone()), Selector::Tag(key)]);
    let mark = original.prepare_erasure(name, selector.clone()).await.map_err(failed)?.target.plan().map(|it| it.mark);

    node.advance_timers(Duration::from_secs(rng.pick(&[0, 3_600])));
    let (delay, is_late) = (rng.time(Duration::ZERO, PAUSE_MAX), rng.once_in(2));
    let erase = async {
        sleep(delay * u32::from(is_late)).await;
        let request = node.prepare_erasure_as_of(name, selector, mark).await?;
        node.change_storage(StorageChange::Erase(Erase { id, ..request })).await
    };
    tokio::try_join!(node.pause_timers(false), Box::pin(erase)).map_err(failed)?;
    for _ in 0..POWER_CUTS {
        sleep(rng.time(Duration::ZERO, PAUSE_MAX)).await;
        machine.cut_power();
        node = Box::pin(machine.start(config.clone(), handlers)).await?.ok_or("the restored node is down")?.cluster;
    }
    until(|| is_complete(&node, id)).await;
    Ok(Some(id))
}
