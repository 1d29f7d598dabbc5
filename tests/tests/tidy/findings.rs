//! The rows of `docs/reference/findings.md`. Names, severities and thresholds come from the code. The conditions are
//! written here, and a finding that has none fails the test of the reference.

use std::cmp::Reverse;

use evener::settings::TABLE;
use evener_core::{
    membership::clocks::{CLOCK_OFF_MAX, LOG_AHEAD_MAX},
    processor::blame::HUNG_AFTER,
    status::health::{BRIDGE_GRACE, Code},
};

/// Each finding with its page below `docs/` and its condition, in which a setting or a constant in braces stands for
/// its value.
const CONDITIONS: &[(Code, &str, &str)] = &[
    (Code::NoLeader, "operate/runbook.md#no-majority-is-left", "Nothing can be committed, or the node is starting."),
    (Code::Damage, "operate/runbook.md#data-may-be-damaged", "Damaged chunks of the log are not repaired yet."),
    (Code::DiskFull, "operate/runbook.md#a-disk-is-nearly-full", "A disk is down to `store.disk_reserve`."),
    (
        Code::TokenBeyondHead,
        "operate/runbook.md#token-beyond-head",
        "The tracking token in a handler's database, or in an Axon token store, is ahead of the log.",
    ),
    (
        Code::Stalled,
        "operate/runbook.md#a-segment-is-stalled-by-an-event",
        "Segments are blocked by a failing event, an unavailable handler or worker, or a limit.",
    ),
    (
        Code::DatabaseBehind,
        "operate/runbook.md#a-database-is-behind",
        "A handler's database has lost transactions, and delivering their events again might not make it right.",
    ),
    (
        Code::Contention,
        "reference/projections.md#lock-conflicts",
        "Transactions in a handler's database keep conflicting, and an event has waited for more than 10 s.",
    ),
    (
        Code::AddedEvents,
        "build/changing.md#add-a-type",
        "A promoted version adds events that no version has handled as new, and the previous version still exists.",
    ),
    (Code::Unowned, "operate/runbook.md#lag-grows", "No node can own a segment."),
    (Code::Archive, "operate/archive.md#when-the-bucket-fails", "A node cannot read or write the bucket."),
    (Code::Disputed, "operate/archive.md#copies-of-a-cluster", "Two copies of the cluster use the same archive."),
    (Code::Incomplete, "operate/archive.md#damaged-or-missing-objects", "Archived objects are damaged or missing."),
    (Code::SingleVoter, "operate/scaling.md#voters", "Only one of several members votes."),
    (Code::MemberDown, "operate/runbook.md#a-node-is-down", "A member does not answer, or has no session."),
    (Code::DeadSequences, "operate/runbook.md#events-are-set-aside", "Sequences wait for an operator."),
    (
        Code::Failing,
        "operate/runbook.md#events-are-set-aside",
        "The retries of a sequence have failed for longer than {health.lag_max}. Or five \
         sequences have failed for 5 s, and hold up a twentieth of the traffic.",
    ),
    (
        Code::Lagging,
        "operate/runbook.md#lag-grows",
        "Events have waited for longer than {health.lag_max}, even if their processor is paused. A replay counts only \
         if it stands still.",
    ),
    (
        Code::Hot,
        "operate/runbook.md#lag-grows",
        "A lagging processor is limited by a few keys, or by one segment with two thirds of the backlog.",
    ),
    (
        Code::Outage,
        "operate/failures.md#an-outage",
        "Five sequences of a processor have failed, and no call has succeeded for 3 s since.",
    ),
    (Code::PlaceFailing, "operate/failures.md#a-place-is-at-fault", "A node or a worker is ejected, or on trial."),
    (
        Code::HandlerHung,
        "operate/failures.md#a-handler-hangs",
        "An embedded handler that has no deadline has not returned for {HUNG_AFTER}.",
    ),
    (
        Code::EventCrashes,
        "operate/failures.md#an-event-ends-the-process",
        "An event has repeatedly ended the process of an embedded handler, and waits for an operator.",
    ),
    (Code::WorkerHung, "operate/scaling.md#workers", "A worker has missed a deadline, and has not answered since."),
    (
        Code::TimersOverdue,
        "build/timers.md#operate-timers",
        "A timer has been due for longer than {health.lag_max}, even if timers are paused.",
    ),
    (
        Code::TimersHeld,
        "build/timers.md#clocks",
        "Timers are pending, and the time has stepped forward by more than five days.",
    ),
    (
        Code::StubsKept,
        "operate/compaction.md#live-processes",
        "A live process is older than the retention period of a context that drops its stubs.",
    ),
    (
        Code::DiskLow,
        "operate/runbook.md#a-disk-is-nearly-full",
        "A disk has less than twice its reserve free, or will be full within {health.disk_time_min} at the rate of \
         the last {health.window}. The forecast begins five minutes after a start, and an import distorts it. While \
         an archive keeps up, it counts only the local budget and the index.",
    ),
    (
        Code::SlowFsync,
        "operate/runbook.md#appends-are-slow",
        "The median of a node's recent writes takes longer than {health.fsync_max}.",
    ),
    (
        Code::Clock,
        "operate/retention.md#reset-the-logs-time",
        "A node's clock is more than {CLOCK_OFF_MAX} off the majority's.",
    ),
    (
        Code::LogTime,
        "operate/retention.md#reset-the-logs-time",
        "New events are stamped more than {LOG_AHEAD_MAX} ahead of the majority's clocks.",
    ),
    (
        Code::Restarts,
        "operate/health.md#look-closer",
        "An actor has failed within the last {health.window}, which is a bug.",
    ),
    (
        Code::Certificate,
        "operate/runbook.md#a-certificate-is-about-to-expire",
        "A node's certificate, or a CA above it, has expired or expires within {health.certificate_time_min}.",
    ),
    (
        Code::Insecure,
        "operate/certificates.md#secure-an-existing-cluster",
        "A node listens beyond loopback without TLS, or its move to TLS is unfinished.",
    ),
    (Code::Zone, "operate/scaling.md#zones", "One of several zones has a majority of the voters."),
    (Code::Versions, "operate/upgrading.md#rolling-upgrade", "The members run different versions."),
    (
        Code::Backup,
        "operate/backup.md#schedule-backups",
        "The last backup, or without one the first event, is older than {health.backup_age_max}.",
    ),
    (
        Code::Bootstrap,
        "operate/runbook.md#deploy",
        "One of several members was restarted with settings that would create a second cluster if it lost its disk.",
    ),
    (
        Code::Uploads,
        "operate/archive.md#settings",
        "A sealed chunk has waited for its upload for longer than {health.storage_lag_max}.",
    ),
    (
        Code::Erasure,
        "operate/erasure.md#stages",
        "An erasure takes longer than {health.storage_lag_max}, or a member that has erased bytes is down or cannot \
         rewrite its chunks.",
    ),
    (
        Code::Retention,
        "operate/retention.md#what-retention-waits-for",
        "A processor still needs events whose retention period has ended.",
    ),
    (
        Code::RetentionHeld,
        "operate/retention.md#what-retention-waits-for",
        "Events do not expire until the clocks agree or an operator confirms it.",
    ),
    (Code::BridgeStopped, "integrate/brokers.md#watch-them", "An inbound bridge has not reported for {BRIDGE_GRACE}."),
    (
        Code::BridgeDelayed,
        "integrate/brokers.md#watch-them",
        "A bridge has waited for its broker or the cluster for {BRIDGE_GRACE}, or lags by more than {health.lag_max}.",
    ),
    (
        Code::CallRefused,
        "integrate/axon.md#not-implemented",
        "In the last ten minutes, an Axon application has made a call that Evener does not implement, or could not \
         open a persistent stream.",
    ),
];

