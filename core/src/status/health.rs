//! The verdict on a cluster: [`assess`] turns what a node knows into findings, each with a command as its remedy.
//! A remedy is always safe to run. A command that may lose something is a last resort, and the message says when.
//!
//! Only a finding's detail may quote an event or a handler. Every caller that may observe the cluster may read the
//! rest.

mod blame;
mod bridges;
mod members;
mod nodes;
mod processors;
mod storage;
#[cfg(test)]
mod tests;
mod time;

use alloc::{format, string::String, vec::Vec};
use core::{cmp::Reverse, time::Duration};

pub use blame::Conclusion;
pub use bridges::{BRIDGE_GRACE, BridgeFacts, BridgeState};
pub use members::MemberFacts;
pub use nodes::NodeFacts;
pub use processors::{EVENTS_NAMED_MAX, Explained, FAILING_TIME_MIN, ProcessorFacts, SegmentFacts, Wait};
pub use storage::StorageFacts;

use crate::{
    common::{plural::some, shell::quoted},
    erasure::retention::Hold,
    processor::blame::Blame,
};

/// The most subjects that a folded finding names.
const SUBJECTS_MAX: usize = 5;

/// Stands for the program that embeds a node. The shell refuses to guess it.
const PROGRAM: &str = r#""${PROGRAM:?}""#;

/// Returns the beginning of the command that starts a node. `evener serve` would lack an embedded node's handlers.
#[must_use]
pub const fn node_program(is_embedded: bool) -> &'static str {
    if is_embedded { PROGRAM } else { "evener serve" }
}

/// What a node knows of its cluster.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Why nothing can be committed, if that is so.
    pub trouble: Option<String>,
    /// The members.
    pub members: Vec<MemberFacts>,
    /// Whether a new node needs an invitation.
    pub needs_invitation: bool,
    /// The processors.
    pub processors: Vec<ProcessorFacts>,
    /// The promoted versions with earlier events that no version has handled as new.
    pub undecided: Vec<String>,
    /// The bridges to brokers.
    pub bridges: Vec<BridgeFacts>,
    /// The archive and the unfinished erasures.
    pub storage: StorageFacts,
    /// The age of the last backup.
    pub backup_age: Option<Duration>,
    /// The age of the first event.
    pub log_age: Option<Duration>,
    /// The members that are down and have erased bytes.
    pub unswept: Vec<String>,
    /// The processors that still need events whose retention period has ended.
    pub retaining: Vec<String>,
    /// The contexts whose retention is held.
    pub held: Vec<(String, Hold)>,
    /// How far the log's time is ahead of the majority's clocks.
    pub log_ahead: Duration,
    /// The contexts with timers that are due, each with the time for which its first one has been.
    pub overdue: Vec<(String, Duration)>,
    /// Whether timers are paused.
    pub has_paused_timers: bool,
    /// The step of the clocks that holds the timers.
    pub clock_step: Option<Duration>,
    /// The contexts that cannot drop further stubs, each with the stream of its oldest live process.
    pub kept_stubs: Vec<(String, String)>,
}

/// The values at which a measurement becomes a finding.
#[derive(Clone, Debug)]
pub struct Thresholds {
    /// The longest time that an event may wait for its handler.
    pub lag_max: Duration,
    /// The longest median time of a write to the log.
    pub fsync_max: Duration,
    /// The least time until a disk is full.
    pub disk_time_min: Duration,
    /// The least time until a certificate expires.
    pub certificate_time_min: Duration,
    /// The greatest age of the last backup.
    pub backup_age_max: Duration,
    /// The findings that are not reported.
    pub ignored: Vec<Code>,
}

impl Thresholds {
    /// Returns whether findings of this kind are reported.
    #[must_use]
    pub fn reports(&self, code: Code) -> bool {
        !self.ignored.contains(&code)
    }
}

/// How bad a finding is. The verdict is the worst of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Nothing needs attention.
    #[default]
    Ok,
    /// The cluster works, but needs attention.
    Warning,
    /// Events cannot be stored, read or handled.
    Critical,
}

impl Severity {
    /// Returns its name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        ["ok", "warning", "critical"][self as usize]
    }
}

macro_rules! codes {
    ($($code:ident $name:literal $severity:ident;)*) => {
        /// The kind of a finding.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Code {
            $(#[doc = concat!("`", $name, "`.")] $code,)*
        }

        impl Code {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$code),*];

            /// Returns its name, which is part of the contract.
            #[must_use]
            pub const fn name(self) -> &'static str {
                [$($name),*][self as usize]
            }

            /// Returns its severity.
            #[must_use]
            pub const fn severity(self) -> Severity {
                [$(Severity::$severity),*][self as usize]
            }
        }
    };
}

