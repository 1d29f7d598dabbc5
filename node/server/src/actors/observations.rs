//! Tells the log what only this node can see, for the timeline: its workers, and why its previous session has ended.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use evener_core::{
    command::{Command, Observation, Silence, WorkerIdentity},
    common::{FeatureLevel, ProcessorId, SessionId},
};
use futures::future::{join, join_all};
use tokio::time::{Instant, sleep};

use crate::{delivery::NodeServices, runners::remote::RemoteWorkers};

/// The wait before workers are reported, so that one which only connects again leaves no records.
const SETTLE_WAIT: Duration = Duration::from_millis(250);

/// Runs until the node stops.
pub(super) async fn run(services: &NodeServices, remote: &RemoteWorkers) {
    join(report_sessions(services), report_workers(services, remote)).await;
}

async fn report_sessions(services: &NodeServices) {
    let (mut sessions, mut leadership) = (services.session(), services.cluster().leadership());
    let (mut news, mut known) = (services.notes.take_stop().map(Observation::WasStopped), None);
    let (mut since, mut voters) = (None, BTreeSet::new());
    loop {
        let session = *sessions.borrow_and_update();
        if let Some(lack) = leadership.borrow_and_update().no_decision.as_ref().filter(|it| it.lacks_majority()) {
            since.get_or_insert(lack.since);
            voters.extend(lack.unresponsive.iter().copied());
        } else if session.is_some() && session == known {
            (since, voters) = (None, BTreeSet::new());
        }
        if let Some(session) = session.filter(|session| known != Some(*session)) {
            *services.notes.session.lock() = Some(session);
            let lasted = since.take().map(|since: Instant| since.elapsed());
            // A leader that is elected meanwhile grants one more lease.
            let lasted = lasted.filter(|lasted| *lasted > 2 * services.cluster().lease());
            let voters = Vec::from_iter(std::mem::take(&mut voters));
            let silence = lasted.map(|lasted| Silence { lasted_ms: lasted.as_millis() as u64, voters });
            let resumed = known.replace(session).map(|_| Observation::Resumed(silence));
            report(services, session, resumed.or(news.take())).await;
        }
        let changed = tokio::select! {
            biased;
            changed = sessions.changed() => changed,
            changed = leadership.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

async fn report_workers(services: &NodeServices, remote: &RemoteWorkers) {
    let mut changes = services.changes();
    while !has_level(services) {
        if changes.changed().await.is_err() {
            return;
        }
    }
    let (mut sessions, mut connections) = (services.session(), remote.changes());
    let (mut told, mut told_in) = (BTreeMap::<(ProcessorId, u32), WorkerIdentity>::new(), None);
    loop {
        let session = *sessions.borrow_and_update();
        if let Some(session) = session {
            connections.mark_unchanged();
            let (connected, stopped) = remote.take_presence();
            let present = services.look(|state, _| {
                let with_id = |(name, worker): (String, WorkerIdentity)| {
                    Some(((state.defined(&name)?.id, worker.instance), worker))
                };
                BTreeMap::from_iter(connected.into_iter().filter_map(with_id))
            });
            let is_new_session = told_in.replace(session) != Some(session);
            let came = present.iter().filter(|(key, _)| is_new_session || !told.contains_key(key));
            let came = came.map(|((id, _), worker)| Observation::Connected(*id, worker.clone()));
            let gone = told.iter().filter(|(key, _)| !present.contains_key(key)).map(|((id, instance), worker)| {
                Observation::Disconnected(*id, worker.clone(), stopped.contains(instance))
            });
            let news: Vec<_> = gone.chain(came).collect();
            report(services, session, news).await;
            told = present;
        }
        let changed = tokio::select! {
            biased;
            changed = sessions.changed() => changed,
            changed = connections.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
        sleep(SETTLE_WAIT).await;
    }
}

/// Proposes observations. A proposal fails only if the session is about to end, and the timeline then lacks a record.
async fn report(services: &NodeServices, session: SessionId, all: impl IntoIterator<Item = Observation>) {
    if has_level(services) {
        let proposals: Vec<_> =
            all.into_iter().map(|what| services.propose(Command::Observed(services.me(), session, what))).collect();
        join_all(proposals).await;
    }
}

fn has_level(services: &NodeServices) -> bool {
    services.look(|state, _| state.level) >= FeatureLevel::SAFE_DEFAULTS
}
