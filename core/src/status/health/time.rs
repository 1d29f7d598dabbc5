//! Findings about time: retention that is held, overdue timers, and a log whose time is ahead.

use alloc::format;

use super::{Code, Facts, Finding, Thresholds, quoted, span};
use crate::{erasure::retention::Hold, membership::clocks::LOG_AHEAD_MAX};

pub(super) fn findings(facts: &Facts) -> impl Iterator<Item = Finding> {
    let ahead = (facts.log_ahead > LOG_AHEAD_MAX).then(|| {
        let message = format!(
            "New events are stamped {} ahead of the clocks. If the clocks are behind, correct them. If they are right, \
             one was ahead earlier: see what a reset of the log's time would do, then repeat it without --dry-run.",
            span(facts.log_ahead)
        );
        Finding::new(Code::LogTime, "cluster", message, "evener cluster reset-time --dry-run")
    });
    let stepped = facts.clock_step.map(|step| {
        let message = format!(
            "Timers are held, because the time has stepped forward by {}. If the clocks are wrong, correct them. If \
             the cluster was down for that long, resume them.",
            span(step)
        );
        Finding::new(Code::TimersHeld, "cluster", message, "evener timer resume --dry-run")
    });
    let kept = facts.kept_stubs.iter().map(|(context, stream)| {
        let message = "Events expire, but their stubs are kept from the start of the oldest live process on. \
                       Let the process manager end its processes. This command shows the oldest one.";
        let remedy = format!("evener read --context {} --stream {}", quoted(context), quoted(stream));
        Finding::new(Code::StubsKept, &format!("context/{context}"), message, remedy)
    });
    // Without a majority there are too few clocks to compare.
    let held = facts.held.iter().filter(|_| facts.trouble.is_none());
    held.map(|(context, hold)| of_hold(context, *hold)).chain(ahead).chain(stepped).chain(kept)
}

/// Returns the findings about timers that have not fired in time.
pub(super) fn timers<'f>(facts: &'f Facts, thresholds: &'f Thresholds) -> impl Iterator<Item = Finding> + 'f {
    let is_explained = facts.trouble.is_some() || facts.clock_step.is_some();
    let late = facts.overdue.iter().filter(move |(_, overdue)| !is_explained && *overdue > thresholds.lag_max);
    late.map(|(context, _)| {
        let (why, remedy) = match facts.has_paused_timers {
            true => (
                "Timers are paused, by an operator or by a restore. Repeat any erasures that the backup lacks, and \
                 then repeat this command without --dry-run.",
                "evener timer resume --dry-run".into(),
            ),
            false => (
                "If no other finding explains it, the leader's log has the reason.",
                format!("evener timer list --context {}", quoted(context)),
            ),
        };
        let message = format!("A timer has been due for more than {}. {why}", span(thresholds.lag_max));
        Finding::new(Code::TimersOverdue, &format!("context/{context}"), message, remedy)
    })
}

fn of_hold(context: &str, hold: Hold) -> Finding {
    let confirm = format!("evener context confirm-expiry {} --dry-run", quoted(context));
    let (message, remedy) = match hold {
        Hold::Restored => (
            "Nothing expires, because the cluster was restored from a backup. Export what you need or lengthen the \
             period. Then see what would expire, and repeat the command without --dry-run.",
            confirm,
        ),
        Hold::ClocksDisagree => (
            "Nothing expires, because no majority of the voters agrees on the time. Synchronize their clocks.",
            "sudo timedatectl set-ntp true".into(),
        ),
        Hold::Processes => (
            "Nothing expires, because too many live processes are older than the retention period \
             (spared_processes_max). Let the process managers end their processes.",
            "evener erasures".into(),
        ),
        Hold::Unconfirmed => (
            "By the clock, events are past their period, but the cluster has not measured that much time: it was down, \
             restored or upgraded, the period is new, or a clock is or was wrong. Repeat the command without \
             --dry-run only if it shows the right time and the right events.",
            confirm,
        ),
    };
    Finding::new(Code::RetentionHeld, &format!("context/{context}"), message, remedy)
}
