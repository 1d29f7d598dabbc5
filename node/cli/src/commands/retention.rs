//! `evener context retain`, `evener context confirm-expiry` and `evener cluster reset-time`

use evener::{
    engine::{ConfirmExpiry, ConfirmedExpiry, ResetTime, Retain, Retention, TimeReset},
    error::ApiError,
};
use evener_core::membership::clocks::LOG_AHEAD_MAX;

use super::{
    Server,
    args::{check_unchanged, confirm, name},
    output::{some, span},
};

/// Set the period after which the events of a context are erased
///
/// The period begins when an event is recorded. Expired events are kept while a processor has not handled them.
#[derive(Debug, clap::Args)]
pub(super) struct RetainArgs {
    /// Name of the context
    #[arg(value_parser = name())]
    name: String,
    /// Retention period, such as 12h or 90d, or `forever`
    period: String,
    /// Also drop the stubs of expired events, which frees their space and forgets their ids, streams and tags
    #[arg(long)]
    drop_stubs: bool,
    /// Stop dropping stubs; without either flag, the context keeps its setting
    #[arg(long, conflicts_with = "drop_stubs")]
    keep_stubs: bool,
    #[command(flatten)]
    common: Common,
}

/// Confirm that events are as old as their recorded times say, so that they expire
///
/// The cluster counts only the time that it has measured itself. After a long shutdown or a restore, check the time and
/// the events that --dry-run shows, and then confirm them. This also ends the hold after `evener restore`.
#[derive(Debug, clap::Args)]
pub(super) struct ConfirmArgs {
    /// Name of the context [default: all that have a retention period]
    #[arg(value_parser = name())]
    name: Option<String>,
    #[command(flatten)]
    common: Common,
}

/// Set the log's time back to the clocks, after a wrong clock has left it ahead
///
/// Correct the clocks first. Existing events keep their recorded times. Those that lie in the future count as recorded
/// now when events are selected by time.
#[derive(Debug, clap::Args)]
pub(super) struct ResetTimeArgs {
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct Common {
    /// Do not ask for confirmation: required without a terminal, as in scripts
    #[arg(short, long)]
    yes: bool,
    /// Reason, recorded in the audit trail
    #[arg(long)]
    reason: Option<String>,
    /// Show the effect, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    server: Server,
}

impl Common {
    const fn asks(&self) -> bool {
        !self.yes && !self.dry_run
    }
}

impl RetainArgs {
    /// Runs the command.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let Self { name, period, drop_stubs, keep_stubs, common } = self;
        let send = |dry_run| {
            let mut request = Retain::new(&name, None);
            (request.period, request.reason, request.dry_run) = (period.clone(), common.reason.clone(), dry_run);
            (request.drop_stubs, request.keep_stubs) = (drop_stubs, keep_stubs);
            common.server.get("failed to set the retention period", request)
        };
        let effect =
            |it: &Retention, dry_run| retained(it, dry_run) + &dropping(it, if dry_run { "would be" } else { "are" });
        if common.asks() && period != Retain::FOREVER {
            confirm("retain", &effect(&send(true)?, true))?;
        }
        let retention = send(common.dry_run)?;
        common.server.format().show_done(&retention, || effect(&retention, common.dry_run) + "\n")
    }
}

/// Describes what a period that drops stubs loses beside the events.
fn dropping(retention: &Retention, verb: &str) -> String {
    if !retention.drop_stubs {
        return String::new();
    }
    let stubs = some(retention.erased_before.saturating_sub(retention.first), "earlier stub");
    format!(
        "\ntheir stubs and {stubs} {verb} dropped, and those of erased events once they expire\n\
         appends and conditions then forget those ids, streams and tags\n\
         reads by tag or type from position 0 then fail unless they skip erased events, which Axon and UmaDB cannot\n\
         snapshots at dropped events cannot be loaded\n\
         later backups cannot restore any context to a point more than half a period back"
    )
}

