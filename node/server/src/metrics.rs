//! The metrics of a node, for Prometheus. The registry is a value, so that several nodes can run in one process.

pub(crate) mod activity;
mod exposition;
pub(crate) mod meter;
mod overview;

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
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

/// A floating-point gauge.
pub type FloatGauge = Gauge<f64, AtomicU64>;
/// A histogram for each set of labels.
pub type Histograms<Labels> = Family<Labels, Histogram, fn() -> Histogram>;
type ByName = Family<[(&'static str, String); 1], Gauge>;
type ByWorker = Family<[(&'static str, String); 2], FloatGauge>;
type ByBridge = Family<[(&'static str, String); 3], FloatGauge>;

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

/// Declares the metrics. A row has a field, its constructor unless that is `default`, its name and unit, and its help.
macro_rules! metrics {
    (@new) => { Default::default() };
    (@new $new:expr) => { $new };
    (@unit) => { None };
    (@unit $unit:ident) => { Some(Unit::$unit) };
    ($($vis:vis $field:ident: $type:ty $(= $new:expr)?, $name:literal $(in $unit:ident)?, $help:literal;)*) => {
        /// The metrics of a node. Clones share the same values.
        #[derive(Clone)]
        pub struct Metrics {
            registry: Arc<Mutex<Registry>>,
            cpu: Counter<f64, AtomicU64>,
            memory: Gauge,
            /// What the handlers of each segment have done, for the status of actors.
            pub(crate) activity: activity::Activity,
            $(#[doc = $help] $vis $field: $type,)*
        }

        impl Default for Metrics {
            fn default() -> Self {
                let (mut registry, cpu, memory) = (Registry::default(), Counter::default(), Gauge::default());
                registry.register_with_unit("process_cpu", "CPU time of this process", Unit::Seconds, cpu.clone());
                let resident = "resident memory of this process; 0 on systems other than Linux";
                registry.register_with_unit("process_resident_memory", resident, Unit::Bytes, memory.clone());
                let all = registry.sub_registry_with_prefix("evener");
                let build = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
                all.register("build", "the version of this program", build);
                $(
                    let $field: $type = metrics!(@new $($new)?);
                    match metrics!(@unit $($unit)?) {
                        Some(unit) => all.register_with_unit($name, $help, unit, $field.clone()),
                        None => all.register($name, $help, $field.clone()),
                    }
                )*
                Self { registry: Mutex::new(registry).into(), cpu, memory, activity: Default::default(), $($field,)* }
            }
        }
    };
}

metrics! {
    verdict: Gauge, "health_verdict", "verdict on the cluster: 0 ok, 1 warning, 2 critical";
    findings: Family<[(&'static str, &'static str); 2], Gauge>, "health_findings",
        "number of subjects that have a finding";
    up: ByName, "member_up", "one if a member answers this node and has a session";
    voter: ByName, "member_voter", "one if a member votes";
    tolerated: Gauge, "failures_tolerated", "further voters that may fail";
    workers: ByName, "workers", "workers that are connected to any node";
    pub workers_wanted: Family<ProcessorLabels, Gauge>, "workers_wanted",
        "workers that would keep up and clear the backlog within a minute; 0 if paused, or if nothing waits";
    pub limited_by: Family<[(&'static str, String); 2], Gauge>, "processor_limit",
        "one for the kind of limit that holds a processor back while it is behind";
    worker_slots: ByWorker, "worker_slots", "this node's part of the slots of a worker, if they are limited";
    worker_slots_used: ByWorker, "worker_slots_used", "calls that a worker makes for this node";
    worker_segments: ByWorker, "worker_segments", "segments of this node that a worker handles";
    worker_handled: ByWorker, "worker_handled_rate", "events per second that a worker has just handled for this node";
    worker_failed: ByWorker, "worker_failure_rate", "attempts per second that have just failed in a worker";
    worker_call: ByWorker, "worker_call" in Seconds, "mean duration of a worker's latest calls for this node";
    worker_open: ByWorker, "worker_circuit_open", "one if a worker is ejected or hung on this node";
    bridge_running: ByBridge, "bridge_running", "one unless a bridge waits or has stopped";
    bridge_lag_messages: ByBridge, "bridge_lag_messages",
        "messages that an inbound bridge has to store, if its broker tells";
    bridge_lag: ByBridge, "bridge_lag" in Seconds, "time for which the oldest message has waited for an inbound bridge";
    timers: Gauge, "timers_pending", "timers that have not fired";
    timers_overdue: FloatGauge, "timers_overdue" in Seconds, "time for which the first pending timer has been due";
    days_left: FloatGauge, "disk_days_left",
        "days until this node's disk is full at the recent rate; infinite if unknown";
    fsync: FloatGauge, "fsync" in Seconds, "median time of this node's recent writes to the log; 0 if there were none";
    written: Gauge, "log_written" in Bytes, "size of the whole log as it was written, before erasures and archiving";
    index: Gauge, "index" in Bytes, "size of this node's index files";
    archived: Gauge, "archive" in Bytes, "size of the objects in the archive";
    archive_failing: Gauge, "archive_failing", "one if this node cannot use the archive";
    last_backup: Gauge, "backup_last_timestamp" in Seconds,
        "Unix time at which the last backup was completed; 0 if none is known";
    pub requests: Family<RequestLabels, Counter>, "http_requests", "requests answered";
    pub request_time: Histograms<RouteLabels> = Family::new_with_constructor(short_histogram),
        "http_request" in Seconds, "time from the head of a request to the head of its response";
    pub appended: Counter, "events_appended", "events that this node accepted and the cluster stored";
    pub refused: Counter, "appends_refused", "appends that were refused";
    pub append_time: Histogram = short_histogram(), "append" in Seconds,
        "time from the arrival of an append to its answer";
    pub(crate) cache_hits: Counter, "cache_hits", "reads of a stream or of tags that needed no file";
    pub(crate) cache_misses: Counter, "cache_misses", "such reads that needed a file, or were long";
    pub(crate) cache_bytes: Gauge, "cache" in Bytes, "memory in use of store.cache_bytes";
    pub(crate) read_confirmations: Counter, "read_confirmations",
        "times that this node has asked the quorum to confirm reads";
    pub head: Gauge, "head", "position of the next event";
    pub applied: Gauge, "applied_index", "last Raft index applied on this node";
    pub durable: Gauge, "durable_index", "last Raft index synced to this node's disk";
    pub disk_free: Gauge, "disk_free" in Bytes, "free bytes on the disk of the data directory";
    pub log_bytes: Gauge, "log" in Bytes, "bytes of the log on disk";
    pub damaged_chunks: Gauge, "damaged_chunks", "damaged chunks of the log that are not repaired yet";
    pub disk_reserve: Gauge, "disk_reserve" in Bytes, "free bytes below which appends are refused";
    pub disk_refuses: Gauge, "disk_appends_refused", "one while appends are refused for lack of disk space, else zero";
    pub term: Gauge, "term", "Raft term";
    pub leader: Gauge, "leader", "one on the leader, else zero";
    pub clock_ahead: FloatGauge, "clock_ahead" in Seconds,
        "time by which this node's clock is ahead of the majority's; zero if unknown";
    pub log_ahead: FloatGauge, "log_ahead" in Seconds, "time by which the log's clock is ahead of the majority's";
    pub lag_events: Family<SegmentLabels, Gauge>, "segment_lag_events", "events still to be handled";
    pub lag_time: Family<SegmentLabels, FloatGauge>, "segment_lag" in Seconds,
        "age of the oldest event still to be handled";
    pub owned: Family<ProcessorLabels, Gauge>, "segments_owned", "segments that this node owns";
    pub unowned: Family<ProcessorLabels, Gauge>, "segments_unowned", "segments without an owner";
    pub stalled: Family<ProcessorLabels, Gauge>, "segments_stalled",
        "segments stalled until an operator acts: at a failing event (on_error: stop) or a limit";
    pub set_aside: Family<ProcessorLabels, Gauge>, "sequences_set_aside", "sequences set aside";
    pub dead: Family<ProcessorLabels, Gauge>, "sequences_dead", "sequences that wait for an operator";
    pub skipped: Family<ProcessorLabels, Gauge>, "events_skipped",
        "events that a handler, on_error or an operator skipped since the processor was created";
    pub letters: Family<ProcessorLabels, Gauge>, "letters", "events that wait in sequences set aside";
    pub letters_fullest: Family<ProcessorLabels, Gauge>, "letters_fullest",
        "dead letters of the sequence that has the most";
    pub limits: Family<LimitLabels, Gauge>, "limit", "limits on the events that a processor sets aside";
    pub handled: Family<ProcessorLabels, Counter>, "events_handled", "events that handlers of this node finished";
    pub handler_time: Histograms<ProcessorLabels> = Family::new_with_constructor(long_histogram),
        "handler" in Seconds,
        "duration of an attempt by a handler of this node to handle an event, whatever its outcome";
    pub connections: Gauge, "http_connections", "open connections of clients";
    pub(crate) denied: Counter, "requests_denied", "requests refused for their token, or for lack of TLS";
    pub insecure: Family<[(&'static str, &'static str); 1], Gauge>, "insecure",
        "1 if this node can be used without credentials, by reason";
    pub(crate) certificate_expiry: Gauge, "certificate_expiry_timestamp" in Seconds,
        "Unix time at which this node's certificate expires; 0 without one";
    pub failures: Family<VerdictLabels, Counter>, "handler_failures",
        "failed attempts of handlers of this node to handle an event, by verdict";
    pub emits_dropped: Family<ProcessorLabels, Counter>, "emits_dropped",
        "events that handlers of this node emitted in a replay and that were dropped";
    pub log_lines_dropped: Counter, "log_lines_dropped",
        "log lines that this process dropped because stderr was not read fast enough";
    pub takeover: Histogram = short_histogram(), "takeover" in Seconds,
        "time from the loss of a segment's owner (its socket closed, or its heartbeats or renewals stopped) \
         until this node has taken the segment over";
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

impl Metrics {
    /// Removes the metrics of all processors and segments, so that deleted ones disappear.
    pub fn clear_processors(&self) {
        self.lag_events.clear();
        self.lag_time.clear();
        self.limited_by.clear();
        let families = [&self.owned, &self.unowned, &self.stalled, &self.set_aside, &self.dead, &self.workers_wanted];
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
