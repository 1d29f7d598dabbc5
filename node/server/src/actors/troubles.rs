//! Keeps the log and the status board in step with what this node concludes about failures: see
//! [`evener_core::processor::blame`]. While nothing fails and no handler runs, this task sleeps.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use evener_api::internal::{LongCall, Suspicion, SuspicionKind};
use evener_core::{
    command::{Change, Command, DeadLetterChange, Observation, Operate, Selection, WorkerChange},
    common::{ProcessorId, SessionId, Timestamp},
    delivery::{circuit_breaker::Circuit, evidence::InLog},
    processor::{
        Processor,
        blame::{ANNOUNCED_MAX, HUNG_AFTER, Hung, Limiter, LongRunning, PlaceId, Trouble, is_crashing_place},
        dead_letter::SequenceKey,
    },
    segment_worker::EventNames,
    state::State,
};
use futures::future::{OptionFuture, join_all};
use tokio::time::sleep;

use crate::{
    delivery::{NodeServices, runners::Runners},
    event::LogEvent,
    runners::remote::Ejected,
};

/// The shortest time between two reviews, which bounds their cost if many calls fail.
const REVIEW_PAUSE: Duration = Duration::from_millis(20);
/// The time between two reviews while the events of a streak are undecided.
const REVIEW_EVERY: Duration = Duration::from_millis(250);
/// The time between two searches for hung calls while handlers run.
const SEARCH_EVERY: Duration = Duration::from_secs(1);

/// What follows from one review of all processors.
#[derive(Default)]
struct Review {
    /// The log's time.
    time: Timestamp,
    announcements: Vec<Command>,
    revived: Vec<(ProcessorId, String, SequenceKey)>,
    suspicions: Vec<(Suspicion, Option<LogEvent>)>,
    /// The places that are ejected or on trial, each with its processor and the name of its worker.
    ejected: BTreeSet<(String, Option<String>)>,
    /// The processors that have an outage.
    outages: BTreeSet<String>,
    /// Those that have one according to the timeline.
    logged_outages: BTreeSet<String>,
    /// Those whose services limit them.
    overloaded: BTreeSet<String>,
    is_unsettled: bool,
}

/// Runs until the node stops.
pub(crate) async fn run(services: Arc<NodeServices>, runners: Arc<Runners>) {
    report_crash(&services).await;
    let (mut changes, mut session, mut ejected) = (services.changes(), services.session(), BTreeSet::new());
    let (mut outages, mut overloaded) = (BTreeSet::new(), BTreeSet::new());
    let mut workers = runners.settings.remote.changes();
    loop {
        let (present, calls) = (*session.borrow_and_update(), services.handlers.watch().long_calls(HUNG_AFTER));
        let mut review = Review { time: services.log_time(), ..Review::default() };
        services.look(|state, _| {
            review.logged_outages = state.timeline.outages();
            services.retain_evidence(|id| state.processors.contains_key(id));
            for processor in state.processors.values() {
                review.add(&services, &runners, (state, processor), present, &calls);
            }
        });
        review.is_unsettled |= services.notes.retain_crashes(|id| !services.evidence(id).lock().has_succeeded());
        log_ejections(&std::mem::replace(&mut ejected, review.ejected.clone()), &review.ejected);
        log_outages(&std::mem::replace(&mut outages, review.outages.clone()), &review.outages);
        for processor in review.overloaded.difference(&std::mem::replace(&mut overloaded, review.overloaded.clone())) {
            tracing::info!(processor, "the handler's service is overloaded; pacing the calls");
        }
        services.board.set_suspicions(review.suspicions);
        // A command that fails is found missing by the next review.
        let has_proposed = !review.announcements.is_empty() || !review.revived.is_empty();
        join_all(review.announcements.into_iter().map(|command| services.propose(command))).await;
        join_all(review.revived.into_iter().map(|(id, name, sequence)| revive(&services, id, name, sequence))).await;
        sleep(REVIEW_PAUSE).await;
        let is_running = services.handlers.watch().is_running();
        let wait = (review.is_unsettled || has_proposed).then_some(REVIEW_EVERY).or(is_running.then_some(SEARCH_EVERY));
        tokio::select! {
            biased;
            () = services.concluded.notified() => {}
            changed = changes.changed() => if changed.is_err() { return },
            _ = session.changed() => {}
            Ok(()) = workers.changed() => {}
            Some(()) = OptionFuture::from(wait.map(sleep)) => {}
            () = services.handlers.watch().until_running(), if wait.is_none() => {}
        }
    }
}

