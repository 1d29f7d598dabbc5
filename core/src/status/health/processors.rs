//! Findings about a processor, and what each of its segments waits for.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::time::Duration;

use super::{Code, Conclusion, Finding, Thresholds, quoted, some, span};
use crate::{
    processor::blame::{Blame, FAILURES_MIN},
    status::bottleneck::{Kind, LOCKS},
};

/// The lag from which lock conflicts are a finding, unless the threshold for any lag is lower.
const CONTENTION_LAG: Duration = Duration::from_secs(10);
/// The time for which sequences must have failed to be a finding before the threshold for any lag.
pub const FAILING_TIME_MIN: Duration = Duration::from_secs(5);
/// The share of the traffic that they must hold up for that.
const FAILING_SHARE_MIN: f64 = 0.05;

/// The most events that block segments of one processor and get a finding of their own.
pub const EVENTS_NAMED_MAX: usize = 16;

/// What is known of a processor.
#[derive(Clone, Debug, Default)]
pub struct ProcessorFacts {
    /// The name that commands take.
    pub name: String,
    /// Its segments.
    pub segments: Vec<SegmentFacts>,
    /// Its sequences that wait for an operator.
    pub dead: u64,
    /// Its sequences that are set aside and will be tried again, and their events.
    pub retrying: (u64, u64),
    /// How long the oldest of those events has been set aside.
    pub retrying_time: Duration,
    /// Those of them that have failed for [`FAILING_TIME_MIN`], and their events.
    pub persistent: (u64, u64),
    /// The events that it handles per second.
    pub handled: f64,
    /// Whether its calls are paced, because its service is overloaded.
    pub is_overloaded: bool,
    /// What limits it if it is behind, with the words for that and the command that helps.
    pub bottleneck: Option<(Kind, String, String)>,
    /// Whether one of its workers has missed a deadline, and is not responsive since.
    pub has_hung_worker: bool,
    /// What the nodes have concluded about its failures, each with a text that may quote an event.
    pub conclusions: Vec<(Conclusion, Option<String>)>,
}

/// What is known of a segment.
#[derive(Clone, Debug, Default)]
pub struct SegmentFacts {
    /// Its id.
    pub id: u32,
    /// What it waits for.
    pub wait: Wait,
    /// The events that it has to handle.
    pub lag_events: u64,
    /// The age of the oldest of them.
    pub lag: Duration,
}

impl SegmentFacts {
    /// Returns the finding that its wait amounts to, if any.
    fn blocked_by(&self, thresholds: &Thresholds) -> Option<Code> {
        Some(match self.wait {
            Wait::Owner(_) => Code::Unowned,
            Wait::Reset => Code::TokenBeyondHead,
            Wait::Database => Code::DatabaseBehind,
            Wait::Locks if self.lag > thresholds.lag_max.min(CONTENTION_LAG) => Code::Contention,
            Wait::Worker | Wait::Event(_) | Wait::Room | Wait::Flood | Wait::Callable => Code::Stalled,
            _ => return None,
        })
    }

    fn is_late(&self, thresholds: &Thresholds) -> bool {
        // The leader may be back by the time of the verdict, which then has no finding about it.
        matches!(self.wait, Wait::Handler | Wait::Hook | Wait::Move | Wait::Resume | Wait::Leader)
            && self.lag > thresholds.lag_max
    }
}

/// What a segment waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Wait {
    /// New events: it has caught up.
    #[default]
    Events,
    /// Its handler, which is running.
    Handler,
    /// The end of a replay, or of the catch-up of a new version.
    Replay,
    /// The hook that prepares a replay.
    Hook,
    /// Its next owner, which the cluster is about to give it.
    Move,
    /// Nothing: another version has replaced the processor.
    Replaced,
    /// An operator who resumes the processor.
    Resume,
    /// A leader.
    Leader,
    /// A node that can own it; there is none for this reason.
    Owner(String),
    /// A worker that connects.
    Worker,
    /// The success of the event at this position.
    Event(u64),
    /// Room for more set-aside sequences.
    Room,
    /// An operator who accepts that its database is ahead of the log.
    Reset,
    /// The end of a pause after many failures.
    Flood,
    /// A handler that can be called.
    Callable,
    /// An operator who decides about a database that is behind the log.
    Database,
    /// Locks in its database.
    Locks,
}

