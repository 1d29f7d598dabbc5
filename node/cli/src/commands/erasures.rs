//! `evener erasures` and `evener context retain`

use evener::{
    engine::{Erasure, ListErasures, Retain, Retention},
    error::ApiError,
};

use super::{
    Server,
    args::{confirm, name},
    output::{ago, count, maybe, some, table},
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
    /// Do not ask for confirmation: required without a terminal, as in scripts
    #[arg(short, long)]
    yes: bool,
    /// Reason, recorded in the audit trail
    #[arg(long)]
    reason: Option<String>,
    /// Count the expired events, without setting the period
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    server: Server,
}

impl RetainArgs {
    /// Runs the command.
    pub(super) fn run(self) -> Result<(), ApiError> {
        let send = |dry_run| {
            let mut request = Retain::new(&self.name, None);
            (request.period, request.reason, request.dry_run) = (self.period.clone(), self.reason.clone(), dry_run);
            request.drop_stubs = self.drop_stubs;
            self.server.get("failed to set the retention period", request)
        };
        if !self.yes && !self.dry_run && self.period != Retain::FOREVER {
            confirm("retain", &effect(&send(true)?, "would be"))?;
        }
        let retention = send(self.dry_run)?;
        let verb = if self.dry_run { "would be" } else { "are" };
        self.server.format().show_done(&retention, || effect(&retention, verb) + "\n")
    }
}

/// Describes what a period that drops stubs loses beside the events.
fn dropping(retention: &Retention, verb: &str) -> String {
    if !retention.drop_stubs {
        return String::new();
    }
    let stubs = some(retention.erased_before.saturating_sub(retention.first), "existing stub");
    format!(
        "\ntheir stubs and {stubs} {verb} dropped: appends and conditions forget those ids, streams and tags, and \
         later backups cannot restore any context to a point more than half a period back"
    )
}

fn effect(retention @ Retention { context, period, expired, waits_for, .. }: &Retention, verb: &str) -> String {
    if period == Retain::FOREVER {
        return format!("events of context {context} {verb} kept forever");
    }
    let expired = some(*expired, "event");
    format!("events of context {context} {verb} erased after {period}; expired now: {expired}{}", waiting(waits_for))
        + &dropping(retention, verb)
}

/// Lists the erasures and the retention periods.
pub(super) fn list(server: &Server) -> Result<(), ApiError> {
    let all = server.get_local("failed to list erasures", ListErasures::default())?;
    let erasure = |it: &Erasure| {
        let (when, who) = (maybe(it.recorded.as_deref().map(ago)), maybe(it.principal.as_ref()));
        [it.context.clone(), selected(it), count(it.events), progress(it), when, who, it.reason.clone()]
    };
    let retention = |it: &Retention| {
        let dropped = if it.drop_stubs { format!(", stubs dropped before {}", count(it.first)) } else { String::new() };
        [
            it.context.clone(),
            it.period.clone() + &dropped,
            count(it.erased_before),
            count(it.expired),
            it.waits_for.join(", "),
        ]
    };
    server.format().show(&all, || {
        let columns = ["context", "target", "events", "stage", "when", "by", "reason"];
        let erasures = table(columns, all.erasures.iter().map(erasure));
        if all.retention.is_empty() {
            return erasures;
        }
        let columns = ["context", "retention", "erased before", "expired", "waits for"];
        format!("{erasures}\n{}", table(columns, all.retention.iter().map(retention)))
    })
}

/// Describes what an erasure has selected.
pub(super) fn selected(Erasure { target, value, .. }: &Erasure) -> String {
    value.as_ref().map_or_else(|| target.clone(), |value| format!("{target} {value}"))
}

/// Describes the stage of an erasure.
pub(super) fn progress(erasure: &Erasure) -> String {
    match erasure.chunks_left {
        0 => format!("{}{}", erasure.stage, waiting(&erasure.waits_for)),
        left => format!("{}, {} left", erasure.stage, some(left, "chunk")),
    }
}

fn waiting(names: &[String]) -> String {
    if names.is_empty() { String::new() } else { format!(", waiting for {}", names.join(", ")) }
}
