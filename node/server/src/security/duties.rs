//! The background work of a secure node: renewal, reporting its key, recovery, enrolments, and the roster's file.

use std::{path::Path, sync::Arc, time::Duration};

use evener_cluster::{Cluster, handshake::Authenticator};
use evener_core::{
    access::{ADMIN, AccessChange, AccessRefusal, Authority, Sha256},
    command::{Command, Outcome},
    common::{Incarnation, LogIndex, Timestamp},
};
use futures::{StreamExt, stream::FuturesUnordered};
use serde_json::{Value, json};
use tokio::{
    sync::mpsc,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    admin_token,
    credentials::Source,
    files,
    own_ca::OwnCa,
    peers::{Enrolment, PeerAuthenticator, Peers},
    requests::{Enrolled, NotEnrolled},
    roster::Roster,
};
use crate::text::describe::{access_refusal, refusal_reason, time_text};

/// The interval at which files and the roster are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long each step of an enrolment waits for a quorum.
const QUORUM_WAIT: Duration = Duration::from_secs(2);

/// The audit trail.
pub(crate) trait Audit: Sync {
    /// Appends an event of this kind.
    fn record(&self, kind: &str, data: Value) -> impl Future<Output = ()> + Send;
}

/// A secure node that has its certificate.
pub(crate) struct Duties {
    pub(super) peers: Arc<Peers>,
    /// The cluster's own CA, unless the operator has one.
    pub(crate) own_ca: Option<Arc<OwnCa>>,
    pub(super) incarnation: Incarnation,
    /// The operator's first admin token.
    pub(super) admin: Option<Sha256>,
    /// The invitation with which this process has enrolled.
    pub(super) invitation: Option<Sha256>,
    /// Renewal and the roster's refresh, which are needed while the node starts.
    pub(super) _tasks: [AbortOnDropHandle<()>; 2],
}

impl Duties {
    /// Returns the authentication for the peer port.
    pub(crate) fn authenticator(&self) -> Arc<dyn Authenticator> {
        Arc::new(PeerAuthenticator(self.peers.clone()))
    }

    /// Returns a function that reports whether plaintext peers are refused, and when the certificate and its CA expire.
    pub(crate) fn status(&self) -> impl Fn() -> (bool, [Option<Timestamp>; 2]) + Send + Sync + use<> {
        let peers = self.peers.clone();
        move || (peers.is_secure(), [Some(peers.credentials().expires), peers.credentials().ca_expires])
    }

