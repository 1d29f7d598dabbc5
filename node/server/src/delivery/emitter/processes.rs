//! Applies the [rules of processes](evener_core::effects::process) before and after each call of a process manager.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use evener_api::internal::OwnStream;
use evener_cluster::SearchPhase;
use evener_core::{
    command::{Command, Output},
    common::Position,
    effects::process::{self, END_TYPE, EmitOrigin},
    erasure::StorageChange,
    events::{Event, timer::Seen},
    processor::version::{AddedPhase, split},
    state::State,
};
use evener_store::events::{
    ReadError,
    effects::{Cause, Feed},
    process::{Found, Input, ProcessStream},
};

use super::{HandlingNode, cause_id};
use crate::{
    cloudevent,
    event::LogEvent,
    handler::{Delivery, Verdict},
    model::emit_to::MANAGER_EMITS_ELSEWHERE,
};

/// The wait after the node had no room for a search.
pub(super) const BUSY_WAIT: Duration = Duration::from_millis(100);

impl HandlingNode {
    /// Finds the state as of a delivery's event. Fails with its verdict if no handler is to get it.
    pub(super) async fn prepare_delivery(&self, delivery: &mut Delivery) -> Result<(), Verdict> {
        let Some(own) = delivery.emitted.own_stream.clone().filter(|_| !delivery.replaying) else { return Ok(()) };
        if !self.services.look(|state, _| state.can_have_manager(self.processor_id)) {
            return Err(Verdict::unable(MANAGER_EMITS_ELSEWHERE));
        }
        own.event.get_or_init(|| delivery.stored.clone());
        own.erased_through.get_or_init(|| self.services.look(|state, _| state.storage.last_and_hidden().1));
        let event = &delivery.stored.event;
        if self.has_manager() && !self.services.look(|state, _| self.names_type(state, &event.kind)) {
            if event.kind == END_TYPE {
                return Err(Verdict::Handled);
            } else if self.services.look(|state, _| self.is_echo(state, event)) {
                own.is_echo.store(true, Relaxed);
            }
        }
        let (stored, context) = (delivery.stored.clone(), self.context);
        let handler = (split(&self.processor).0, if self.component.is_empty() { "0" } else { &self.component });
        let timer =
            EmitOrigin::of(&stored.event).filter(|it| (it.processor, it.component) == handler).and_then(|it| it.timer);
        let timer = timer.map(|given| cloudevent::derived_id(&stored.event.source, given));
        let (hash, position) = (delivery.guard.sequence(), stored.position);
        let (feed, is_added, was_passed) = self.services.look(|state, _| {
            let was_passed = !delivery.is_set_aside && state.was_handled_before(self.processor_id, hash, position);
            (Feed::of(state, self.processor_id, context), self.is_added(state, delivery), was_passed)
        });
        let found = self.search(&own, move |stream| {
            let source = stream.events.source_of(context, &stored)?;
            let cause = Cause { source, position, id: cause_id(context, &stored.event) };
            let input = Input { feed: &feed, stored: &stored, cause, is_added, was_passed };
            let is_superseded = timer.map_or(Ok(false), |timer| stream.has_superseded(input, timer))?;
            Ok((is_superseded, stream.find(input)?))
        });
        match found.await? {
            (true, Found::State(as_of)) if !as_of.is_repeated => return Err(Verdict::Handled),
            (_, Found::State(as_of)) => own.as_of.set(as_of).expect("a delivery is prepared once"),
            (_, handled) => {
                if let (Found::End(end), false) = (handled, was_passed) {
                    self.end_timers(&own, end, position).await?;
                }
                // Process managers are not called in a replay, but the processor's other handlers are.
                delivery.replaying = true;
            }
        }
        Ok(())
    }

