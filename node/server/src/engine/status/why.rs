//! Explains who owns the segments of a processor, what they wait for, and what to do.

use evener_api::internal::Answer;
use evener_core::status::health::{EVENTS_NAMED_MAX, Explained, SegmentFacts, Wait};

use super::facts;
use crate::{
    api::{Ask, Explain, Explanation, Segment, ask},
    codes,
    engine::{applications, change::added, local::Engine, processors::lag},
    error::ApiError,
};

impl Answer<Explain> for Engine {
    async fn answer(&self, Explain { name, segment: only, .. }: &Explain) -> Result<Vec<Explanation>, ApiError> {
        let (mut all, segments) = (Vec::<Explanation>::new(), waits(self, name).await?.into_iter());
        for (segment, Explained { waits_for, remedy, last_resort }) in
            segments.filter(|(it, ..)| only.as_ref().is_none_or(|id| id.parse() == Ok(it.id)))
        {
            let (state, detail) = (segment.state, segment.reason);
            let named = || all.iter().filter(|it| it.last_resort.is_some()).count();
            let last_resort = last_resort.filter(|_| named() < EVENTS_NAMED_MAX);
            // A command may name its segment, and then helps no other.
            let is_alike = |it: &Explanation| {
                (&it.state, &it.waits_for, it.detail.is_some()) == (&state, &waits_for, detail.is_some())
                    && (&it.remedy, &it.last_resort) == (&remedy, &last_resort)
            };
            let at = all.iter().position(is_alike).unwrap_or(all.len());
            if at == all.len() {
                all.push(Explanation { state, waits_for, detail, remedy, last_resort, ..Explanation::default() });
            }
            let Explanation { segments, owners, lag_events, set_aside, state, display_state, .. } = &mut all[at];
            lag::add_set_aside(set_aside, segment.set_aside);
            *display_state = lag::display_state(*state, set_aside.sequences);
            segments.push(segment.id);
            owners.extend(segment.owner.filter(|owner| !owners.contains(owner)));
            owners.sort();
            *lag_events += segment.lag_events;
        }
        if let (Some(id), []) = (only, &all[..]) {
            let error = ApiError::new(&codes::BAD_QUERY, format!("processor {name} has no segment {id}"));
            return Err(error.hint("omit the segment to see all of them"));
        }
        all.sort_by_key(|explanation| (explanation.remedy.is_none(), explanation.detail.is_none()));
        Ok(all)
    }
}

/// Returns each segment with what it waits for, and the command that helps.
async fn waits(engine: &Engine, name: &str) -> Result<Vec<(Segment, Explained)>, ApiError> {
    let thresholds = engine.monitor().thresholds();
    if let Some((reported, shown)) = applications::processor(engine, name).await {
        let explained = shown.segments.into_iter().map(|it| (applications::explain(&reported, &it, &thresholds), it));
        return Ok(explained.map(|((explained, _), segment)| (segment, explained)).collect());
    }
    let processor = ask::Processor(name.to_owned()).send(engine).await?;
    let facts = facts::of_processor(engine, &processor, &engine.reported_by_owners(Some(name)).await);
    let version = engine.cluster().state().processor(name).map(|it| it.definition.name.clone());
    let undecided = added::undecided(engine).await.into_iter().find(|it| Some(it) == version.as_ref());
    let busy_key = processor.limit.as_ref().and_then(|limit| limit.key.clone());
    let explain = |(mut segment, known): (Segment, &SegmentFacts)| {
        let mut explained = facts.advise(known, segment.set_aside.sequences, segment.set_aside.dead, &thresholds);
        if let Some(version) = &undecided {
            explained.advise_on_added_events(version, &thresholds);
        }
        if let Some(key) = busy_key.as_ref().filter(|_| matches!(known.wait, Wait::Handler | Wait::Replay)) {
            segment.reason.get_or_insert_with(|| format!("the busy key is {key:?}"));
        }
        segment.reason.take_if(|_| matches!(known.wait, Wait::Owner(_)));
        (segment, explained)
    };
    Ok(processor.segments.into_iter().zip(&facts.segments).map(explain).collect())
}
