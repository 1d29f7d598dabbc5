//! What the dry run of a change names as lost or missing. A reset counts its events itself.

use evener_core::{
    command::{Change, DeadLetterChange},
    common::{ContextId, Position, plural::some},
    events::context,
    processor::{
        Definition, Processor, Start,
        dead_letter::{DeadLetterEdit, SetAside},
        version::split,
    },
    state::State,
};

/// The consequence of giving up events in a context with a retention period.
pub(super) const EXPIRY: &str = "retention would stop waiting for these events, and erase those that have expired";

/// Returns what would be lost or missing after a change.
pub(super) fn of(state: &State, change: &Change) -> Vec<String> {
    let loss = match change {
        Change::DeleteContext(name) => return of_context(state, context::of(name)),
        Change::MergeContexts(name, sources) => return of_merge(state, name, sources),
        Change::Create(definition) => return of_creation(state, definition),
        Change::Delete(name) => state.processor(name).map(|processor| of_processor(state, processor)),
        Change::Promote(name, _) => state.processor(split(name).0).filter(|it| it.failed_events() > 0).map(|present| {
            format!("the present version would stop with {} set aside", some(present.failed_events(), "event"))
        }),
        Change::EditKeeping(name, edit, kept) => {
            let edit = state.processor(name).and_then(|it| kept.complete(edit, &it.definition).ok());
            return of(state, &Change::Edit(name.clone(), edit.unwrap_or_default()));
        }
        Change::Edit(name, edit) => {
            let differs =
                state.processor(name).zip(edit.criteria.as_ref()).filter(|(it, new)| it.definition.criteria != **new);
            differs
                .map(|_| "it would miss the events that no longer match, and those it has passed that match now".into())
        }
        Change::EditDeadLetter(name, edit) => state.processor(name).and_then(|processor| of_edit(processor, edit)),
        Change::DeadLetters(name, which, change @ (DeadLetterChange::Drop | DeadLetterChange::Skip)) => {
            let all = state.processor(name).into_iter().flat_map(|processor| &processor.set_aside);
            let edits = |aside: &SetAside| {
                aside
                    .dead_letters
                    .edited()
                    .filter(|at| *change == DeadLetterChange::Drop || *at == aside.first().position)
                    .count()
            };
            let edits: usize = all.filter(|(key, aside)| which.includes(key, aside)).map(|(_, it)| edits(it)).sum();
            (edits > 0).then(|| format!("{} would be discarded", some(edits as u64, "edited payload")))
        }
        Change::SetLimits(_) | Change::SetLimit(..) => {
            let limits = state.limits_after(change).unwrap_or(state.limits);
            let surplus = (state.operations.len() as u64).saturating_sub(limits.operations_max.into());
            (surplus > 0).then(|| {
                format!("{} would be forgotten, and take effect again if repeated", some(surplus, "operation"))
            })
        }
        _ => None,
    };
    let releases = match change {
        Change::Delete(name) => state.processor(name).filter(|it| it.dead_letters > 0 || behind(state, it) > 0),
        Change::DeadLetters(name, _, DeadLetterChange::Drop | DeadLetterChange::Skip) => state.processor(name),
        _ => None,
    };
    let expiry = releases.filter(|processor| is_retained(state, processor)).map(|_| EXPIRY.into());
    loss.into_iter().chain(expiry).collect()
}

/// Returns whether a retention period waits for a processor.
pub(super) fn is_retained(state: &State, processor: &Processor) -> bool {
    let mut contexts = state.storage.retention.keys();
    !processor.role.is_released() && contexts.any(|it| state.has_events_of(processor.definition.context, *it))
}

fn behind(state: &State, processor: &Processor) -> u64 {
    state.head(processor.definition.context).0.saturating_sub(processor.pending_from().unwrap_or_default().0)
}

/// Returns what is lost with a context, beside its events and snapshots.
pub(in crate::engine) fn of_context(state: &State, id: ContextId) -> Vec<String> {
    let Some(known) = state.contexts.get(&id) else { return Vec::new() };
    let tokens = state.tokens_of(id).map(|(_, token)| match token.grant.contexts.len() {
        1 => format!("token {} would be revoked", token.name),
        _ => format!("token {} would lose its access to {}", token.name, known.name),
    });
    let period = state.storage.retention.get(&id).map(|_| "its retention period would be removed".to_owned());
    let sources = known.tracked.sources().map(|source| format!("the position of source {source} would be forgotten"));
    let merged = known.merges.first().map(|_| "its positions would be lost, but its sources keep their events".into());
    tokens.chain(period).chain(sources).chain(merged).collect()
}

fn of_merge(state: &State, name: &str, wanted: &[String]) -> Vec<String> {
    let Some(known) = state.contexts.get(&context::of(name)) else { return Vec::new() };
    let present = known.merges.iter().filter(|source| source.to.is_none()).map(|it| state.context_name(it.context));
    let removed = present.filter(|source| !wanted.contains(source));
    let removed = removed.map(|source| format!("later events of {source} would be missing from it"));
    let added = wanted.iter().filter_map(|source| {
        let id = context::of(source);
        let end = known.merges.iter().rfind(|it| it.context == id).map_or(Some(state.start(id)), |last| last.to)?;
        let missing = state.head(id).0.checked_sub(end.0).filter(|missing| *missing > 0)?;
        Some(format!("{} of {source} would be missing from it", some(missing, "earlier event")))
    });
    removed.chain(added).collect()
}

fn of_creation(state: &State, definition: &Definition) -> Vec<String> {
    let start = match definition.start {
        _ if state.defined(&definition.name).is_some() => return Vec::new(),
        Start::Beginning => Position(0),
        Start::Head => state.head(definition.context),
        Start::At(position) => position,
    };
    let earlier =
        (start > state.start(definition.context)).then(|| format!("it would miss the events before position {start}"));
    let has_erased = start < state.head(definition.context) && state.may_have_erased(definition.context);
    earlier.into_iter().chain(has_erased.then(|| "it would miss the payloads of any erased events".into())).collect()
}

fn of_processor(state: &State, processor: &Processor) -> String {
    let behind = behind(state, processor);
    let failed = processor.failed_events();
    let aside = (failed > 0).then(|| format!(" and {} set aside", some(failed, "event")));
    let behind = (behind > 0).then(|| format!(", and up to {} would stay unhandled", some(behind, "event")));
    format!("its progress{} would be discarded{}", aside.unwrap_or_default(), behind.unwrap_or_default())
}

fn of_edit(processor: &Processor, edit: &DeadLetterEdit) -> Option<String> {
    let aside = processor.set_aside.get(&edit.sequence)?;
    let position = edit.position.unwrap_or_else(|| aside.first().position);
    aside.dead_letters.edited().any(|at| at == position).then(|| "its earlier edit would be discarded".into())
}