codes! {
    NoLeader "no-leader" Critical;
    Damage "damage" Critical;
    DiskFull "disk-full" Critical;
    TokenBeyondHead "token-beyond-head" Critical;
    Stalled "segments-stalled" Critical;
    Unowned "segments-unowned" Critical;
    Archive "archive-unavailable" Critical;
    SingleVoter "single-voter" Warning;
    MemberDown "member-down" Warning;
    DeadSequences "dead-sequences" Warning;
    Lagging "segments-lagging" Warning;
    Hot "segment-hot" Warning;
    DiskLow "disk-low" Warning;
    SlowFsync "slow-fsync" Warning;
    Clock "clock-skew" Warning;
    Restarts "actor-restarts" Warning;
    Certificate "certificate-expiring" Warning;
    Insecure "insecure" Warning;
    Zone "zone-majority" Warning;
    Versions "mixed-versions" Warning;
    Backup "backup-overdue" Warning;
    Erasure "erasure-delayed" Warning;
    Retention "retention-delayed" Warning;
    Disputed "archive-disputed" Critical;
    Incomplete "archive-incomplete" Critical;
    Uploads "archive-delayed" Warning;
    RetentionHeld "retention-held" Warning;
    LogTime "log-time-ahead" Warning;
    Failing "sequences-failing" Warning;
    BridgeStopped "bridge-stopped" Warning;
    BridgeDelayed "bridge-delayed" Warning;
    WorkerHung "worker-hung" Warning;
    TimersOverdue "timers-overdue" Warning;
    CallRefused "call-refused" Warning;
    DatabaseBehind "database-behind" Critical;
    Contention "lock-contention" Warning;
    AddedEvents "added-events" Warning;
    TimersHeld "timers-held" Warning;
    StubsKept "stubs-kept" Warning;
    Bootstrap "bootstrap-enabled" Warning;
    Outage "outage" Critical;
    PlaceFailing "place-failing" Warning;
    HandlerHung "handler-hung" Warning;
    EventCrashes "event-crashes" Warning;
}

impl Code {
    /// Returns who is at fault for all findings of this kind, if they are about failures of a handler.
    const fn blame(self) -> Option<Blame> {
        match self {
            Self::DeadSequences | Self::Failing | Self::HandlerHung | Self::EventCrashes => Some(Blame::Event),
            Self::PlaceFailing | Self::WorkerHung => Some(Blame::Place),
            Self::Outage => Some(Blame::Outage),
            _ => None,
        }
    }
}

/// Something that needs attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Its kind.
    pub code: Code,
    /// What it applies to: `cluster`, `node/NAME`, `context/NAME`, `processor/NAME`, `bridge/NAME` or
    /// `application/NAME`.
    pub subjects: Vec<String>,
    /// What is wrong, and what the remedy does.
    pub message: String,
    /// A command for a shell. If there are several subjects, it is that of the first.
    pub remedy: String,
    /// A command that cannot be undone, for the case that the message names.
    pub last_resort: Option<String>,
    /// Who is at fault, if it is about failures of a handler.
    pub blame: Option<Blame>,
    /// A text that may quote an event or a handler. A finding that has one has a single subject.
    pub detail: Option<String>,
}

impl Finding {
    /// Creates a finding about one subject.
    #[must_use]
    pub fn new(code: Code, subject: &str, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        let (mut message, remedy): (String, String) = (message.into(), remedy.into());
        if remedy.starts_with(PROGRAM) {
            message += " Set PROGRAM to your program that embeds the node, which has its handlers.";
        }
        Self {
            code,
            subjects: [subject.into()].into(),
            message,
            remedy,
            last_resort: None,
            blame: code.blame(),
            detail: None,
        }
    }

    fn or_else(self, last_resort: String) -> Self {
        Self { last_resort: Some(last_resort), ..self }
    }

    /// Returns its first subjects in one line.
    #[must_use]
    pub fn subject(&self) -> String {
        match self.subjects.split_at(self.subjects.len().min(SUBJECTS_MAX)) {
            (all, []) => all.join(", "),
            (first, rest) => format!("{}, and {} more", first.join(", "), rest.len()),
        }
    }
}

/// The verdict with its reasons.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assessment {
    /// The severity of the worst finding.
    pub verdict: Severity,
    /// One line about the cluster.
    pub summary: String,
    /// The findings, the worst first.
    pub findings: Vec<Finding>,
}

