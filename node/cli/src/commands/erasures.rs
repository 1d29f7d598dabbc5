//! `evener erasures`

use std::collections::BTreeSet;

use evener::{
    ContextId, Criteria, Erased,
    client::{Client, Reading},
    engine::{Consistency, Erasure, Erasures, ListErasures, Read, Retention},
    error::ApiError,
    internal::ReadEvents,
};

use super::{
    Server, block_on,
    output::{Format, ago, count, maybe, some, table},
};

/// Lists the erasures and the retention periods. A table has only the latest erasures.
pub(super) fn list(server: &Server) -> Result<(), ApiError> {
    let mut all = server.get_local("failed to list erasures", ListErasures::default())?;
    if all.missing_before.is_some() && !matches!(server.format(), Format::Table) {
        block_on(add_older(server.client()?, &mut all))
            .map_err(|error| error.doing("failed to list older erasures"))?;
    }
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
        let older = if all.missing_before.is_some() { "for older erasures add -o json\n" } else { "" };
        let erasures = table(columns, all.erasures.iter().map(erasure)) + older;
        if all.retention.is_empty() {
            return erasures;
        }
        let columns = ["context", "retention", "erased before", "expired", "waits for", "live processes"];
        format!("{erasures}\n{}", table(columns, all.retention.iter().map(retention)))
    })
}

/// Adds the erasures that the cluster no longer lists, from their audit events.
async fn add_older(client: Client, all: &mut Erasures) -> Result<(), ApiError> {
    // The list is needed before a restore, when there may be no majority.
    let (criteria, consistency) = (Criteria::types(["evener.events-erased.v1"]), Consistency::Local);
    let read = Read { context: ContextId::SYSTEM, criteria, consistency, ..Read::default() };
    let events = Reading::new(client, ReadEvents::read(read)).erased(Erased::Stubs).all().await?.events;
    let audited = events.into_iter().map(|stored| {
        let mut erasure: Erasure = serde_json::from_slice(&stored.event.data).ok()?;
        (erasure.stage, erasure.recorded) = ("complete".into(), erasure.recorded.or(stored.event.time));
        Some(erasure)
    });
    let (audited, listed) = (Vec::from_iter(audited), BTreeSet::from_iter(all.erasures.iter().map(|it| it.operation)));
    let is_listed = |it: &Option<Erasure>| it.as_ref().is_some_and(|it| listed.contains(&it.operation));
    // Audit events that are appended together may be out of order, and those after the listed ones are newer.
    let has_requested = all.erasures.iter().any(|it| it.target != "retention");
    let Some(end) = audited.iter().rposition(is_listed).or((!has_requested).then_some(audited.len())) else {
        return Ok(());
    };
    let older = &audited[..audited.iter().position(is_listed).unwrap_or(end)];
    all.missing_before = older.iter().rposition(Option::is_none).and_then(|stub| {
        audited.get(stub + 1).and_then(Option::as_ref).map(|next| next.operation).or(all.missing_before)
    });
    let unlisted = audited.into_iter().take(end).flatten().filter(|it| !listed.contains(&it.operation));
    all.erasures.splice(..0, unlisted);
    Ok(())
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
