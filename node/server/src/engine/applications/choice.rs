//! Finds the [host](evener_core::membership::host) among the nodes that have a session and are not draining.

use evener_core::{
    common::{NodeId, SessionId},
    membership::host::{self, HostStatus},
};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::Host;
use crate::engine::{
    gateway::Claim,
    local::{ANSWER_WAIT, Engine},
};

/// Sessions with their nodes, the oldest first.
type Sessions = Vec<(SessionId, NodeId)>;

/// Withdraws a candidacy that has not succeeded, also if the attempt is cancelled.
struct Candidacy<'e>(&'e Mutex<Option<Claim>>);

impl Drop for Candidacy<'_> {
    fn drop(&mut self) {
        self.0.lock().take_if(|claim| !claim.is_confirmed);
    }
}

/// Returns the host, and makes this node the host if it should be. One call runs at a time.
pub(super) async fn choose(engine: &Engine) -> Option<Host> {
    let (gateway, (own, sessions)) = (engine.gateway(), sessions(engine)?);
    let is_listed = |session: SessionId| sessions.iter().any(|(listed, _)| *listed == session);
    gateway.claim.lock().take_if(|claim| claim.session != own || !is_listed(own));
    gateway.host.lock().take_if(|(session, _)| !is_listed(*session));
    if gateway.claim.lock().is_some() {
        return Some(Host::Here);
    }
    if let Some((_, host)) = gateway.host.lock().clone() {
        return Some(host);
    }
    let host = ask(engine, own, &sessions).await?;
    if host != Host::Here {
        return Some(host);
    }
    *gateway.claim.lock() = Some(Claim { session: own, is_confirmed: false });
    let _candidacy = Candidacy(&gateway.claim);
    timeout(ANSWER_WAIT, engine.cluster().barrier()).await.ok()?.ok()?;
    let (_, latest) = self::sessions(engine).filter(|(session, _)| *session == own)?;
    let host = ask(engine, own, &latest).await?;
    // Others must never see it free in between.
    gateway.claim.lock().iter_mut().for_each(|claim| claim.is_confirmed = host == Host::Here);
    Some(host)
}

/// Returns this node's session, and those that may host.
fn sessions(engine: &Engine) -> Option<(SessionId, Sessions)> {
    let cluster = engine.cluster();
    let own = (*cluster.session().borrow())?;
    if cluster.leadership().borrow().lasting_no_decision().is_some() {
        return None;
    }
    let mut sessions: Sessions = cluster.with_state(|state, _| {
        // A node that has just started may still see its previous session.
        state.sessions.get(&cluster.me()).filter(|it| it.session == own)?;
        Some(state.sessions.values().filter(|it| !it.draining).map(|it| (it.session, it.node)).collect())
    })?;
    sessions.sort_unstable();
    Some((own, sessions))
}

/// Asks the nodes for their status, and remembers a host among them.
async fn ask(engine: &Engine, own: SessionId, sessions: &Sessions) -> Option<Host> {
    let answers = sessions.iter().map(async |&(session, node)| {
        if session == own {
            return (HostStatus::Free, Host::Here);
        }
        let Some(report) = engine.fresh_status(node).await else { return (HostStatus::Silent, Host::Unknown) };
        let Some(address) = report.details.gateway.address.clone() else {
            return (HostStatus::Unfit, Host::Unknown);
        };
        let status = match report.details.gateway.claim.filter(|claim| claim.session == session) {
            Some(Claim { is_confirmed: true, .. }) => HostStatus::Host,
            Some(_) => HostStatus::Candidate,
            None => HostStatus::Free,
        };
        (status, Host::Other { node: engine.cluster().state().name_of(node), address })
    });
    let answers: Vec<_> = sessions.iter().map(|(session, _)| *session).zip(join_all(answers).await).collect();
    let chosen = host::choose(&Vec::from_iter(answers.iter().map(|(session, (status, _))| (*session, *status))))?;
    let (_, (status, host)) = answers.into_iter().find(|(session, _)| *session == chosen)?;
    if status == HostStatus::Host {
        *engine.gateway().host.lock() = Some((chosen, host.clone()));
    }
    Some(host)
}
