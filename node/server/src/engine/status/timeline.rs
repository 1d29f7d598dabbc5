//! Puts the [timeline](evener_core::status::timeline) into words, for the API and for the log.

use std::{cmp::Reverse, collections::BTreeMap};

use evener_api::internal::Answer;
use evener_core::{
    command::WorkerIdentity,
    common::SegmentId,
    processor::{Reshape, version},
    status::timeline::{Changed, Happening, MemberChange, MoveCause, NodeOrWorker, Presence, Record, Route},
};

use crate::{
    api::{ShowTimeline, TimelineEntry},
    engine::{local::Engine, processors::lag},
    error::ApiError,
    text::describe::{kind_word, time_text},
};

/// The number of entries in an answer, unless the request has a limit.
const ENTRIES: u64 = 100;
/// The most segments that a sentence names.
const NAMED_MAX: usize = 8;

impl Answer<ShowTimeline> for Engine {
    async fn answer(&self, request: &ShowTimeline) -> Result<Vec<TimelineEntry>, ApiError> {
        let base = |name: &str| version::split(name).0.to_owned();
        let only = request.processor.as_deref().map(base);
        let mut records = Vec::from(self.cluster().state().timeline.records.clone());
        if let Some(name) = &request.processor {
            records.retain(|it| it.processor.is_none() || it.processor.as_deref().map(base) == only);
            // That of a deleted processor is still there.
            if records.iter().all(|it| it.processor.is_none()) {
                lag::find(self, name)?;
            }
        }
        // An operation is recorded after its immediate effects.
        let is_change = |it: &Record| matches!(it.what, Happening::Changed(..));
        records.sort_by_key(|it| Reverse((it.began, !is_change(it), it.number)));
        records.truncate(usize::try_from(request.limit.unwrap_or(ENTRIES)).unwrap_or(usize::MAX));
        Ok(records.iter().map(entry).collect())
    }
}

/// Logs the segments that move to this node, until it stops.
pub(crate) async fn log_moves(engine: Engine) {
    let (cluster, mut logged) = (engine.cluster(), BTreeMap::new());
    let mut changes = cluster.changes();
    while changes.changed().await.is_ok() {
        let state = cluster.state();
        let Some(session) = state.sessions.get(&cluster.me()) else { continue };
        let known = std::mem::take(&mut logged);
        for record in state.timeline.records.iter().filter(|it| it.index >= session.since) {
            let Happening::Moved(Route { from: Some(from), to, cause }, all) = &record.what else { continue };
            let before = known.get(&record.number).copied().unwrap_or(0);
            logged.insert(record.number, all.len());
            if to == cluster.name() && before < all.len() {
                let segments = Vec::from_iter(all[before..].iter().map(ToString::to_string)).join(",");
                let (processor, (cause, why)) = (record.processor.as_deref(), why(*cause, from, to));
                tracing::info!(processor, segments, from, to, cause, "segments have moved: {why}");
            }
        }
    }
}

fn entry(Record { number, recorded, processor, what, .. }: &Record) -> TimelineEntry {
    let mut shown = TimelineEntry::default();
    (shown.number, shown.time, shown.processor) = (*number, time_text(*recorded), processor.clone());
    let mut place = |place: &NodeOrWorker| match place {
        NodeOrWorker::Node(name) => shown.node.insert(name.clone()).clone(),
        NodeOrWorker::Worker(instance, name) => {
            shown.worker = Some(*instance);
            format!("worker {name}")
        }
    };
    let (kind, is_bad, text) = match what {
        Happening::Member(name, change) => {
            let (kind, text) = match change {
                MemberChange::Joined => ("join", "joined the cluster"),
                MemberChange::Started => ("start", "is up"),
                MemberChange::Stopped => ("stop", "was stopped"),
                MemberChange::Lost => ("crash", "crashed or was cut off"),
                MemberChange::Left => ("leave", "left the cluster"),
                MemberChange::CutOff => ("cut-off", "was cut off or frozen"),
            };
            (
                kind,
                matches!(change, MemberChange::Lost | MemberChange::CutOff),
                format!("{} {text}", shown.node.insert(name.clone())),
            )
        }
        Happening::Elected(name, term) => {
            ("election", false, format!("{} is the leader (term {})", shown.node.insert(name.clone()), term.0))
        }
        Happening::Restored => ("restore", false, "the cluster was restored from a backup".into()),
        Happening::Ejected(at, false) => {
            ("ejection", true, format!("{} was ejected: every call fails there", place(at)))
        }
        Happening::Ejected(at, true) => {
            ("ejection", true, format!("{} failed its trial and was ejected again", place(at)))
        }
        Happening::Trial(at) => ("trial", false, format!("{} gets events again, on trial", place(at))),
        Happening::Split(low, high) => {
            shown.segments = vec![low.0, high.0];
            ("split", false, format!("segment {low} was split into {low} and {high}"))
        }
        Happening::Merged(low, high) => {
            shown.segments = vec![low.0, high.0];
            ("merge", false, format!("segment {high} was merged into {low}"))
        }
        Happening::Reshaped(reshape, count, segments) => {
            shown.segments = segments.iter().map(|segment| segment.0).collect();
            shown.segments.sort_unstable();
            match reshape {
                Reshape::Split => ("split", false, format!("{count} segments were split")),
                _ => ("merge", false, format!("{count} pairs of segments were merged")),
            }
        }
        Happening::Promoted(previous, next) => {
            ("promotion", false, format!("version {next} replaced version {previous}"))
        }
        Happening::Worker(WorkerIdentity { instance, name, release }, presence) => {
            let (kind, text) = match presence {
                Presence::Connected(_) => ("worker-start", "connected"),
                Presence::Stopped => ("worker-stop", "was stopped"),
                Presence::Lost => ("worker-crash", "crashed or was cut off"),
            };
            (shown.worker, shown.release) = (Some(*instance), release.clone());
            let release = release.as_ref().map(|label| format!(" (release {label})")).unwrap_or_default();
            (kind, *presence == Presence::Lost, format!("worker {name}{release} {text}"))
        }
        Happening::Outage(true) => ("outage", true, "an outage began: hardly any call succeeds".into()),
        Happening::Outage(false) => ("recovery", false, "the outage ended".into()),
        Happening::NoMajority(ms, silent) => {
            let (seconds, silent) = ((ms + 500) / 1_000, silent.join(", "));
            ("no-majority", true, format!("the cluster had no majority for {seconds} s: {silent} did not answer"))
        }
        Happening::Moved(route, segments) => moved(&mut shown, route, segments),
        Happening::Changed(changed, times) => ("change", false, operation(&mut shown, changed, *times)),
    };
    (shown.kind, shown.severity, shown.text) = (kind.into(), if is_bad { "warning" } else { "ok" }.into(), text);
    shown
}