    /// Ends the timers of a process whose end was imported. A restored backup may have them.
    async fn end_timers(&self, own: &OwnStream, end: Position, cause: Position) -> Result<(), Verdict> {
        let context = self.emits_to();
        let cause = (context == self.context).then_some(cause);
        let (schedule, as_of) = self.services.look(|state, last| (state.timers.contexts.get(&context).cloned(), last));
        let Some(schedule) = schedule.filter(|it| it.count() > 0) else { return Ok(()) };
        let timers = self.search(own, move |stream| {
            let seen = |key: String| Some(Seen { record: schedule.get(&key)?.record, key, as_of });
            Ok(Vec::from_iter(stream.outliving(&schedule, end, cause)?.into_iter().filter_map(seen)))
        });
        let ended = self.services.cluster().end_timers(context, timers.await?).await;
        ended.map_err(|error| {
            Verdict::unable(format!("failed to cancel the timers of the process {}: {error}", own.name))
        })
    }

    /// Marks the events of a call that go to streams below the name of a manager, but are not its records.
    pub(super) fn mark_other_streams(&self, events: &mut [Event], cause: &LogEvent) {
        let name = split(&self.processor).0;
        let is_known =
            |state: &State, _| state.processors.get(&self.processor_id).is_some_and(|it| state.is_manager(it));
        if events.iter().any(|it| it.stream.as_deref().and_then(process::manager_of) == Some(name))
            && self.services.look(is_known)
        {
            let own = self.own_streams.as_ref().map(|all| all.of(cause));
            process::mark_others(events, name, own.as_ref().map(|own| own.name.as_str()));
        }
    }

    /// Adds to a verdict what follows from it for the process. Fails with another verdict.
    pub(super) async fn complete_verdict(
        &self,
        own: Arc<OwnStream>,
        position: Position,
        verdict: Verdict,
    ) -> Result<Verdict, Verdict> {
        let (as_of, events) = match (own.as_of.get(), verdict) {
            (Some(as_of), Verdict::Emitted { events }) if self.has_manager() => (*as_of, events),
            (_, verdict) => return Ok(verdict),
        };
        self.register().await?;
        let mut pending = None;
        let ends = !as_of.is_repeated && events.iter().any(|event| process::ends(event, &own.name));
        if ends {
            let context = self.emits_to();
            let schedule = self.services.look(|state, _| state.timers.contexts.get(&context).cloned());
            pending = Some(self.search(&own, move |stream| stream.pending(&schedule.unwrap_or_default())).await?);
        }
        let mut output = Output { events, timers: self.timers.take(position) };
        if ends {
            // The end turns these changes into cancellations.
            self.check_timer_keys(&output.timers)?;
        }
        as_of.complete(&mut output, &own.name, position, pending);
        if output.timers.iter().any(|change| change.set.is_some()) {
            self.services.look(|state, _| self.check_receives_timers(state))?;
        }
        // A timer that a later event has cancelled could fire before that event is handled again.
        if as_of.to.is_some() && !ends && !output.timers.is_empty() {
            let feed = self.services.look(|state, _| Feed::of(state, self.processor_id, self.context));
            let cause = (position, as_of.to.filter(|_| as_of.is_repeated));
            let keys = output.timers.iter().map(|change| change.key.clone()).collect();
            let overtaken = self.search(&own, move |stream| stream.changed_after(&feed, cause, keys)).await?;
            output.timers.retain(|change| !overtaken.contains(&change.key));
        }
        let is_ended = self.is_ended_by_erasure(&own, as_of.from).await?;
        // The erasure may have searched for the event's records already.
        if own.event.get().is_some_and(|event| !event.is_erased() && event.stub().is_some()) {
            return Ok(Verdict::Handled);
        } else if is_ended {
            let cause = "an erasure has ended the process during the call".into();
            return Err(Verdict::Unable { cause, after: Some(BUSY_WAIT) });
        }
        Ok(if output == Output::default() { Verdict::Handled } else { self.timers.verdict(position, output) })
    }

