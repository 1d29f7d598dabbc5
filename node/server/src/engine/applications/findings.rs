//! Findings about applications' processors. They have the usual codes, but other remedies: the cluster cannot change a
//! token in an application's database.

use std::collections::{BTreeMap, BTreeSet};

use evener_core::{
    common::plural::some,
    status::health::{Code, Explained, Finding, Thresholds},
};

use crate::{
    api::{Processor, Segment, SegmentState},
    engine::gateway::{RefusedCall, ReportedProcessor},
};

/// Returns what a segment waits for, and the finding that this is, if any.
pub(in crate::engine) fn explain(
    of: &ReportedProcessor,
    segment: &Segment,
    thresholds: &Thresholds,
) -> (Explained, Option<Code>) {
    let run = |words: &str| Some(format!("evener {words} {}", of.name));
    if let Some((head, token)) = of.beyond_head {
        let text = format!(
            "a reset: the application had handled {token} events when the store had only {head}, as after a restore, \
             so it skips the new events at positions {head} to {}. Pause it. In its token store, either delete its \
             rows and clear its projection, or set each token's globalIndex to {}. Then resume it",
            token.saturating_sub(1),
            i128::from(head) - 1
        );
        let remedy = run(if segment.state == SegmentState::Paused { "processor resume" } else { "processor pause" });
        return (Explained { waits_for: text, remedy, last_resort: None }, Some(Code::TokenBeyondHead));
    }
    let last_resort =
        run("processor delete").filter(|_| segment.state == SegmentState::Unowned && of.instances.is_empty());
    let (text, remedy, code) = match segment.state {
        SegmentState::CaughtUp => ("new events", None, None),
        SegmentState::Replaying => ("the replay to finish", None, None),
        SegmentState::Moving => ("the next owner to take over", None, None),
        SegmentState::Paused => ("an operator to resume the processor", run("processor resume"), None),
        SegmentState::Stalled => (
            "the application to recover from an error. Fix the cause, which its log shows",
            run(if of.running == 0 && of.has_failed { "processor resume" } else { "processor show" }),
            Some(Code::Stalled),
        ),
        SegmentState::Unowned if of.instances.is_empty() => (
            "an instance of the application, and none is connected. Start one. Only if the processor is no longer \
             needed, remove it from the list",
            run("processor show"),
            // After a change of host, all are absent for a moment.
            (!of.is_absent).then_some(Code::Unowned),
        ),
        SegmentState::Unowned => (
            "an owner. Check the application's log for a failing handler; if the instances have no \
             free threads, start another one or merge segments",
            run("processor show"),
            Some(Code::Unowned),
        ),
        _ => ("the application to handle the waiting events", None, None),
    };
    let is_late = thresholds.reports(Code::Lagging)
        && segment.lag_seconds > thresholds.lag_max.as_secs_f64()
        && matches!(
            segment.state,
            SegmentState::Running | SegmentState::Moving | SegmentState::Paused | SegmentState::Unowned
        );
    let code = code.or(is_late.then_some(Code::Lagging));
    let remedy = remedy.or_else(|| run("processor show").filter(|_| is_late));
    (Explained { waits_for: text.into(), remedy, last_resort }, code)
}

/// Returns the findings about these processors and calls.
pub(in crate::engine) fn all_findings(
    processors: &[(ReportedProcessor, Processor)],
    calls: &BTreeSet<&RefusedCall>,
    thresholds: &Thresholds,
) -> Vec<Finding> {
    let found = processors.iter().flat_map(|(reported, shown)| of_processor(reported, shown, thresholds));
    found.chain(calls.iter().copied().map(of_call)).collect()
}

fn of_processor(reported: &ReportedProcessor, shown: &Processor, thresholds: &Thresholds) -> Vec<Finding> {
    let mut counts = BTreeMap::<_, usize>::new();
    for segment in &shown.segments {
        if let (explained, Some(code)) = explain(reported, segment, thresholds) {
            *counts.entry((code, explained)).or_default() += 1;
        }
    }
    let finding = |((code, explained), count): ((Code, Explained), usize)| {
        let Explained { waits_for: text, remedy, last_resort } = explained;
        let (all, verb) = (some(shown.segments.len() as u64, "segment"), if count == 1 { "is" } else { "are" });
        let late = if code == Code::Lagging { " behind by more than `health.lag_max`, and" } else { "" };
        let message = format!("{count} of {all} {verb}{late} waiting for {text}.");
        let subject = format!("processor/{}", shown.name);
        Finding { last_resort, ..Finding::new(code, &subject, message, remedy.unwrap_or_default()) }
    };
    counts.into_iter().map(finding).collect()
}

fn of_call(RefusedCall { application, call, why }: &RefusedCall) -> Finding {
    let name = if application.is_empty() { "unnamed" } else { application };
    let message = format!(
        "Application {name} has called {call}: {why}. Change the application, which may report itself as healthy \
         all the same. This finding ends ten minutes after the last such call."
    );
    let [subject, message] = [format!("application/{name}"), message].map(|text| text.replace(char::is_control, " "));
    Finding::new(Code::CallRefused, &subject, message, "evener doctor")
}
