//! Counting lag. A request reads a bounded part of the log, from where the previous one stopped, and estimates the
//! rest. So a lag becomes exact after some requests, and from then on only new events are read.

mod estimate;
mod pending;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener_cluster::{Cluster, SearchPhase};
use evener_core::{
    common::{Position, ProcessorId, Timestamp},
    processor::{Processor, SegmentRecord},
    segment::Segment,
};
use evener_store::EventReader;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use self::{
    estimate::estimate,
    pending::{Budget, Log, Pending},
};

/// The most pending events that a node keeps for all processors together, at 16 bytes each.
const KEPT_EVENTS_MAX: usize = 1 << 20;
/// How long they are kept without a request: longer than the interval at which metrics are usually scraped.
const KEPT_TIME_MAX: Duration = Duration::from_secs(300);
/// The events that a request reads at most, and for how long.
const READ_MAX: (usize, Duration) = (KEPT_EVENTS_MAX, Duration::from_millis(100));
/// The same for a client that polls, which must not take the CPU from the handlers.
const POLL_READ_MAX: (usize, Duration) = (4_096, Duration::from_millis(20));
/// The interval between requests below which they count as polling.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a count may take, including the wait for its turn.
const COUNT_WAIT: Duration = Duration::from_millis(500);

/// The counts of the processors whose lag was requested recently.
#[derive(Default)]
pub(in crate::engine) struct LagCounter(Mutex<BTreeMap<ProcessorId, Count>>);

#[derive(Default)]
struct Count {
    pending: Arc<tokio::sync::Mutex<Pending>>,
    /// The length of `pending`, which can be read while that is locked.
    kept: usize,
    requested: Option<Instant>,
}

/// The lag of a processor.
#[derive(Default)]
pub(in crate::engine) struct Lags {
    /// By the parts of its tokens.
    parts: BTreeMap<Segment, Lag>,
    pub is_estimated: bool,
}

/// The lag of a segment, or of a part of it.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::engine) struct Lag {
    pub events: u64,
    pub oldest: Option<Timestamp>,
}

impl LagCounter {
    /// Returns the lag of a processor. If this node has too many searches, it is estimated without reading.
    pub(in crate::engine) async fn count(&self, cluster: &Cluster, processor: &Processor, head: Position) -> Lags {
        let counted = timeout(COUNT_WAIT, self.search(cluster, processor.clone(), head)).await.ok().flatten();
        counted.unwrap_or_else(|| Lags::default().with_rest(None, processor, processor.low().unwrap_or(head), head))
    }

    /// Frees the counts that are no longer requested, such as those of deleted processors.
    pub(in crate::engine) fn forget_unused(&self) {
        self.0.lock().retain(|_, count| count.requested.is_some_and(|at| at.elapsed() < KEPT_TIME_MAX));
    }

    async fn search(&self, cluster: &Cluster, processor: Processor, head: Position) -> Option<Lags> {
        let (id, context) = (processor.id, processor.definition.context);
        let is_merged = cluster.state().contexts.get(&context).is_some_and(|known| !known.merges.is_empty());
        let (pending, budget) = self.begin(id);
        let mut pending = pending.lock_owned().await;
        let counting = move |events: &EventReader| {
            let log = Log { events, definition: &processor.definition, is_merged };
            let end = pending.update(&log, &processor, head, budget);
            let counted = Lags { parts: pending.lags().collect(), is_estimated: false };
            (counted.with_rest(Some(&log), &processor, end, head), pending.len())
        };
        let (lags, kept) = cluster.search(SearchPhase::Start, counting).await.ok()?;
        self.0.lock().entry(id).and_modify(|count| count.kept = kept);
        Some(lags)
    }

    /// Records a request, and returns the count that it continues and its budget.
    fn begin(&self, id: ProcessorId) -> (Arc<tokio::sync::Mutex<Pending>>, Budget) {
        let mut all = self.0.lock();
        let kept: usize = all.values().map(|count| count.kept).sum();
        let count = all.entry(id).or_default();
        let polls = count.requested.replace(Instant::now()).is_some_and(|at| at.elapsed() < POLL_INTERVAL);
        let (read_max, time_max) = if polls { POLL_READ_MAX } else { READ_MAX };
        // A small lag is exact however much the other processors keep.
        let kept_max = KEPT_EVENTS_MAX.saturating_sub(kept - count.kept).max(POLL_READ_MAX.0);
        (count.pending.clone(), Budget { read_max, time_max, kept_max })
    }
}

impl Lags {
    /// Returns the lag of a segment.
    pub(in crate::engine) fn of(&self, record: &SegmentRecord) -> Lag {
        let parts = || record.token.items().iter().filter_map(|item| self.parts.get(&item.part));
        Lag { events: parts().map(|lag| lag.events).sum(), oldest: parts().filter_map(|lag| lag.oldest).min() }
    }

    /// Adds an estimate of the events from `from` on, which were not counted.
    fn with_rest(mut self, log: Option<&Log<'_>>, processor: &Processor, from: Position, head: Position) -> Self {
        if from >= head {
            return self;
        }
        for (part, rest) in estimate(log, processor, from..head) {
            let lag = self.parts.entry(part).or_default();
            *lag = Lag { events: lag.events + rest.events, oldest: lag.oldest.or(rest.oldest) };
        }
        Self { is_estimated: true, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn processors_share_the_memory_until_their_counts_are_forgotten() {
        let counter = LagCounter::default();
        let room = |id| counter.begin(ProcessorId(id)).1.kept_max;
        assert_eq!(room(1), KEPT_EVENTS_MAX);
        counter.0.lock().values_mut().for_each(|count| count.kept = KEPT_EVENTS_MAX);
        counter.forget_unused();
        assert_eq!((room(1), room(2)), (KEPT_EVENTS_MAX, POLL_READ_MAX.0));
        tokio::time::advance(KEPT_TIME_MAX).await;
        counter.forget_unused();
        assert_eq!(room(2), KEPT_EVENTS_MAX);
    }
}
