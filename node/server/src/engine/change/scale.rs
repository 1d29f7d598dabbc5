//! Who chooses the segments of a processor: the cluster, or an operator.

use evener_core::{
    command::{self, Invalid, Preview, RefusalReason},
    common::FeatureLevel,
    processor::{Processor, scale::Scale},
    state::State,
};

use super::{Done, perform};
use crate::{api::Change, codes, engine::local::Engine, error::ApiError};

/// Leaves the segments of a processor to the cluster.
pub(super) async fn make_automatic(engine: &Engine, name: String, change: &Change) -> Result<Done, ApiError> {
    engine.wait_for_level(FeatureLevel::SAFE_DEFAULTS, "has no automatic processors").await?;
    let verb = if change.dry_run { "would be" } else { "is" };
    let note = format!("{name} {verb} automatic: its segments follow its nodes and workers");
    // Operations are remembered without their arguments, so only the reason tells this one from new bounds.
    let reason = change.reason.clone().or_else(|| Some("made automatic".to_owned()));
    let (command, change) = (command::Change::Scale(name, Some(Scale::AUTOMATIC)), Change { reason, ..change.clone() });
    let done = perform(engine, command, None, Preview::default(), &change).await?;
    let note = (done.changed != Some(0)).then_some(note);
    Ok(done.noting(note.as_deref()))
}

/// Returns the numbers of segments between which a processor is scaled. If one is left out, the processor keeps it; the
/// lowest is 1 at first.
pub(super) async fn bounds(
    engine: &Engine,
    name: &str,
    min: Option<u32>,
    max: Option<u32>,
) -> Result<Option<Scale>, ApiError> {
    if min.is_none() && max.is_none() {
        return Ok(None);
    }
    engine.cluster().barrier().await.map_err(|error| engine.api_error(error))?;
    let state = engine.cluster().state();
    let known = state.processor(name).and_then(Processor::bounds);
    let Some(max) = max.or(known.map(|known| known.max)) else {
        let why = "`min` needs `max`, the maximum number of segments; without both, the processor is not scaled";
        return Err(ApiError::new(&codes::INVALID_CHANGE, why));
    };
    let min = min.or(known.map(|known| known.min)).unwrap_or(1);
    let bounds = Scale { min, max };
    // The log would take these invalid bounds for the switch to automatic.
    if bounds == Scale::AUTOMATIC {
        return Err(RefusalReason::Invalid(Invalid::Scale { min, wanted: max, max: state.limits.segments_max }).into());
    }
    Ok(Some(bounds))
}

/// Returns the note for a change after which a processor is no longer automatic.
pub(super) fn ends_automatic(state: &State, command: &command::Change, is_dry_run: bool) -> Option<String> {
    use command::Change as To;
    let (name, keeps_segments) = match command {
        To::Split(name, _) | To::Merge(name, _) | To::Scale(name, None) => (name, true),
        To::Scale(name, Some(_)) => (name, false),
        To::Edit(name, edit) | To::EditKeeping(name, edit, _) if state.processor(name)?.is_made_serial_by(edit) => {
            (name, true)
        }
        _ => return None,
    };
    let (verb, keeps) =
        if is_dry_run { ("would no longer be", " and would keep") } else { ("is no longer", " and now keeps") };
    let keeps = if keeps_segments { format!("{keeps} its segments") } else { String::new() };
    let note = format!("{name} {verb} automatic{keeps} (`evener processor scale {name} --auto` switches back)");
    state.processor(name)?.is_automatic().then_some(note)
}
