//! The words for what actors are doing, in tables and on screens.

use evener::{
    engine::{CoordinatorStatus, LastError, NodeActors, SegmentWorker, TimelineEntry, WorkerState},
    internal::printable::printable,
};

use crate::text::{count, some, span};

/// Formats a number of events per second.
pub(crate) fn rate(per_second: f64) -> String {
    if per_second > 0.0 && per_second < 9.95 { format!("{per_second:.1}") } else { count(per_second.round() as u64) }
}

/// Formats a time that may be very short.
pub(crate) fn duration(ms: f64) -> String {
    match ms {
        ..0.995 => format!("{ms:.2} ms"),
        ..999.5 => format!("{ms:.0} ms"),
        ..9_950.0 => format!("{:.1} s", ms / 1_000.0),
        _ => span((ms / 1_000.0).round() as u64),
    }
}

/// Formats a wait that counts down.
fn wait(ms: u64) -> String {
    if ms < 9_950 { format!("{:.1} s", ms as f64 / 1_000.0) } else { span(ms.div_ceil(1_000)) }
}

/// Formats an error with its age.
fn error_text(LastError { text, age_ms, .. }: &LastError) -> String {
    let age = age_ms.filter(|ms| *ms >= 10_000).map(|ms| format!(" ({} ago)", span(ms / 1_000)));
    format!("{}{}", printable(text), age.unwrap_or_default())
}

/// Describes an entry of the timeline.
pub(crate) fn happened(TimelineEntry { text, reason, .. }: &TimelineEntry) -> String {
    printable(&reason.as_ref().map_or_else(|| text.clone(), |reason| format!("{text}: {reason}"))).into_owned()
}

/// Describes the event that a worker fails at or handles; empty if there is none.
pub(crate) fn doing(worker: &SegmentWorker) -> String {
    let event = |position: u64, key: &Option<String>| match key {
        Some(key) => format!("'{}' at {position}", printable(key)),
        None => format!("event {position}"),
    };
    let call = worker.current.as_ref().map(|call| {
        let attempt = if call.attempt > 1 { format!(", attempt {}", call.attempt) } else { String::new() };
        format!("{} for {}{attempt}", event(call.position, &call.key), duration(call.elapsed_ms as f64))
    });
    let failing = worker.failing.as_ref().filter(|_| worker.state != WorkerState::Hung).map(|it| {
        let next = match (it.retry_in_ms, &it.lent_to) {
            (None, _) => "needs an operator".into(),
            (Some(0), None) => "next now".into(),
            (Some(0), Some(node)) => format!("next now, on {node}"),
            (Some(ms), _) => format!("next in {}", wait(ms)),
        };
        format!("{}, {}, {next}", event(it.position, &it.key), some(it.attempts.into(), "failure"))
    });
    let moving = worker.moving_to.as_ref().map(|node| format!("to {node}"));
    // A failure may have happened in another worker than the one that has the segment now.
    let remote = worker.remote_worker.as_ref().map(|name| format!(" in worker {}", printable(name)));
    failing.or(moving).or_else(|| Some(call? + &remote.unwrap_or_default())).unwrap_or_default()
}

/// Something that needs attention.
pub(crate) struct Trouble {
    pub is_critical: bool,
    pub what: String,
    pub error: Option<String>,
}

/// Lists what needs attention, the worst first. Of a processor's segments in one state, only the first is described.
pub(crate) fn troubles(nodes: &[NodeActors]) -> Vec<Trouble> {
    let (mut all, mut outages) = (Vec::new(), Vec::new());
    let mut add = |is_critical, what: String, error: &Option<LastError>| {
        if all.iter().all(|it: &Trouble| it.what != what) {
            all.push(Trouble { is_critical, what, error: error.as_ref().map(error_text) });
        }
    };
    for NodeActors { node, state, coordinators, unowned, remote_workers, .. } in nodes {
        if WorkerState::Leaderless == state.as_str() {
            add(true, "the cluster has no leader, so no handler runs: see `evener doctor`".into(), &None);
        }
        for (it, ms) in remote_workers.iter().filter(|it| it.slow).filter_map(|it| Some((it, it.rates.duration_ms?))) {
            let (processor, worker) = (&it.processor, printable(&it.name));
            add(false, format!("{processor}: worker {worker} is slow, a call takes {}", duration(ms)), &None);
        }
        if matches!(state.as_str(), "down" | "unreachable") {
            add(true, format!("{node} is {state}"), &None);
        }
        for (processor, count) in unowned {
            add(true, format!("{processor} has {} without an owner", some(*count, "segment")), &None);
        }
        for CoordinatorStatus { processor, state, last_error, failing_workers, rates, slow, .. } in coordinators {
            match state.as_str() {
                "ejected" => add(true, format!("{processor} on {node}: ejected, because calls fail there"), last_error),
                "on-trial" => add(false, format!("{processor} on {node}: on trial after an ejection"), last_error),
                "outage" => add(true, format!("{processor} has an outage: no call succeeds"), last_error),
                _ => {}
            }
            outages.extend((state == "outage").then_some(processor));
            for worker in failing_workers {
                add(false, format!("{processor}: worker {} is hung or ejected", printable(worker)), last_error);
            }
            if let Some(ms) = rates.duration_ms.filter(|_| *slow) {
                add(false, format!("{processor} on {node}: slow, a call takes {}", duration(ms)), &None);
            }
        }
    }
    let workers = nodes
        .iter()
        .flat_map(|of| of.workers.iter().map(move |it| (of, it)))
        .filter(|(_, it)| it.state > WorkerState::Leaderless);
    let mut workers =
        Vec::from_iter(workers.filter(|(_, it)| it.severity != "ok" && !outages.contains(&&it.processor)));
    workers.sort_by_key(|(_, it)| (&it.processor, &it.state));
    for alike in workers.chunk_by(|(_, a), (_, b)| (&a.processor, &a.state) == (&b.processor, &b.state)) {
        let (NodeActors { node, .. }, it @ SegmentWorker { processor, segment, state, .. }) = alike[0];
        let more = if alike.len() > 1 { format!(" (+{})", alike.len() - 1) } else { String::new() };
        let what = format!("{processor}/{segment}{more} on {node}: {state} {}", doing(it));
        add(it.severity == "critical", what.trim_end().into(), &it.last_error);
    }
    all.sort_by_key(|it| !it.is_critical);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_and_times_have_few_digits() {
        assert_eq!([0.0, 0.25, 9.96, 1_234.5].map(rate), ["0", "0.2", "10", "1,235"]);
        assert_eq!([0.031, 12.4, 1_900.0, 45_000.0].map(duration), ["0.03 ms", "12 ms", "1.9 s", "45 s"]);
    }
}