fn erasures(facts: &Facts) -> impl Iterator<Item = Finding> {
    let unswept = facts.unswept.iter().map(|name| {
        let message = "The node is down or cannot write, and its files have erased events. Start it, or free space on \
                       it. Only as a last resort, if it is gone for good, remove the member and destroy its files.";
        Finding::new(Code::Erasure, &format!("node/{name}"), message, "evener erasures")
    });
    unswept.chain(facts.retaining.iter().map(|name| {
        let message = "Expired events are kept until it has handled them. Let it catch up; deleting it erases them.";
        Finding::new(Code::Retention, &format!("processor/{name}"), message, format!("evener why {}", quoted(name)))
    }))
}

/// Returns the verdict on a cluster, including these findings about applications. Findings with the same message are
/// folded into one.
#[must_use]
pub fn assess(facts: &Facts, thresholds: &Thresholds, of_applications: Vec<Finding>) -> Assessment {
    let mut all = members::findings(facts);
    for member in &facts.members {
        all.extend(member.node.iter().flat_map(|node| node.findings(member, thresholds)));
    }
    // Without a leader every processor waits, for that one reason.
    for processor in facts.processors.iter().filter(|_| facts.trouble.is_none()) {
        all.extend(processor.findings(thresholds));
    }
    all.extend(of_applications.into_iter().filter(|_| facts.trouble.is_none()));
    all.extend(facts.bridges.iter().filter(|_| facts.trouble.is_none()).filter_map(|it| it.finding(thresholds)));
    all.extend(facts.undecided.iter().map(|name| processors::added_events(name)));
    all.extend(facts.storage.findings());
    all.extend(backup(facts, thresholds));
    all.extend(erasures(facts));
    all.extend(time::findings(facts));
    all.extend(time::timers(facts, thresholds));
    all.retain(|finding| thresholds.reports(finding.code));
    all.sort_by_cached_key(|finding| (Reverse(finding.code.severity()), finding.code, finding.message.clone()));
    let is_foldable = |it: &Finding| it.detail.is_none();
    let are_equal = |a: &Finding, b: &Finding| (a.code, &a.message, a.blame) == (b.code, &b.message, b.blame);
    let all = Vec::from_iter(all.chunk_by(|a, b| are_equal(a, b) && is_foldable(a) && is_foldable(b)).map(fold));
    let verdict = all.first().map_or(Severity::Ok, |worst| worst.code.severity());
    Assessment { verdict, summary: summary(facts, &all), findings: all }
}

/// Makes one finding of several that have the same code and message.
fn fold(equal: &[Finding]) -> Finding {
    let subjects = equal.iter().flat_map(|it| it.subjects.iter().cloned()).collect();
    let mut folded = Finding { subjects, ..equal[0].clone() };
    if equal.iter().any(|it| it.remedy != folded.remedy) {
        folded.message += " This applies to each one that is listed; the command is for the first.";
    }
    folded
}

fn backup(facts: &Facts, thresholds: &Thresholds) -> Option<Finding> {
    let age = facts.backup_age.or(facts.log_age).filter(|age| *age > thresholds.backup_age_max)?;
    Some(if facts.backup_age.is_some() {
        // A backup to a new target would clear the finding, and leave the usual target stale.
        let remedy = "Back up with TARGET set to the usual target, and with the usual --keep, if any.";
        let message = format!("The last backup was made {} ago. {remedy}", span(age));
        Finding::new(Code::Backup, "cluster", message, r#"evener backup "${TARGET:?}""#)
    } else {
        let message = format!("No backup is known, and the first event was stored {} ago.", span(age));
        Finding::new(Code::Backup, "cluster", message, "evener backup evener-backup")
    })
}

fn summary(facts: &Facts, findings: &[Finding]) -> String {
    let critical = findings.iter().filter(|finding| finding.code.severity() == Severity::Critical).count() as u64;
    let found = match (critical, findings.len() as u64 - critical) {
        (0, 0) => "Nothing needs attention".into(),
        (0, warnings) => some(warnings, "warning"),
        (_, 0) => some(critical, "critical finding"),
        (_, warnings) => format!("{} and {}", some(critical, "critical finding"), some(warnings, "warning")),
    };
    let (up, all) = (facts.members.iter().filter(|member| member.is_up()).count(), facts.members.len() as u64);
    format!("{found}. {up} of {} up; {}.", some(all, "member"), members::tolerance(facts))
}

/// Formats a duration in a suitable unit.
fn span(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => some(seconds, "second"),
        seconds @ 120..7_200 => some(seconds / 60, "minute"),
        seconds @ 7_200..172_800 => some(seconds / 3_600, "hour"),
        seconds => some(seconds / 86_400, "day"),
    }
}