/// What a segment waits for, and what to do about it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Explained {
    /// The words after "waiting for".
    pub waits_for: String,
    /// The command that helps, if one is needed.
    pub remedy: Option<String>,
    /// A command that cannot be undone, for the case that the text names.
    pub last_resort: Option<String>,
}

impl Explained {
    /// Adds the finding about the added events of `version`, unless the segment has a remedy already.
    pub fn advise_on_added_events(&mut self, version: &str, thresholds: &Thresholds) {
        let Finding { code, message, remedy, .. } = added_events(version);
        if self.remedy.is_none() && thresholds.reports(code) {
            self.add_finding(&message, remedy);
        }
    }

    fn add_finding(&mut self, message: &str, remedy: String) {
        self.waits_for = format!("{}. {}", self.waits_for, message.trim_end_matches('.'));
        self.remedy = Some(remedy);
    }
}

impl ProcessorFacts {
    /// Explains what a segment waits for.
    #[must_use]
    pub fn explain(&self, segment: &SegmentFacts) -> Explained {
        let (name, mut last_resort) = (quoted(&self.name), None);
        let run = |words: &str, flags: &str| Some(format!("evener {words} {name}{flags}"));
        let (text, remedy) = match &segment.wait {
            Wait::Events => ("new events", None),
            Wait::Handler | Wait::Replay if let Some((_, text, remedy)) = &self.bottleneck => {
                (text.as_str(), Some(remedy.clone()))
            }
            Wait::Handler => ("the handler to finish the waiting events", None),
            Wait::Replay => ("the replay to finish", None),
            Wait::Hook => ("the hook that prepares the replay", run("processor show", "")),
            Wait::Move => ("the next owner to take over", None),
            Wait::Replaced => ("nothing, because another version is in place", None),
            Wait::Resume => ("an operator to resume the processor", run("processor resume", "")),
            Wait::Leader => ("the cluster to elect a leader", Some("evener doctor".into())),
            Wait::Owner(why) => {
                let remedy = Some("evener cluster status".into());
                return Explained { waits_for: format!("an owner; {why}"), remedy, last_resort };
            }
            Wait::Worker => (
                "a worker, and none is connected to any node, or none answers. Start one, then wait for it",
                run("wait caught-up", ""),
            ),
            Wait::Event(position) => {
                last_resort = run("processor skip-event", &format!(" --segment {} --position {position}", segment.id));
                let text = "an event that keeps failing (on_error is stop). Fix the cause, and it is retried. Only if \
                            the event itself is at fault, skip it for good";
                (text, run("processor show", ""))
            }
            Wait::Room => (
                "room to set more events aside. Fix the cause and retry, or raise sequences_max",
                run("dead-letter retry", " --all"),
            ),
            Wait::Reset => (
                "a reset, because the token in the handler's database is beyond the head of the log, as after a \
                 restore. Remove the effects of the lost events if necessary, then continue at the head by repeating \
                 the command without --dry-run",
                run("processor reset", " --to head --tokens-beyond-head --dry-run"),
            ),
            Wait::Database => (
                "a decision, because the handler's database is behind the log and cannot be repaired safely. The \
                 status says why, and how to rebuild or accept it",
                run("processor show", ""),
            ),
            Wait::Locks => (LOCKS, run("processor merge", " --dry-run")),
            Wait::Flood => {
                ("the end of a pause, because many sequences fail. Find the common cause", run("dead-letter why", ""))
            }
            Wait::Callable => (
                "the handler, its hook, or its database or broker to work again, or for a worker that handles the \
                 event's type. Fix the cause; it is retried automatically",
                run("processor show", ""),
            ),
        };
        Explained { waits_for: text.into(), remedy, last_resort }
    }

