//! The metrics of a node, for Prometheus. The registry is a value, so that several nodes can run in one process.

pub(crate) mod activity;
mod exposition;
mod overview;

use std::{
    fmt,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use prometheus_client::{
    encoding::{EncodeLabelSet, text::encode},
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
        info::Info,
    },
    registry::{Registry, Unit},
};

use crate::process::log_writer;

pub use exposition::Form;
pub use overview::OverviewMetrics;

/// A floating-point gauge.
pub type FloatGauge = Gauge<f64, std::sync::atomic::AtomicU64>;

/// The route of a request and the status of its response.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RequestLabels {
    /// The path, with `{name}` for parameters.
    pub route: String,
    /// The HTTP status.
    pub status: u16,
}

/// The route of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RouteLabels {
    /// The path, with `{name}` for parameters.
    pub route: String,
}

/// A processor.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ProcessorLabels {
    /// Its name.
    pub processor: String,
}

/// A processor, and the verdict on a failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct VerdictLabels {
    /// Its name.
    pub processor: String,
    /// `retry`, `set-aside` or `skip`.
    pub verdict: &'static str,
}

/// A limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct LimitLabels {
    /// `letters_max` or `sequences_max`.
    pub limit: &'static str,
}

/// A segment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct SegmentLabels {
    /// The name of its processor.
    pub processor: String,
    /// Its id.
    pub segment: u32,
}

/// The metrics of a node. Clones share the same values.
#[derive(Clone)]
pub struct Metrics {
    registry: Arc<Mutex<Registry>>,
    /// The verdict, the members and the process.
    pub overview: OverviewMetrics,
    /// Answered requests.
    pub requests: Family<RequestLabels, Counter>,
    /// The time from the head of a request to the head of its response.
    pub request_time: Family<RouteLabels, Histogram, fn() -> Histogram>,
    /// Events that this node accepted and the cluster stored.
    pub appended: Counter,
    /// Appends that were refused.
    pub refused: Counter,
    /// The time from the arrival of an append to its answer.
    pub append_time: Histogram,
    /// Loads that the cache has answered on the thread of their request, and all other loads.
    pub(crate) cache_hits: Counter,
    pub(crate) cache_misses: Counter,
    pub(crate) cache_bytes: Gauge,
    pub(crate) read_confirmations: Counter,
    /// The position of the next event.
    pub head: Gauge,
    /// The last Raft index applied here.
    pub applied: Gauge,
    /// The last Raft index synced to this node's disk.
    pub durable: Gauge,
    /// Free bytes on the disk.
    pub disk_free: Gauge,
    /// Bytes of the log on the disk.
    pub log_bytes: Gauge,
    /// Damaged chunks of the log that are not repaired yet.
    pub damaged_chunks: Gauge,
    /// Free bytes below which appends are refused.
    pub disk_reserve: Gauge,
    /// One while appends are refused for lack of space.
    pub disk_refuses: Gauge,
    /// The Raft term.
    pub term: Gauge,
    /// One on the leader.
    pub leader: Gauge,
    /// The time by which this node's clock is ahead of the majority's.
    pub clock_ahead: FloatGauge,
    /// The time by which the log's clock is ahead of the majority's.
    pub log_ahead: FloatGauge,
    /// Events still to be handled.
    pub lag_events: Family<SegmentLabels, Gauge>,
    /// The age of the oldest of them.
    pub lag_time: Family<SegmentLabels, FloatGauge>,
    /// Segments that this node owns.
    pub owned: Family<ProcessorLabels, Gauge>,
    /// Segments without an owner.
    pub unowned: Family<ProcessorLabels, Gauge>,
    /// Segments that are stalled until an operator acts.
    pub stalled: Family<ProcessorLabels, Gauge>,
    /// Sequences set aside.
    pub set_aside: Family<ProcessorLabels, Gauge>,
    /// Sequences that wait for an operator.
    pub dead: Family<ProcessorLabels, Gauge>,
    /// Events skipped since the processor was created.
    pub skipped: Family<ProcessorLabels, Gauge>,
    /// Events in set-aside sequences.
    pub letters: Family<ProcessorLabels, Gauge>,
    /// Events of the set-aside sequence that has the most.
    pub letters_fullest: Family<ProcessorLabels, Gauge>,
    /// Limits on set-aside events.
    pub limits: Family<LimitLabels, Gauge>,
    /// Events that handlers of this node finished.
    pub handled: Family<ProcessorLabels, Counter>,
    /// The duration of an attempt by handlers of this node.
    pub handler_time: Family<ProcessorLabels, Histogram, fn() -> Histogram>,
    /// Connections of clients.
    pub connections: Gauge,
    /// The ways in which this node is open.
    pub insecure: Family<[(&'static str, &'static str); 1], Gauge>,
    /// When this node's certificate expires.
    pub(crate) certificate_expiry: Gauge,
    /// Requests that were refused for their token or for lack of TLS.
    pub(crate) denied: Counter,
    /// Failed attempts on this node.
    pub failures: Family<VerdictLabels, Counter>,
    /// Events that handlers on this node emitted in a replay and that were dropped.
    pub emits_dropped: Family<ProcessorLabels, Counter>,
    /// Log lines that this process dropped.
    pub log_lines_dropped: Counter,
    /// The time from the loss of a segment's owner until this node has taken the segment over.
    pub takeover: Histogram,
    /// What the handlers of each segment have done, for the status of actors.
    pub(crate) activity: activity::Activity,
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

/// The metrics of one processor's handlers on this node.
#[derive(Clone, Debug)]
pub struct HandlerMetrics {
    processor: String,
    handled: Counter,
    emits_dropped: Counter,
    time: Histogram,
    failures: Family<VerdictLabels, Counter>,
}

impl HandlerMetrics {
    /// Counts a finished event.
    pub fn handled(&self) {
        self.handled.inc();
    }

