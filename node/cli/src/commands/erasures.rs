//! `evener erasures`

use evener::{
    engine::{Erasure, ListErasures, Retention},
    error::ApiError,
};

use super::{
    Server,
    output::{ago, count, maybe, some, table},
};

/// Lists the erasures and the retention periods.
pub(super) fn list(server: &Server) -> Result<(), ApiError> {
    let all = server.get_local("failed to list erasures", ListErasures::default())?;
    let erasure = |it: &Erasure| {
        let (when, who) = (maybe(it.recorded.as_deref().map(ago)), maybe(it.principal.as_ref()));
        [it.context.clone(), selected(it), count(it.events), progress(it), when, who, it.reason.clone()]
    };
    let retention = |it: &Retention| {
        let dropped = if it.drop_stubs { format!(", stubs dropped before {}", count(it.first)) } else { String::new() };
        let hold = it.hold.iter().map(|hold| format!("an operator ({hold})"));
        let waits_for: Vec<_> = hold.chain(it.waits_for.clone()).collect();
        [
            it.context.clone(),
            it.period.clone() + &dropped,
            count(it.erased_before),
            count(it.expired),
            waits_for.join(", "),
            count(it.live_processes),
        ]
    };
    server.format().show(&all, || {
        let columns = ["context", "target", "events", "stage", "when", "by", "reason"];
        let erasures = table(columns, all.erasures.iter().map(erasure));
        if all.retention.is_empty() {
            return erasures;
        }
        let columns = ["context", "retention", "erased before", "expired", "waits for", "live processes"];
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
