//! The options that decide how many calls a processor makes.

use super::Processor;

impl<S: Clone + Send + Sync + 'static> Processor<S> {
    /// Fixes the number of segments at creation, at most the cluster's limit `segments_max` (16,384). Each segment then
    /// handles one event at a time, unless it has a [`concurrency`](Self::concurrency). By default the cluster chooses
    /// the segments. An existing processor keeps its segments; if the number differs, the node logs a warning at start
    /// and `evener processor show` reports it.
    pub fn segments(mut self, count: u32) -> Self {
        (self.definition.segments, self.options.has_segments) = (count, true);
        self
    }

    /// Sets how many calls of its handlers run at the same time in each node or worker, from 1 to 1,024: by default 16,
    /// or 16 times its [`concurrency`](Self::concurrency). Events of one sequence are still handled one after the
    /// other. Raise it for handlers that wait, and lower it to spare a database.
    pub fn slots(mut self, calls: u32) -> Self {
        self.options.slots = Some(calls);
        self
    }

    /// Limits the calls of its handlers to so many a second, on all nodes and workers together. Retries count, and a
    /// batch is one call. Without a limit, the processor slows down once a handler reports that its service is
    /// [unavailable](crate::Error::unavailable).
    pub fn rate_limit(mut self, calls_per_second: u32) -> Self {
        self.options.rate_limit = Some(calls_per_second);
        self
    }

    /// Sets how many events of each segment are handled at the same time: by default as many as there are free
    /// [`slots`](Self::slots), or one if the processor has fixed [`segments`](Self::segments). With 1, each segment
    /// handles its events in the order of the log.
    ///
    /// More than 1 is refused if handlers take a `Checkpoint` or batches, or if the segment stops at a failure
    /// ([`OnError::Stop`](crate::OnError::Stop)).
    pub fn concurrency(mut self, events: usize) -> Self {
        self.options.concurrency = Some(events);
        self
    }
}