    /// Counts emitted events that are dropped, because the handled event is a replay.
    pub fn dropped_emits(&self, count: usize) {
        count_dropped_emits(&self.processor, &self.emits_dropped, count);
    }

    /// Records the duration of an attempt.
    pub fn observe(&self, time: Duration) {
        self.time.observe(time.as_secs_f64());
    }

    /// Counts a failed attempt with this verdict.
    pub fn failed(&self, verdict: &'static str) {
        self.failures.get_or_create(&VerdictLabels { processor: self.processor.clone(), verdict }).inc();
    }
}

/// Adds to the dropped emits of a processor. Logs the first one, and the total whenever it passes a power of ten.
pub fn count_dropped_emits(processor: &str, counter: &Counter, count: usize) {
    let before = counter.inc_by(count as u64);
    let total = before + count as u64;
    if before.checked_ilog10() < total.checked_ilog10() {
        tracing::info!(processor, total, "dropped events that were emitted in a replay; a reset as new stores them");
    }
}

fn short_histogram() -> Histogram {
    // 0.25 ms to 8 s: from a sync of a fast disk to a typical client timeout.
    Histogram::new(exponential_buckets(0.000_25, 2.0, 16))
}

fn long_histogram() -> Histogram {
    // 0.5 ms to 64 s: from an in-memory handler to twice the timeout of a handler program.
    Histogram::new(exponential_buckets(0.000_5, 2.0, 18))
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            registry: Arc::default(),
            overview: OverviewMetrics::default(),
            requests: Family::default(),
            request_time: Family::new_with_constructor(short_histogram),
            appended: Counter::default(),
            refused: Counter::default(),
            append_time: short_histogram(),
            cache_hits: Counter::default(),
            cache_misses: Counter::default(),
            cache_bytes: Gauge::default(),
            read_confirmations: Counter::default(),
            head: Gauge::default(),
            applied: Gauge::default(),
            durable: Gauge::default(),
            disk_free: Gauge::default(),
            log_bytes: Gauge::default(),
            damaged_chunks: Gauge::default(),
            disk_reserve: Gauge::default(),
            disk_refuses: Gauge::default(),
            term: Gauge::default(),
            leader: Gauge::default(),
            clock_ahead: FloatGauge::default(),
            log_ahead: FloatGauge::default(),
            lag_events: Family::default(),
            lag_time: Family::default(),
            owned: Family::default(),
            unowned: Family::default(),
            stalled: Family::default(),
            set_aside: Family::default(),
            dead: Family::default(),
            skipped: Family::default(),
            letters: Family::default(),
            letters_fullest: Family::default(),
            limits: Family::default(),
            handled: Family::default(),
            handler_time: Family::new_with_constructor(long_histogram),
            connections: Gauge::default(),
            insecure: Family::default(),
            certificate_expiry: Gauge::default(),
            denied: Counter::default(),
            failures: Family::default(),
            emits_dropped: Family::default(),
            log_lines_dropped: Counter::default(),
            takeover: short_histogram(),
            activity: activity::Activity::default(),
        }
        .registered()
    }
}

