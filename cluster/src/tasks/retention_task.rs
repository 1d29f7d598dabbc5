//! The leader erases what has expired.

use std::{io, time::Duration};

use evener_core::{
    erasure::{Erase, Stage, StorageChange, Target, retention::RetentionChange},
    id::ContextId,
};

use super::age_task;
use crate::{
    cluster::{Cluster, storage::Duty},
    unique_id::{IdPurpose, unique_id},
};

/// Expired events are erased this many times per retention period, but at least this often.
const EXPIRIES_PER_PERIOD: u32 = 10;
const EXPIRY_INTERVAL_MAX: Duration = Duration::from_secs(3_600);

/// Runs until the node stops.
pub(crate) async fn run(node: Cluster) {
    let expiring = async {
        loop {
            // The node that began a reset may have failed.
            if node.leads() && node.state().safeguards.retention.resetting.is_some() {
                node.report(StorageChange::Retention(RetentionChange::EndTimeReset)).await;
            }
            node.rest(Duty::Expire, expire(&node).await).await;
        }
    };
    tokio::join!(age_task::run(node.clone()), expiring);
}

async fn expire(node: &Cluster) -> io::Result<()> {
    let periods = node.state().storage.retention.clone();
    for (context, ms) in periods {
        let period = Duration::from_millis(ms);
        if !node.leads() || !node.is_current() || !is_expiry_due(node, context, period) {
            continue;
        }
        let changed = node.state().generation;
        let expiry = node.expiry(context, period).await?;
        let (end, before) = expiry.erasable;
        // A period or a processor may have changed on a newer leader.
        if end <= expiry.erased || node.barrier().await.is_err() {
            continue;
        }
        let request = node.with_state(|state, last| {
            (state.generation == changed && state.storage.retention.get(&context) == Some(&ms)).then(|| Erase {
                id: unique_id(node.config.random_id, IdPurpose::Expiry, last.0),
                context: state.context_name(context),
                target: Target::Expired(before),
                events: end.0 - expiry.erased.0,
                principal: None,
                reason: "the retention period has ended".into(),
            })
        });
        if let Some(request) = request {
            node.report(StorageChange::Erase(request)).await;
        }
    }
    Ok(())
}

/// Returns whether the previous expiry of a context is long enough ago, and its local chunks are examined. Archived
/// ones may have to wait for the bucket or an operator.
fn is_expiry_due(node: &Cluster, context: ContextId, period: Duration) -> bool {
    let (now, interval) = (node.log_time(), (period / EXPIRIES_PER_PERIOD).min(EXPIRY_INTERVAL_MAX));
    let state = node.state();
    let name = state.context_name(context);
    let mut expiries = state.storage.erasures.iter().filter(|it| matches!(it.request.target, Target::Expired(_)));
    expiries.rfind(|it| it.request.context == name).is_none_or(|previous| {
        // The log's time may have been reset since.
        let apart = now.since(previous.recorded).max(previous.recorded.since(now));
        let is_examined = match previous.stage {
            Stage::Hiding => false,
            Stage::Examining(round) => state
                .storage
                .unexamined
                .iter()
                .all(|(chunk, first)| *first > round || state.storage.object(*chunk).is_some()),
            Stage::Rewriting(_) | Stage::Complete(_) => true,
        };
        apart >= interval && is_examined
    })
}
