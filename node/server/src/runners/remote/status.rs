//! What the status and the timeline show of the workers on this node.

use std::collections::{BTreeMap, BTreeSet};

use evener_api::internal::CREDITS_MAX;
use evener_core::{
    command::WorkerIdentity, common::SegmentId, delivery::responsiveness::WorkerStatus, status::bottleneck::Usage,
};
use tokio::time::Instant;

use super::{Pool, RemoteWorker, RemoteWorkers};
use crate::api::Worker;

impl RemoteWorkers {
    /// Lists the workers of this node.
    pub(crate) fn list(&self, node: &str) -> Vec<Worker> {
        let (mut workers, now) = (Vec::new(), Instant::now());
        for (processor, pool) in &*self.pools.lock() {
            workers.extend(pool.connected.lock().iter().map(|(worker, status)| {
                let ejected = pool.ejected.lock().clone();
                Worker {
                    processor: processor.clone(),
                    name: worker.name.clone(),
                    instance: worker.abilities.instance,
                    release: worker.abilities.release.clone(),
                    node: node.into(),
                    segments: pool.segments_of(worker).len() as u64,
                    hung: *status != WorkerStatus::Responsive,
                    ejected: ejected.places.contains(&worker.place),
                    on_trial: ejected.on_trial.contains(&worker.place),
                    slots: slots(pool, worker),
                    slots_used: worker.slots.calls().0,
                    rates: worker.meter.rates(now),
                }
            }));
        }
        workers
    }

    /// Returns the name and the instance number of the worker that has each segment of a processor.
    pub(crate) fn holders(&self, processor: &str) -> BTreeMap<SegmentId, (String, u32)> {
        let Some(pool) = self.pools.lock().get(processor).cloned() else { return BTreeMap::new() };
        pool.holders.lock().iter().map(|(segment, it)| (*segment, (it.name.clone(), it.abilities.instance))).collect()
    }

    /// Returns the calls of each worker of a processor that gets events, and its segments in order.
    pub(crate) fn usage(&self, processor: &str, now: Instant) -> Vec<(Usage, Vec<SegmentId>)> {
        let Some(pool) = self.pools.lock().get(processor).cloned() else { return Vec::new() };
        let of = |worker: &std::sync::Arc<RemoteWorker>| {
            let (name, instance, mean) = (worker.name.clone(), worker.abilities.instance, worker.meter.usage(now));
            // The mean has only the calls that have ended.
            let running = mean.running.max(worker.slots.calls().0.into());
            (Usage { name, instance, slots: slots(&pool, worker), running, ..mean }, pool.segments_of(worker))
        };
        pool.usable().iter().map(of).collect()
    }

    /// Remembers the present counts of all workers.
    pub(crate) fn measure(&self, now: Instant) {
        for pool in self.pools.lock().values() {
            pool.connected.lock().iter().for_each(|(worker, _)| worker.meter.measure(now));
        }
    }

    /// Returns the connected workers that have instance numbers, each with its processor. Also returns those that have
    /// asked to stop since the last call.
    pub(crate) fn take_presence(&self) -> (Vec<(String, WorkerIdentity)>, BTreeSet<u32>) {
        let (mut connected, mut stopped) = (Vec::new(), BTreeSet::new());
        for (processor, pool) in &*self.pools.lock() {
            let all = pool.connected.lock();
            connected.extend(all.iter().filter(|(it, _)| it.abilities.instance != 0).map(|(it, _)| {
                let (instance, release) = (it.abilities.instance, it.abilities.release.clone());
                (processor.clone(), WorkerIdentity { instance, name: it.name.clone(), release })
            }));
            // One that is still connected has only begun to stop.
            let is_gone = |instance: &u32| all.iter().all(|(it, _)| it.abilities.instance != *instance);
            stopped.extend(pool.stopped.lock().extract_if(.., is_gone));
        }
        (connected, stopped)
    }
}

/// Returns this node's part of a worker's slots; `None` if only its segments limit its calls.
fn slots(pool: &Pool, worker: &RemoteWorker) -> Option<u32> {
    let is_limited = worker.abilities.capacity.slots(pool.is_automatic()).is_some() || worker.credits_max < CREDITS_MAX;
    is_limited.then(|| worker.slots.limit())
}