impl Metrics {
    fn registered(self) -> Self {
        let registry = self.registry.clone();
        let mut registry = registry.lock();
        self.overview.register(&mut registry);
        let all = registry.sub_registry_with_prefix("evener");
        all.register("http_requests", "requests answered", self.requests.clone());
        let time = "time from the head of a request to the head of its response";
        all.register_with_unit("http_request", time, Unit::Seconds, self.request_time.clone());
        all.register("events_appended", "events that this node accepted and the cluster stored", self.appended.clone());
        all.register("appends_refused", "appends that were refused", self.refused.clone());
        let time = "time from the arrival of an append to its answer";
        all.register_with_unit("append", time, Unit::Seconds, self.append_time.clone());
        all.register("cache_hits", "reads of a stream or of tags that needed no file", self.cache_hits.clone());
        all.register("cache_misses", "such reads that needed a file, or were long", self.cache_misses.clone());
        all.register_with_unit("cache", "memory in use of store.cache_bytes", Unit::Bytes, self.cache_bytes.clone());
        let confirmations = "times that this node has asked the quorum to confirm reads";
        all.register("read_confirmations", confirmations, self.read_confirmations.clone());
        all.register("head", "position of the next event", self.head.clone());
        all.register("applied_index", "last Raft index applied on this node", self.applied.clone());
        all.register("durable_index", "last Raft index synced to this node's disk", self.durable.clone());
        let free = "free bytes on the disk of the data directory";
        all.register_with_unit("disk_free", free, Unit::Bytes, self.disk_free.clone());
        let log = "bytes of the log on disk";
        all.register_with_unit("log", log, Unit::Bytes, self.log_bytes.clone());
        let damaged = "damaged chunks of the log that are not repaired yet";
        all.register("damaged_chunks", damaged, self.damaged_chunks.clone());
        let reserve = "free bytes below which appends are refused";
        all.register_with_unit("disk_reserve", reserve, Unit::Bytes, self.disk_reserve.clone());
        let refuses = "one while appends are refused for lack of disk space, else zero";
        all.register("disk_appends_refused", refuses, self.disk_refuses.clone());
        all.register("term", "Raft term", self.term.clone());
        all.register("leader", "one on the leader, else zero", self.leader.clone());
        let time = "time by which this node's clock is ahead of the majority's; zero if unknown";
        all.register_with_unit("clock_ahead", time, Unit::Seconds, self.clock_ahead.clone());
        let time = "time by which the log's clock is ahead of the majority's";
        all.register_with_unit("log_ahead", time, Unit::Seconds, self.log_ahead.clone());
        all.register("segment_lag_events", "events still to be handled", self.lag_events.clone());
        let time = "age of the oldest event still to be handled";
        all.register_with_unit("segment_lag", time, Unit::Seconds, self.lag_time.clone());
        all.register("segments_owned", "segments that this node owns", self.owned.clone());
        all.register("segments_unowned", "segments without an owner", self.unowned.clone());
        let stalled = "segments stalled until an operator acts: at a failing event (on_error: stop) or a limit";
        all.register("segments_stalled", stalled, self.stalled.clone());
        all.register("sequences_set_aside", "sequences set aside", self.set_aside.clone());
        all.register("sequences_dead", "sequences that wait for an operator", self.dead.clone());
        let skipped = "events that a handler, on_error or an operator skipped since the processor was created";
        all.register("events_skipped", skipped, self.skipped.clone());
        all.register("letters", "events that wait in sequences set aside", self.letters.clone());
        let fullest = "dead letters of the sequence that has the most";
        all.register("letters_fullest", fullest, self.letters_fullest.clone());
        all.register("limit", "limits on the events that a processor sets aside", self.limits.clone());
        all.register("events_handled", "events that handlers of this node finished", self.handled.clone());
        let time = "duration of an attempt by a handler of this node to handle an event, whatever its outcome";
        all.register_with_unit("handler", time, Unit::Seconds, self.handler_time.clone());
        all.register("http_connections", "open connections of clients", self.connections.clone());
        all.register("requests_denied", "requests refused for their token, or for lack of TLS", self.denied.clone());
        all.register("insecure", "1 if this node can be used without credentials, by reason", self.insecure.clone());
        let expiry = "Unix time at which this node's certificate expires; 0 without one";
        all.register_with_unit("certificate_expiry_timestamp", expiry, Unit::Seconds, self.certificate_expiry.clone());
        let build = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
        all.register("build", "the version of this program", build);
        let tries = "failed attempts of handlers of this node to handle an event, by verdict";
        all.register("handler_failures", tries, self.failures.clone());
        let dropped = "events that handlers of this node emitted in a replay and that were dropped";
        all.register("emits_dropped", dropped, self.emits_dropped.clone());
        let lines = "log lines that this process dropped because stderr was not read fast enough";
        all.register("log_lines_dropped", lines, self.log_lines_dropped.clone());
        let time = "time from the loss of a segment's owner (its socket closed, or its heartbeats or renewals stopped) \
                    until this node has taken the segment over";
        all.register_with_unit("takeover", time, Unit::Seconds, self.takeover.clone());
        drop(registry);
        self
    }