/// Returns the name, the severity and the condition of every finding, the worst first.
pub(crate) fn rows() -> Vec<[String; 3]> {
    let mut codes = Code::ALL.to_vec();
    codes.sort_by_key(|code| (Reverse(code.severity()), code.name()));
    codes.into_iter().map(row).collect()
}

fn row(code: Code) -> [String; 3] {
    let found = CONDITIONS.iter().find(|(described, _, _)| *described == code);
    let (_, page, condition) = found.unwrap_or_else(|| panic!("add {code:?} to CONDITIONS"));
    [format!("[`{}`](../{page})", code.name()), code.severity().name().to_owned(), with_values(condition)]
}

fn with_values(condition: &str) -> String {
    let constants = [
        ("BRIDGE_GRACE", BRIDGE_GRACE),
        ("CLOCK_OFF_MAX", CLOCK_OFF_MAX),
        ("LOG_AHEAD_MAX", LOG_AHEAD_MAX),
        ("HUNG_AFTER", HUNG_AFTER),
    ];
    let constants = constants.map(|(name, time)| (name, format!("{} s", time.as_secs())));
    let settings = TABLE.iter().map(|setting| (setting.name, format!("`{}` (`{}`)", setting.name, setting.default)));
    let mut text = condition.to_owned();
    for (name, value) in settings.chain(constants) {
        text = text.replace(&format!("{{{name}}}"), &value);
    }
    assert!(!text.contains('{'), "no such setting or constant: {text}");
    text
}