    /// Explains a segment that has `set_aside` sequences, of which `dead` wait for an operator. If the verdict
    /// has findings that concern the segment, the remedy is one of theirs, so `why` and `doctor` agree.
    #[must_use]
    pub fn advise(&self, segment: &SegmentFacts, set_aside: u64, dead: u64, thresholds: &Thresholds) -> Explained {
        let mut explained = self.explain(segment);
        // Without a leader, the verdict has no findings about processors.
        if segment.wait == Wait::Leader || segment.blocked_by(thresholds).is_some_and(|code| thresholds.reports(code)) {
            return explained;
        }
        let is_retrying = set_aside > dead;
        let concluded = self.conclusions.iter().filter(|(it, _)| it.concerns(segment.id, is_retrying));
        let mut concluded = concluded.map(|(it, _)| it.finding(&self.name, None));
        if let Some(Finding { message, remedy, last_resort, .. }) = concluded.find(|it| thresholds.reports(it.code)) {
            explained.add_finding(&message, remedy);
            return Explained { last_resort, ..explained };
        }
        if is_retrying && explained.remedy.is_none() {
            explained.waits_for += ", and for the next attempt at the sequences that are set aside";
        }
        let concerns = |code: Code| match code {
            Code::DeadSequences => dead > 0,
            Code::Failing => is_retrying,
            Code::Lagging | Code::Hot => segment.is_late(thresholds),
            Code::WorkerHung => is_retrying || matches!(segment.wait, Wait::Handler | Wait::Replay | Wait::Hook),
            _ => false,
        };
        let mut warnings = self.warnings(thresholds);
        warnings.retain(|(code, ..)| thresholds.reports(*code) && concerns(*code));
        let agrees = warnings.iter().any(|(.., remedy)| explained.remedy.as_ref() == Some(remedy));
        if !agrees && let Some((_, message, remedy)) = warnings.into_iter().next() {
            explained.add_finding(&message, remedy);
        }
        let place = self.conclusions.iter().find(|(it, _)| matches!(it, Conclusion::Place { .. }));
        if let Some((place, _)) = place.filter(|_| explained.remedy.is_none() && thresholds.reports(Code::PlaceFailing))
        {
            let Finding { message, remedy, .. } = place.finding(&self.name, None);
            explained.add_finding(&message, remedy);
        }
        explained
    }

    pub(super) fn findings(&self, thresholds: &Thresholds) -> Vec<Finding> {
        let (mut blocked, mut named) = (BTreeMap::new(), 0);
        for segment in &self.segments {
            let Some(code) = segment.blocked_by(thresholds) else { continue };
            let Explained { waits_for, remedy, last_resort } = self.explain(segment);
            let event = match segment.wait {
                Wait::Event(position) if named < EVENTS_NAMED_MAX => Some((position, segment.id)),
                _ => None,
            };
            named += usize::from(event.is_some());
            let key = (code, waits_for, event, self.blame(&segment.wait));
            blocked.entry(key).or_insert((0, remedy.unwrap_or_default(), last_resort)).0 += 1;
        }
        let subject = format!("processor/{}", self.name);
        let blocked = blocked.into_iter().map(|((code, text, event, blame), (count, remedy, last_resort))| {
            let event = event.map(|(position, id)| format!(" The event is at position {position}, in segment {id}."));
            let message = format!("{} waiting for {text}.{}", self.share(count), event.unwrap_or_default());
            Finding { last_resort, blame, ..Finding::new(code, &subject, message, remedy) }
        });
        let others = self.warnings(thresholds).into_iter().map(|(code, message, remedy)| {
            let finding = Finding::new(code, &subject, message, remedy);
            let blame = if code == Code::Failing && self.is_outage() { Some(Blame::Outage) } else { finding.blame };
            Finding { blame, ..finding }
        });
        let concluded = self.conclusions.iter().map(|(it, detail)| it.finding(&self.name, detail.as_ref()));
        blocked.chain(others).chain(concluded).collect()
    }

