//! Adds the [`Scope`] of a cause to the ids of its effects.

use evener_core::{
    effects::process::{EmitOrigin, Scope},
    events::{Event, timer::TimerChange},
    state::State,
};
use evener_store::events::{
    ReadError,
    effects::{Feed, position_of},
};

use super::HandlingNode;
use crate::{cloudevent, event::LogEvent};

impl HandlingNode {
    /// Returns the events of a call with their final ids, and gives its timers theirs.
    pub(super) fn scoped(
        &self,
        mut events: Vec<Event>,
        timers: &mut [TimerChange],
        cause: &LogEvent,
    ) -> Result<Vec<Event>, ReadError> {
        let (reader, target) = (self.services.cluster().events(), self.emits_to());
        let has_moved = |state: &State| !state.read_before(self.processor_id).is_empty();
        let feed =
            self.services.look(|state, _| has_moved(state).then(|| Feed::of(state, self.processor_id, self.context)));
        if target == self.context && feed.is_none() {
            return Ok(events);
        }
        let context = reader.source_of(self.context, cause)?;
        let deleted = self.services.look(|state, _| state.deleted_at(context)).filter(|_| target != self.context);
        let scope = Scope { context, since: deleted.unwrap_or_default() };
        if deleted.is_none() && context == self.context && feed.is_none() {
            return Ok(events);
        }
        let of_timers = timers.iter_mut().flat_map(|change| &mut change.set).map(|timer| &mut timer.event);
        for event in events.iter_mut().chain(of_timers) {
            let needs_scope = deleted.is_some()
                || match (position_of(reader, target, event.id)?, &feed) {
                    (None, _) => context != self.context,
                    (Some(stored), Some(feed)) => feed.is_for_other(reader, stored, cause.position)?,
                    // The index files of version 0.3.0 find an effect only by its id.
                    (Some(_), None) => false,
                };
            if needs_scope {
                add(scope, event);
            }
        }
        Ok(events)
    }
}

fn add(scope: Scope, event: &mut Event) {
    let EmitOrigin { cause, number, .. } = EmitOrigin::of(event).expect("an emitted event has an id in this form");
    let handler = Vec::from_iter(event.given_id.iter().flat_map(|given| given.split('/').take(3))).join("/");
    let given = format!("{handler}/{cause}/{scope}/{number}");
    (event.id, event.given_id) = (cloudevent::derived_id(&event.source, &given), Some(given));
}