impl ConfirmArgs {
    /// Runs the command.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let (Self { name, common }, action) = (self, "failed to confirm the expiry");
        let mut request = ConfirmExpiry::default();
        (request.context, request.reason, request.dry_run) = (name, common.reason.clone(), true);
        let mut reply = common.server.get(action, request.clone())?;
        warn_if_off(&reply.time);
        if common.asks() && !reply.retention.is_empty() {
            confirm("confirm-expiry", &confirmed(&reply, true))?;
            // The time is bound below, but another period would let other events expire by it.
            let periods = |reply: &ConfirmedExpiry| {
                Vec::from_iter(reply.retention.iter().map(|it| (it.context.clone(), it.period.clone(), it.drop_stubs)))
            };
            check_unchanged(
                "confirm-expiry",
                &periods(&reply),
                &periods(&common.server.get(action, request.clone())?),
            )?;
        }
        if !common.dry_run {
            (request.time, request.dry_run) = (Some(reply.time), false);
            reply = common.server.get(action, request)?;
        }
        common.server.format().show_done(&reply, || confirmed(&reply, common.dry_run) + "\n")
    }
}

impl ResetTimeArgs {
    /// Runs the command.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let common = self.common;
        let send = |dry_run| {
            let mut request = ResetTime::default();
            (request.reason, request.dry_run) = (common.reason.clone(), dry_run);
            common.server.get("failed to reset the log's time", request)
        };
        let trial = send(true)?;
        warn_if_off(&trial.to);
        if common.asks() && trial.ahead {
            confirm("reset-time", &reset(&trial, true))?;
        }
        // If an answer is lost, the repeated request finds the time set back already.
        let reply = if common.dry_run || !trial.ahead { None } else { Some(send(false)?) };
        let reply = reply.filter(|reply| reply.ahead).unwrap_or(trial);
        common.server.format().show_done(&reply, || reset(&reply, common.dry_run) + "\n")
    }
}

/// Compares the cluster's time with this machine's, which may be the only independent clock.
fn warn_if_off(time: &str) {
    let Ok(time) = time.parse::<jiff::Timestamp>() else { return };
    let off = time.duration_since(jiff::Timestamp::now());
    if off.unsigned_abs() > LOG_AHEAD_MAX {
        let (by, side) = (span(off.unsigned_abs().as_secs()), if off.is_positive() { "ahead of" } else { "behind" });
        eprintln!("warning: the cluster's clocks are {by} {side} this machine's");
    }
}

fn retained(retention: &Retention, is_trial: bool) -> String {
    let (Retention { context, period, .. }, verb) = (retention, if is_trial { "would be" } else { "are" });
    if period == Retain::FOREVER {
        return format!("events of context {context} {verb} kept forever");
    }
    let hold = match retention.hold.as_deref() {
        None => String::new(),
        Some("clocks-disagree") => "; held until the voters' clocks agree".into(),
        Some(_) => format!("; held until you run `evener context confirm-expiry {context}`"),
    };
    let warning = "\nsnapshots expire too, and an aggregate that has lost an event loads only from a later snapshot";
    let (losses, warning) = (losses(retention), if is_trial { warning } else { "" });
    format!("events of context {context} {verb} erased after {period}; expired now: {losses}{hold}{warning}")
}

fn confirmed(ConfirmedExpiry { time, retention, .. }: &ConfirmedExpiry, is_trial: bool) -> String {
    if retention.is_empty() {
        return "no change: no context has a retention period".into();
    }
    let verb = if is_trial { "would lose" } else { "loses" };
    let line = |it: &Retention| format!("context {} ({}) {verb} {}", it.context, it.period, losses(it));
    format!("the cluster's time is {time}; {}", retention.iter().map(line).collect::<Vec<_>>().join("; "))
}

fn losses(retention: &Retention) -> String {
    let Retention { expired, expired_snapshots, last_expired, merged_into, waits_for, .. } = retention;
    let list = |words: &str, names: &[String]| (!names.is_empty()).then(|| format!(", {words} {}", names.join(", ")));
    let parts = [
        Some(some(*expired, "event")),
        last_expired.as_ref().map(|time| format!(" recorded up to {time}")),
        (*expired_snapshots > 0).then(|| format!(" and {}", some(*expired_snapshots, "snapshot"))),
        list("also in the merged context", merged_into),
        list("waiting for", waits_for),
    ];
    parts.into_iter().flatten().collect()
}

fn reset(TimeReset { ahead, from, to, events, .. }: &TimeReset, is_trial: bool) -> String {
    if !ahead {
        return "no change: the log's time is not ahead of the clocks".into();
    }
    let (verb, events) = (if is_trial { "would set" } else { "set" }, some(*events, "event"));
    format!(
        "{verb} the log's time back from {from} to {to}; selections by time then take {events} as recorded now\n\
         timers keep their due times; set those again that were set or have recurred by the wrong clock"
    )
}