    /// Returns whether nothing succeeds on any node.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        self.conclusions.iter().any(|(it, _)| *it == Conclusion::Outage)
    }

    /// Returns who is at fault for a wait, if a handler has failed.
    fn blame(&self, wait: &Wait) -> Option<Blame> {
        let has_bad_place = self.conclusions.iter().any(|(it, _)| matches!(it, Conclusion::Place { .. }));
        match wait {
            Wait::Event(_) => Some(Blame::Event),
            Wait::Callable | Wait::Flood | Wait::Room if self.is_outage() => Some(Blame::Outage),
            Wait::Callable | Wait::Flood if has_bad_place => Some(Blame::Place),
            Wait::Callable | Wait::Worker => Some(Blame::Outage),
            _ => None,
        }
    }

    /// Returns the code, message and remedy of each finding that blocks no segment, in the order of the verdict.
    fn warnings(&self, thresholds: &Thresholds) -> Vec<(Code, String, String)> {
        let dead = (self.dead > 0).then(|| {
            if self.conclusions.iter().any(|(it, _)| matches!(it, Conclusion::Crashes { segment: None, .. })) {
                let advice = "One has an event that ends its node, so fix the handler before you retry.";
                let message = format!("{} will not be tried again. {advice}", some(self.dead, "dead sequence"));
                return (Code::DeadSequences, message, format!("evener dead-letter list {}", quoted(&self.name)));
            }
            // Only findings with equal messages are folded, so this one does not name the processor.
            let advice = "Run `evener dead-letter why` with the processor's name, fix the causes, then retry.";
            (
                Code::DeadSequences,
                format!("{} will not be tried again. {advice}", some(self.dead, "dead sequence")),
                format!("evener dead-letter retry {} --all", quoted(&self.name)),
            )
        });
        let hung = self.has_hung_worker.then(|| {
            let message = "A worker has missed a deadline, and gets events only if no other worker answers. The status \
                           names it: restart it if its handler is stuck, or raise the processor's deadline.";
            (Code::WorkerHung, message.into(), "evener cluster status".into())
        });
        [dead, self.lag(thresholds), self.failing(thresholds), hung].into_iter().flatten().collect()
    }

    fn failing(&self, thresholds: &Thresholds) -> Option<(Code, String, String)> {
        let (sequences, events) = self.retrying;
        let message = if sequences > 0 && self.retrying_time > thresholds.lag_max {
            format!(
                "Retries have not succeeded for {}, which holds up {} in {}. Fix the cause; retries continue.",
                span(self.retrying_time),
                some(events, "event"),
                some(sequences, "sequence")
            )
        } else {
            let (share, sequences) = (self.failing_share()? * 100.0, some(self.persistent.0, "sequence"));
            format!(
                "About {share:.0}% of its events fail, in {sequences}. If a release has just begun, roll it back. \
                 Otherwise fix the cause; retries continue."
            )
        };
        Some((Code::Failing, message, format!("evener dead-letter why {}", quoted(&self.name))))
    }

    /// Returns the share of the traffic that keeps failing while the rest succeeds, if it is large and nothing else
    /// explains it.
    fn failing_share(&self) -> Option<f64> {
        let (sequences, events) = (self.persistent.0, self.persistent.1 as f64);
        let is_explained = self.is_overloaded || !self.conclusions.is_empty();
        let share = |events: f64| events / (events + self.handled * self.retrying_time.as_secs_f64());
        let is_large = sequences >= FAILURES_MIN as u64 && self.handled > 0.0 && share(events) >= FAILING_SHARE_MIN;
        (is_large && !is_explained).then(|| share(self.retrying.1 as f64))
    }

    fn lag(&self, thresholds: &Thresholds) -> Option<(Code, String, String)> {
        let (late, name) = (self.segments.iter().filter(|it| it.is_late(thresholds)), quoted(&self.name));
        let (worst, oldest) = (late.clone().max_by_key(|it| it.lag_events)?, late.clone().map(|it| it.lag).max()?);
        let events = self.segments.iter().map(|it| it.lag_events).sum();
        let state = format!(
            "{} behind by up to {}, with {} to handle",
            self.share(late.count()),
            span(oldest),
            some(events, "event")
        );
        let is_hot = matches!((&worst.wait, &self.bottleneck), (Wait::Handler, Some((Kind::Key | Kind::Segment, ..))));
        Some(match self.explain(worst) {
            Explained { waits_for, remedy: Some(remedy), .. } => (
                if is_hot { Code::Hot } else { Code::Lagging },
                format!("{state}, and waiting for {waits_for}."),
                remedy,
            ),
            _ => (
                Code::Lagging,
                format!("{state}. A handler is slow or hangs."),
                format!("evener processor show {name}"),
            ),
        })
    }

    /// Formats `2 of 16 segments are`.
    fn share(&self, count: usize) -> String {
        format!("{count} of {} {}", some(self.segments.len() as u64, "segment"), if count == 1 { "is" } else { "are" })
    }
}

/// Returns the finding about a version whose added events were only replayed.
pub(super) fn added_events(name: &str) -> Finding {
    let (base, version) = crate::processor::version::split(name);
    let message = "Its version selects more events than the previous one, and got those from before its promotion only \
                   as replays. If it must emit for them, repeat the command without --dry-run. Otherwise delete the \
                   previous version.";
    let remedy = format!("evener processor promote {}@{version} --handle-added --dry-run", quoted(base));
    Finding::new(Code::AddedEvents, &format!("processor/{base}"), message, remedy)
}