    /// Returns whether an erasure has ended the process whose state begins at a position, so that the output of a
    /// call may repeat erased data.
    async fn is_ended_by_erasure(&self, own: &OwnStream, from: Position) -> Result<bool, Verdict> {
        let (last, _) = self.services.look(|state, _| state.storage.last_and_hidden());
        if own.erased_through.get().is_none_or(|known| last <= *known) {
            return Ok(false);
        }
        self.search(own, move |stream| Ok(stream.last_end(None)?.is_some_and(|end| end.position >= from))).await
    }

    /// Stalls a manager that would never get the events of its timers.
    fn check_receives_timers(&self, state: &State) -> Result<(), Verdict> {
        if state.receives_own_timers(self.processor_id) {
            return Ok(());
        }
        let [read, target] = [self.context, state.emits_to(self.processor_id)].map(|id| state.context_name(id));
        Err(Verdict::unable(format!(
            "the process manager would miss its timers, which are in the context {target}: add that to the sources of \
             {read} with `evener context merge`"
        )))
    }

    /// Makes the log know the manager before it has any record of it.
    async fn register(&self) -> Result<(), Verdict> {
        let news = self.services.look(|state, _| state.manager_news(state.processors.get(&self.processor_id)?, true));
        if let Some(change) = news {
            let command = Command::Storage(StorageChange::Live(change));
            let failed = |error| Verdict::unable(format!("failed to register the process manager: {error}"));
            self.services.cluster().propose(command).await.map_err(failed)?;
        }
        Ok(())
    }

    fn has_manager(&self) -> bool {
        let is_known =
            |state: &State, _| state.processors.get(&self.processor_id).is_some_and(|it| state.is_manager(it));
        self.runner.has_manager().unwrap_or_else(|| self.services.look(is_known))
    }

    fn names_type(&self, state: &State, kind: &String) -> bool {
        let mut criteria =
            state.processors.get(&self.processor_id).into_iter().flat_map(|it| &it.definition.criteria.0);
        criteria.any(|item| item.types.contains(kind))
    }

    /// Returns whether an event is one of the manager's own records, or another manager's record about those.
    fn is_echo(&self, state: &State, event: &Event) -> bool {
        let Some((EmitOrigin { processor, .. }, stream)) = EmitOrigin::of_record(event).zip(event.stream.as_deref())
        else {
            return false;
        };
        let name = split(&self.processor).0;
        process::derives_from(stream, &process::prefix(name, &self.component))
            && (processor == name || state.processes.values().any(|it| it.managers.contains_key(processor)))
    }

    /// Returns whether a promotion delivers an event out of order. Such events must see each other's records.
    fn is_added(&self, state: &State, delivery: &Delivery) -> bool {
        state.added.get(&self.processor_id).is_some_and(|added| {
            matches!(added.phase, AddedPhase::Delivered(generation, _) if generation == delivery.generation)
                && added.contains(delivery.guard.sequence(), delivery.stored.position, &delivery.stored.event)
        })
    }

    async fn search<R: Send + 'static>(
        &self,
        own: &OwnStream,
        search: impl FnOnce(ProcessStream<'_>) -> Result<R, ReadError> + Send + 'static,
    ) -> Result<R, Verdict> {
        let (context, name, last) = (self.emits_to(), own.name.clone(), self.services.look(|_, last| last));
        let failed =
            |error: &dyn std::fmt::Display| format!("failed to find the state in the stream {}: {error}", own.name);
        // The index follows the state.
        let is_indexed = self.services.applied().wait_for(|applied| applied.index >= last).await.is_ok();
        if !is_indexed {
            return Err(Verdict::unable(failed(&"the node is stopping")));
        }
        let cluster = self.services.cluster();
        match cluster
            .search(SearchPhase::Continue, move |events| search(ProcessStream { events, context, name: &name }))
            .await
        {
            // It concerns one sequence, so the segment must not wait.
            Ok(found) => found.map_err(|error| Verdict::retry(failed(&error))),
            Err(error) => Err(Verdict::Unable { cause: failed(&error), after: Some(BUSY_WAIT) }),
        }
    }
}