/// Reports the calls that were in flight when the previous process ended. Coordinators wait for this.
async fn report_crash(services: &NodeServices) {
    if *services.is_crash_known.borrow() {
        return;
    }
    let crashes = services.notes.left();
    for (id, crash) in crashes.iter() {
        let processor = services.look(|state, _| state.processors.get(id).map(|it| state.address(it)));
        let (calls, position) = (crash.calls.len(), crash.calls.first().map(|call| call.first.0));
        tracing::warn!(processor, calls, position, "the previous process ended during calls; their events run alone");
        let command = Command::Workers(WorkerChange::Crash(services.me(), *id, crash.clone()));
        while services.propose(command.clone()).await.is_err() {
            sleep(REVIEW_EVERY).await;
        }
    }
    let has_others = services.look(|state, _| state.members.len() > 1);
    for (id, all) in services.notes.add_crash().iter().filter(|(_, all)| has_others && is_crashing_place(all)) {
        services.evidence(*id).lock().crashed(services.now(), u32::try_from(all.len()).unwrap_or(u32::MAX));
    }
    if !crashes.is_empty() {
        services.notes.clear();
    }
    services.is_crash_known.send_replace(true);
}

/// Retries a sequence that has died although its event was not at fault.
async fn revive(services: &NodeServices, id: ProcessorId, processor: String, sequence: SequenceKey) {
    let selection = Selection::Sequence(sequence.component, sequence.name.clone());
    let operate = Operate {
        operation: services.random_id(),
        principal: None,
        reason: Some("retried automatically: it died while other calls failed too".into()),
        change: Change::DeadLetters(processor, selection, DeadLetterChange::Retry),
    };
    if services.propose(Command::Operate(operate)).await.is_ok() {
        services.evidence(id).lock().revived(&sequence);
    }
}

fn log_ejections(before: &BTreeSet<(String, Option<String>)>, now: &BTreeSet<(String, Option<String>)>) {
    for (processor, worker) in now.difference(before) {
        if worker.is_some() {
            tracing::warn!(processor, worker, "every call fails in a worker; it is ejected until it passes a trial");
        } else {
            tracing::warn!(processor, "every call fails on this node; it is ejected until it passes a trial");
        }
    }
    for (processor, worker) in before.difference(now) {
        tracing::info!(processor, worker, "a failing place is not ejected any more");
    }
}

fn log_outages(before: &BTreeSet<String>, now: &BTreeSet<String>) {
    for processor in now.difference(before) {
        tracing::warn!(processor, "an outage: hardly any call succeeds on this node, so no attempt counts");
    }
    for processor in before.difference(now) {
        tracing::info!(processor, "the outage has ended on this node");
    }
}

impl Review {
    fn add(
        &mut self,
        services: &NodeServices,
        runners: &Runners,
        (state, processor): (&State, &Processor),
        session: Option<SessionId>,
        calls: &[LongCall],
    ) {
        let (id, me) = (processor.id, services.me());
        let troubles = state.troubles.get(&id);
        let mut trouble = self.weigh(services, runners, state, processor);
        trouble.hung = self.find_hung(services, runners, (state, processor), calls);
        let has_turn = troubles.is_some_and(|it| it.turns.first() == Some(&me));
        if let Some(turn) = services.turn_if_used(id) {
            // The turn ends here before the log can give it to another node.
            turn.state.send_if_modified(|(calls, is_given)| {
                trouble.wants_turn = *calls > 0;
                std::mem::replace(is_given, has_turn && *calls > 0) != *is_given
            });
        }
        let sees_outage = self.outages.contains(&processor.definition.name);
        let is_well = || services.evidence(id).lock().is_well(services.now());
        let outage_news =
            state.outage_news(id, self.logged_outages.contains(&processor.definition.name), sees_outage, is_well);
        if let Some((session, has_begun)) = session.zip(outage_news) {
            self.announcements.push(Command::Observed(me, session, Observation::Outage(id, has_begun)));
        }
        let known = troubles.and_then(|it| it.nodes.get(&me));
        if let Some(session) = session.filter(|_| *known.unwrap_or(&Trouble::default()) != trouble) {
            self.announcements.push(Command::Workers(WorkerChange::Trouble(me, session, id, trouble)));
        }
    }