    /// Removes the metrics of all processors and segments, so that deleted ones disappear.
    pub fn clear_processors(&self) {
        self.lag_events.clear();
        self.lag_time.clear();
        let families = [&self.owned, &self.unowned, &self.stalled, &self.set_aside, &self.dead];
        for family in families.into_iter().chain([&self.skipped, &self.letters, &self.letters_fullest]) {
            family.clear();
        }
    }

    /// Returns the metrics of this processor's handlers, initialized to zero, so that the first event shows as an
    /// increase.
    #[must_use]
    pub fn handler_metrics(&self, processor: &str) -> HandlerMetrics {
        let processor = processor.to_owned();
        let handled = self.handled.get_or_create_owned(&ProcessorLabels { processor: processor.clone() });
        let time = self.handler_time.get_or_create_owned(&ProcessorLabels { processor: processor.clone() });
        let emits_dropped = self.emits_dropped.get_or_create_owned(&ProcessorLabels { processor: processor.clone() });
        for verdict in ["retry", "set-aside", "skip", "unable"] {
            drop(self.failures.get_or_create(&VerdictLabels { processor: processor.clone(), verdict }));
        }
        HandlerMetrics { processor, handled, emits_dropped, time, failures: self.failures.clone() }
    }

    /// Encodes all metrics as OpenMetrics text.
    #[must_use]
    pub fn text(&self) -> String {
        self.log_lines_dropped.inner().store(log_writer::dropped(), Relaxed);
        let mut text = String::new();
        encode(&mut text, &self.registry.lock()).expect("writing to a String cannot fail");
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_units_and_nodes_count_separately() {
        let (one, other) = (Metrics::default(), Metrics::default());
        one.appended.inc_by(3);
        one.lag_time.get_or_create(&SegmentLabels { processor: "p".into(), segment: 4 }).set(0.5);
        one.takeover.observe(0.2);
        let text = one.text();
        assert!(text.contains("evener_events_appended_total 3"), "{text}");
        assert!(text.contains(r#"evener_segment_lag_seconds{processor="p",segment="4"} 0.5"#), "{text}");
        assert!(text.contains("evener_takeover_seconds_count 1"), "{text}");
        assert!(other.text().contains("evener_events_appended_total 0"));
        assert!(text.contains(concat!("evener_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"} 1")), "{text}");
        one.clear_processors();
        assert!(!one.text().contains(r#"segment="4""#));
    }

    #[test]
    fn each_family_has_help_and_a_type_and_labels_are_escaped() {
        let metrics = Metrics::default();
        metrics.handler_metrics("a\"b\\c").observe(Duration::from_millis(3));
        let text = Form::Text.of(metrics.text());
        assert!(text.contains(r#"evener_handler_seconds_count{processor="a\"b\\c"} 1"#), "{text}");
        for sample in text.lines().filter(|line| !line.starts_with('#')) {
            let name = sample.split(['{', ' ']).next().unwrap();
            let endings = ["", "_bucket", "_sum", "_count"];
            let described = endings.iter().filter_map(|ending| name.strip_suffix(ending));
            let described = described.filter(|name| {
                let (help, kind) = (format!("# HELP {name} "), format!("# TYPE {name} "));
                text.contains(&help) && text.contains(&kind)
            });
            assert!(described.count() > 0, "{name} has no HELP or no TYPE");
        }
    }
}
