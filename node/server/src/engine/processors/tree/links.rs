//! Finds the cause and the direct effects of one event. A `causationid` links only events of one context.

use std::collections::BTreeSet;

use evener_core::{
    common::{ContextId, Position, ProcessorId},
    effects::process::EmitOrigin,
    events::{
        Event,
        causation::{self, CAUSATION},
    },
};
use evener_store::{
    Stored,
    events::{Query, ReadError},
};
use uuid::Uuid;

use super::{EventAddress, Search, text_of};
use crate::{
    delivery::{Cause, cause_id, identify_emitted, shown_id},
    engine::events::find_event::with_likely_source,
    event::LogEvent,
};

/// A processor that gets the events of a context.
pub(super) struct Reader {
    pub id: ProcessorId,
    /// That context, or one that merges it.
    pub context: ContextId,
    emits_to: ContextId,
    name: String,
    version: u32,
    components: Vec<String>,
}

/// Returns the keys under which the index lists the effects of an event: those that are emitted, and the others.
pub(super) fn keys(context: ContextId, event: &Event) -> [String; 2] {
    [cause_id(context, event).to_string(), serde_json::Value::from(shown_id(event)).to_string()]
}

impl Search<'_> {
    pub(super) fn readers(&self, context: ContextId) -> Vec<Reader> {
        let state = self.cluster.state();
        let readers =
            state.processors.values().filter(|it| state.sources_of(it.definition.context).any(|own| own == context));
        Vec::from_iter(readers.map(|it| {
            let (sequencing, name) = (&it.definition.sequencing, it.definition.name.clone());
            let components =
                sequencing.components().map(|(id, _)| sequencing.component_name(id).unwrap_or_default().into());
            let (context, emits_to) = (it.definition.context, state.emits_to(it.id));
            Reader { id: it.id, context, emits_to, name, version: it.version, components: components.collect() }
        }))
    }

    /// Returns the address of a context's event with an id. Among the sources of a merged one, its position decides.
    pub(super) fn find(
        &self,
        context: ContextId,
        id: Uuid,
        at: Option<Position>,
    ) -> Result<Option<EventAddress>, ReadError> {
        let (sources, mut found) = (Vec::from_iter(self.cluster.state().sources_of(context)), None);
        for own in sources {
            if let Some(Stored { position, .. }) = self.events.with_id(own, id)?
                && (found.is_none() || self.events.position_in(context, own, position)? == at)
            {
                found = Some((own, position));
            }
        }
        Ok(found)
    }

    pub(super) fn cause(&self, context: ContextId, stored: &Stored) -> Result<Option<EventAddress>, ReadError> {
        if let Some(handled) = self.handled_event(context, &stored.event)? {
            return Ok((!self.precedes_context((context, stored.position), handled.0)?).then_some(handled));
        }
        let Some(id) = causation::extension(&stored.event, CAUSATION) else { return Ok(None) };
        let near = Query { to: Some(stored.position), stream: stored.event.stream.as_deref(), ..Query::all(context) };
        let found = with_likely_source(self.events, near, &self.types, &text_of(id))?;
        Ok(found.iter().map(|it| it.position).filter(|at| *at <= stored.position).max().map(|at| (context, at)))
    }

    /// Returns the event for which a handler has emitted one to a context.
    fn handled_event(&self, context: ContextId, event: &Event) -> Result<Option<EventAddress>, ReadError> {
        let Some(origin) = EmitOrigin::of(event) else { return Ok(None) };
        if let Some(scope) = origin.scope {
            return self.find(scope.context, origin.cause, None);
        }
        let read = self.cluster.with_state(|state, _| {
            let mut versions = state.all_versions(origin.processor);
            versions.find(|it| state.emits_to(it.id) == context).map(|it| it.definition.context)
        });
        self.find(read.unwrap_or(context), origin.cause, origin.position)
    }

    /// Returns whether an event was stored before a context of this name was deleted, whose ids may be in use again.
    pub(super) fn precedes_context(
        &self,
        (own, position): EventAddress,
        context: ContextId,
    ) -> Result<bool, ReadError> {
        let deleted = self.cluster.state().deleted_at(context);
        Ok(position < deleted.map_or(Ok(Position(0)), |entry| self.events.position_at(own, entry))?)
    }

    /// Returns the processor that has emitted an event. A user's id may have the same form, but names no stored cause.
    pub(super) fn emitter(&self, context: ContextId, event: &Event) -> Result<Option<String>, ReadError> {
        let Some(origin) = EmitOrigin::of(event) else { return Ok(None) };
        let is_emitted =
            causation::has_source_of(&event.source, origin.processor) || self.handled_event(context, event)?.is_some();
        Ok(is_emitted.then(|| origin.processor.to_owned()))
    }

    /// Returns whether an event that the index lists under a key of `cause` is its effect. Contexts may share ids.
    pub(super) fn follows(&self, context: ContextId, event: &Event, cause: EventAddress) -> Result<bool, ReadError> {
        let is_near = context == cause.0 && causation::key(event).is_some();
        Ok(self.handled_event(context, event)?.map_or(is_near, |handled| handled == cause))
    }

    /// Returns the direct effects of an event: all of them, or at least `max`.
    pub(super) fn effects(
        &self,
        context: ContextId,
        stored: &Stored,
        max: usize,
    ) -> Result<Vec<EventAddress>, ReadError> {
        let ([emitted, named], readers) = (keys(context, &stored.event), self.readers(context));
        let targets = BTreeSet::from_iter(readers.iter().map(|it| it.emits_to).chain([context]));
        let mut listed = self.unindexed_effects(&readers, stored, max)?;
        for (target, key) in targets.into_iter().map(|target| (target, &emitted)).chain([(context, &named)]) {
            listed.extend(self.events.effects(target, key, max)?.into_iter().map(|position| (target, position)));
        }
        let mut effects = Vec::new();
        for (target, position) in listed.into_iter().filter(|(target, at)| *target != context || *at > stored.position)
        {
            if effects.len() < max
                && !self.precedes_context((target, position), context)?
                && let Some(effect) = self.events.get(target, position)?
                && self.follows(target, &effect.event, (context, stored.position))?
            {
                effects.push((effect.recorded, (target, position)));
            }
        }
        effects.sort_unstable();
        Ok(effects.into_iter().map(|(_, address)| address).collect())
    }

    /// Finds emitted events by their usual ids, because the index files of earlier releases have no causes.
    fn unindexed_effects(
        &self,
        readers: &[Reader],
        stored: &Stored,
        max: usize,
    ) -> Result<BTreeSet<EventAddress>, ReadError> {
        let (event, mut found) = (&LogEvent::from(stored.clone()), BTreeSet::new());
        for &Reader { context, emits_to, ref name, version, ref components, .. } in readers {
            for (component, prefix) in components.iter().flat_map(|it| [(it, ""), (it, "timer-")]) {
                for number in 0..max.saturating_sub(found.len()) {
                    let (mut emitted, cause) =
                        (Event::default(), Cause { processor: name, version, component, context, event });
                    identify_emitted(&mut emitted, &cause, format_args!("{prefix}{number}"));
                    let Some(effect) = self.events.with_id(emits_to, emitted.id)? else { break };
                    found.insert((emits_to, effect.position));
                }
            }
        }
        Ok(found)
    }
}