    /// Reviews the evidence of a processor, and returns its conclusions.
    fn weigh(&mut self, services: &NodeServices, runners: &Runners, state: &State, processor: &Processor) -> Trouble {
        let (id, me, now, name) = (processor.id, services.me(), services.now(), &processor.definition.name);
        let (shared, remote, time) = (services.evidence(id), &runners.settings.remote, self.time);
        let mut evidence = shared.lock();
        let (addresses, workers) = remote.places(name);
        evidence.set_workers(now, &addresses);
        let log = InLog { state, processor, me, time };
        let revived = evidence.review(now, log, |place| log.has_other_place(place, &addresses));
        // The review has added the workers that other nodes have ejected.
        evidence.set_workers(now, &addresses);
        shared
            .retain_errors(|place| !evidence.is_clear(now) && (place == PlaceId::NODE || workers.contains_key(&place)));
        self.revived.extend(revived.into_iter().map(|sequence| (id, state.address(processor), sequence)));
        self.is_unsettled |= evidence.is_unsettled(now);

        let (mut excluded, mut on_trial) = (BTreeSet::new(), BTreeSet::new());
        for (place, circuit) in evidence.ejections(now) {
            let (worker, is_on_trial) = (workers.get(&place).cloned(), matches!(circuit, Circuit::HalfOpen(_)));
            if is_on_trial { &mut on_trial } else { &mut excluded }.insert(place);
            self.ejected.insert((name.clone(), worker.clone()));
            let kind = SuspicionKind::Place { worker, is_on_trial };
            if evidence.follows_exit(place) {
                let detail = Some("Its process has ended during its latest calls.".into());
                self.suspicions.push((Suspicion { processor: id.0, kind, detail }, None));
            } else {
                self.suspect(id, kind, shared.error(Some(place)));
            }
        }
        let reviewed = evidence.suspects_next_worker(now).then(|| workers.keys().copied().collect());
        remote.eject(name, Ejected { places: excluded, on_trial, reviewed });
        if let Some(is_outage) = evidence.sees_outage(now) {
            let kind = if is_outage { SuspicionKind::Outage } else { SuspicionKind::NoOutage };
            self.outages.extend(is_outage.then(|| name.clone()));
            self.suspect(id, kind, shared.error(None));
        }
        if let Some(limiter) = evidence.pressure.limiter(now) {
            self.overloaded.extend((limiter == Limiter::Service).then(|| name.clone()));
            self.suspect(id, SuspicionKind::Limited { is_declared: limiter == Limiter::Program }, None);
        }
        let mut trouble = evidence.trouble(now);
        let named = workers.into_iter().filter_map(|(place, name)| Some((place.instance()?, name)));
        trouble.names =
            named.filter(|(instance, _)| trouble.ejected_workers.contains(instance)).take(ANNOUNCED_MAX).collect();
        trouble
    }

    /// Returns the calls of an embedded processor that no deadline ends.
    fn find_hung(
        &mut self,
        services: &NodeServices,
        runners: &Runners,
        (state, processor): (&State, &Processor),
        calls: &[LongCall],
    ) -> Vec<Hung> {
        let (id, definition, mut found) = (processor.id, &processor.definition, Vec::new());
        let Some(runner) = runners.embedded.get(&definition.name) else { return found };
        let loans_from = state.troubles.get(&id).map(|it| it.loans_from).unwrap_or_default();
        for call in calls.iter().filter(|call| *call.processor == definition.name) {
            let LongCall { segment, epoch, is_batch, is_lent, .. } = *call;
            let Some(record) = processor.segments.get(&segment) else { continue };
            // A handler that blocks its thread goes on after it was cancelled.
            let is_current = if is_lent { epoch >= loans_from } else { record.claim.admits(services.me(), epoch) };
            let (edited, position) = (services.deadline(state, id, &**runner), call.event.position);
            let (deadline, is_deadline_new) = (edited.or(runner.deadline()), call.allowed != edited);
            let times = LongRunning { elapsed: call.elapsed, blocked: call.blocked, deadline, is_deadline_new };
            let Some(is_overdue) = times.is_overdue() else { continue };
            if !is_current || found.len() == ANNOUNCED_MAX {
                continue;
            }
            found.push(Hung { segment, epoch, position, is_batch, is_lent, is_overdue });
            let key = call.event.sequence(definition.sequencing.component_of(record.segment).1);
            let detail = format!("Its type is {}, and its key is {key:?}.", call.event.kind());
            let (segment, seconds) = (segment.0, call.elapsed.as_secs());
            let kind = SuspicionKind::Hung { segment, position: position.0, is_batch, seconds };
            self.suspect(id, kind, Some((detail, LogEvent::clone(&call.event))));
        }
        found
    }

    fn suspect(&mut self, id: ProcessorId, kind: SuspicionKind, detail: Option<(String, LogEvent)>) {
        let (detail, quoted) = detail.unzip();
        self.suspicions.push((Suspicion { processor: id.0, kind, detail }, quoted));
    }
}