    /// Waits until the log has a key of this node, and so an admin token, or until the node has stopped.
    pub(crate) fn registered(&self, cluster: Cluster) -> impl Future<Output = ()> + use<> {
        let (incarnation, stopped) = (self.incarnation, cluster.stopped());
        async move {
            let has_key = || cluster.state().access.keys.contains_key(&incarnation);
            cluster.until(|| has_key() || stopped.borrow().is_some()).await;
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self, cluster: Cluster, audit: impl Audit) {
        let (cluster, audit) = (&cluster, &audit);
        let reporting = async {
            let mut problem = Problem::new("failed to record this node's credentials; trying again");
            while !problem.note(self.establish(cluster).await) {
                sleep(CHECK_INTERVAL).await;
            }
            let mut rotation = Problem::new("failed to follow the rotation of the cluster's CA; trying again");
            loop {
                problem.note(self.pin(cluster).await.and(self.recover(cluster, audit).await));
                if let Some(ca) = &self.own_ca {
                    rotation.note(ca.follow().await);
                }
                sleep(CHECK_INTERVAL).await;
            }
        };
        futures::join!(self.answer_enrolments(cluster, audit), reporting, self.enforce_roster(cluster));
    }

    /// Gives the cluster its authority and first token, unless it has them.
    async fn establish(&self, cluster: &Cluster) -> Result<(), String> {
        // Other tasks report a missing quorum.
        while cluster.barrier().await.is_err() {
            sleep(CHECK_INTERVAL).await;
        }
        if cluster.state().access.authority.is_none() {
            let given = self.admin;
            let admin = self.on_disk(move |data| given.map_or_else(|| admin_token::propose(data), Ok)).await?;
            propose(cluster, AccessChange::Establish(self.peers.authority, admin)).await?;
        }
        // The state is current. After an accepted loss of entries, the roster's file may be ahead of it.
        self.peers.roster.lock().iter_mut().for_each(|roster| roster.index = LogIndex(0));
        self.authenticator().check_state(&cluster.state())?;
        let (roster, accepted) = (self.peers.roster(), cluster.state().access.token_named(ADMIN).map(|(hash, _)| hash));
        self.on_disk(move |data| admin_token::settle(data, accepted)).await?;
        self.on_disk(move |data| roster.map_or(Ok(()), |roster| roster.write(data))).await
    }

    async fn pin(&self, cluster: &Cluster) -> Result<(), String> {
        let (incarnation, key) = (self.incarnation, self.peers.credentials().key);
        // An enrolment without a quorum has not used up its invitation.
        let enrol = self.invitation.map(|invitation| AccessChange::Enrol { invitation, incarnation, key });
        for change in enrol.into_iter().chain([AccessChange::Pin(incarnation, key)]) {
            if cluster.state().check_access(&change) == Ok(true) {
                propose(cluster, change).await?;
            }
        }
        Ok(())
    }

    async fn recover(&self, cluster: &Cluster, audit: &impl Audit) -> Result<(), String> {
        let Some(hash) = self.on_disk(admin_token::pending_recovery).await? else { return Ok(()) };
        let change = AccessChange::RecoverAdmin(hash);
        if cluster.state().check_access(&change).is_ok() {
            propose(cluster, change).await?;
            audit.record("admin-token-recovered", json!({"name": ADMIN})).await;
        }
        self.on_disk(move |data| admin_token::finish_recovery(data, hash)).await
    }

    /// Answers enrolments concurrently, so that a stranger's delays no other. The limit on handshakes bounds them.
    async fn answer_enrolments(&self, cluster: &Cluster, audit: &impl Audit) {
        let ((queue, mut enrolments), mut running) = (mpsc::channel(1), FuturesUnordered::new());
        let _ = self.peers.enrolments.set(queue);
        loop {
            tokio::select! {
                Some(Enrolment { change, from, answer }) = enrolments.recv() => {
                    running.push(async move { _ = answer.send(self.enrol(cluster, audit, change, from).await) });
                }
                Some(()) = running.next() => {}
                else => return,
            }
        }
    }

    async fn enrol(
        &self,
        cluster: &Cluster,
        audit: &impl Audit,
        change: AccessChange,
        from: String,
    ) -> Result<Enrolled, NotEnrolled> {
        let refused = |refusal| NotEnrolled::Refused(access_refusal(refusal));
        let no_quorum = || NotEnrolled::Retry("its cluster has no quorum".into());
        let (Authority::Own(_), &AccessChange::Enrol { invitation, incarnation, .. }) = (self.peers.authority, &change)
        else {
            return Err(refused(AccessRefusal::NoOwnAuthority));
        };
        let has_quorum = matches!(timeout(QUORUM_WAIT, cluster.barrier()).await, Ok(Ok(_)));
        let now = cluster.log_time();
        // Checked before it is proposed, so that strangers add nothing to the log.
        let (checked, is_migrating) = cluster.with_state(|state, _| {
            let has_expired = state.access.invitations.get(&invitation).is_some_and(|it| it.expires <= now);
            let checked = match state.check_access(&change) {
                Ok(true) if has_expired => Err(AccessRefusal::UnknownInvitation),
                checked => checked,
            };
            (checked, !state.access.is_secure && state.has_member(incarnation))
        });
        match checked {
            Ok(_) if has_quorum => timeout(QUORUM_WAIT, propose(cluster, change))
                .await
                .map_err(|_| no_quorum())?
                .map_err(NotEnrolled::Retry)?,
            // The quorum may need the member that is restarting to get its certificate.
            Ok(_) if is_migrating => {}
            Err(refusal) if has_quorum => {
                tracing::info!(from, why = access_refusal(refusal), "refused an enrolment");
                return Err(refused(refusal));
            }
            _ => return Err(no_quorum()),
        }
        audit.record("node-enrolled", json!({"incarnation": incarnation, "address": from})).await;
        let roster = Roster::of(&cluster.state()).ok_or_else(no_quorum)?;
        self.peers.adopt(roster.clone());
        let read = move |data: &Path| {
            Ok(Enrolled {
                ca: files::read(&data.join(files::CA))?,
                ca_key: files::read(&data.join(files::CA_KEY))?,
                roster,
            })
        };
        self.on_disk(read).await.map_err(NotEnrolled::Retry)
    }

    /// Saves each new roster, and then closes the links that it does not admit. A removed member keeps its links until
    /// it has left the Raft group, which may need its vote, and for one more interval, to learn that it has.
    async fn enforce_roster(&self, cluster: &Cluster) {
        let mut problem = Problem::new("failed to save the members' keys; trying again");
        let (mut saved, mut settled, mut enforced) = (None, None, None);
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(roster) = self.peers.roster() else { continue };
            let content = Some(Roster { index: LogIndex(0), ..roster.clone() });
            if content != enforced {
                let group = cluster.status();
                if content == settled {
                    self.peers.recheck.send_replace(());
                    enforced = settled.take();
                } else if group
                    .voters
                    .iter()
                    .chain(&group.learners)
                    .all(|node| roster.members.iter().any(|it| it.0 == *node))
                {
                    settled.clone_from(&content);
                }
            }
            if content != saved && problem.note(self.on_disk(move |data| roster.write(data)).await) {
                saved = content;
            }
        }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let data = self.peers.data.clone();
        spawn_blocking(move || work(&data)).await.map_err(|error| error.to_string())?
    }
}

/// Renews or reloads the certificate whenever that is due.
pub(super) async fn renew(peers: Arc<Peers>, source: Arc<Source>) {
    let mut problem = Problem::new("failed to replace the certificate; keeping the old one");
    loop {
        sleep(CHECK_INTERVAL).await;
        let (source, current) = (source.clone(), peers.credentials());
        let Ok(reloaded) = spawn_blocking(move || source.reload(&current)).await else { continue };
        problem.note(reloaded.map(|new| {
            let Some(new) = new else { return };
            let expires = time_text(new.expires);
            *peers.credentials.lock() = Arc::new(new);
            tracing::info!(expires, "replaced the certificate");
        }));
    }
}

/// Makes a change, and waits until this node has applied it.
async fn propose(cluster: &Cluster, change: AccessChange) -> Result<(), String> {
    if let Outcome::Refused(why) = cluster.propose(Command::Access(change)).await.map_err(|error| error.message)? {
        return Err(refusal_reason(&why));
    }
    cluster.barrier().await.map(drop).map_err(|error| error.message)
}

/// A failure that is logged once, however often it repeats.
struct Problem {
    message: &'static str,
    cause: Option<String>,
}

impl Problem {
    const fn new(message: &'static str) -> Self {
        Self { message, cause: None }
    }

    /// Returns whether the attempt has succeeded.
    fn note(&mut self, attempt: Result<(), String>) -> bool {
        let cause = attempt.err();
        if let Some(why) = cause.as_ref().filter(|_| cause != self.cause) {
            tracing::warn!(why, "{}", self.message);
        }
        self.cause = cause;
        self.cause.is_none()
    }
}