fn moved(
    shown: &mut TimelineEntry,
    Route { from, to, cause }: &Route,
    all: &[SegmentId],
) -> (&'static str, bool, String) {
    shown.segments = all.iter().map(|segment| segment.0).collect();
    shown.segments.sort_unstable();
    let segments = match &shown.segments[..] {
        [one] => format!("segment {one}"),
        few if few.len() <= NAMED_MAX => {
            format!("segments {}", Vec::from_iter(few.iter().map(u32::to_string)).join(", "))
        }
        many => format!("{} segments", many.len()),
    };
    let (word, why) = why(*cause, from.as_deref().unwrap_or_default(), to);
    (shown.from, shown.node, shown.cause) = (from.clone(), Some(to.clone()), Some(word.into()));
    let is_bad = matches!(
        cause,
        MoveCause::Lost | MoveCause::CutOff | MoveCause::Ejected | MoveCause::Failed | MoveCause::Unable
    );
    let text = from.as_ref().map_or_else(
        || format!("{segments} assigned to {to}"),
        |from| format!("{segments} moved from {from} to {to}: {why}"),
    );
    ("move", is_bad, text)
}

/// Returns the name of a cause, and a clause for it.
fn why(cause: MoveCause, from: &str, to: &str) -> (&'static str, String) {
    match cause {
        MoveCause::New => ("new", "there was no owner".into()),
        MoveCause::Balance => ("balance", "the shares were uneven".into()),
        MoveCause::Newcomer => ("newcomer", format!("{to} gets its share")),
        MoveCause::Trial => ("trial", format!("{to} is on trial")),
        MoveCause::Lost => ("lost", format!("{from} is down")),
        MoveCause::CutOff => ("cut-off", format!("{from} could not reach a majority")),
        MoveCause::Stopping => ("stopping", format!("{from} is stopping")),
        MoveCause::Drained => ("drained", format!("{from} is drained")),
        MoveCause::Ejected => ("ejected", format!("calls fail on {from}")),
        MoveCause::NoWorker => ("no-worker", format!("{from} has no worker for it")),
        MoveCause::Pinned => ("pinned", "pinned by an operator".into()),
        MoveCause::Released => ("released", "released by an operator".into()),
        MoveCause::Failed => ("failed", format!("an event kept failing on {from}")),
        MoveCause::Unable => ("unable", format!("{from} cannot call the handler")),
    }
}

fn operation(shown: &mut TimelineEntry, Changed { kind, subject, principal, reason }: &Changed, times: u32) -> String {
    shown.segments.extend(subject.segment.map(|segment| segment.0));
    (shown.node, shown.cause) = (subject.member.clone(), Some(kind_word(*kind).into()));
    let parts = [
        Some(format!("operation {}", kind_word(*kind))),
        subject.processor.as_ref().filter(|_| kind.is_of_context()).map(|name| format!("context {name}")),
        subject.segment.map(|segment| format!("segment {segment}")),
        subject.position.map(|position| format!("position {position}")),
        subject.member.as_ref().map(|name| format!("node {name}")),
        (times > 1).then(|| format!("{times} times")),
        principal.as_ref().map(|principal| format!("by {}", principal.0)),
    ];
    shown.reason.clone_from(reason);
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}
