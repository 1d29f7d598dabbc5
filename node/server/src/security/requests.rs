//! The requests that the peer port answers without a link: enrolment, the roster, and a CA. An answer is JSON, and ends
//! with the connection.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use evener_cluster::{
    handshake::HANDSHAKE_WAIT,
    transport::{BoxedStream, Transport},
};
use evener_core::common::Incarnation;
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{sleep, timeout},
};

use super::{
    certificate,
    invitation::InvitationSecret,
    roster::Roster,
    tls::{self, Chain},
};

/// The longest answer: the largest roster is far shorter.
pub(super) const ANSWER_BYTES_MAX: u64 = 1 << 20;
/// How long a member may take to answer.
pub(super) const ANSWER_WAIT: Duration = Duration::from_secs(6);
/// The delay before members are asked again.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(250);

/// What an enrolled node receives; the CA is in PEM.
#[derive(Serialize, Deserialize)]
pub(super) struct Enrolled {
    pub ca: String,
    pub ca_key: String,
    pub roster: Roster,
}

#[derive(Serialize, Deserialize)]
pub(super) enum NotEnrolled {
    Refused(String),
    Retry(String),
}

impl From<io::Error> for NotEnrolled {
    fn from(error: io::Error) -> Self {
        Self::Retry(format!("{error}; is it the peer address of a running, secure node?"))
    }
}

/// Asks members in turn until one enrols this node. Fails after a round in which one has refused and none has accepted.
pub(super) async fn enrol(
    transport: &dyn Transport,
    members: &BTreeSet<String>,
    invitation: &InvitationSecret,
    incarnation: Incarnation,
    own: Arc<CertifiedKey>,
) -> Result<Enrolled, String> {
    let request = invitation.request(incarnation, &certificate::key_hash(&own.cert)?);
    let mut logged = BTreeMap::new();
    loop {
        let (mut refusal, mut failures) = (None, BTreeMap::new());
        for at in members {
            let asking = async {
                let (mut stream, chain) = connect(transport, at, own.clone(), tls::ENROL).await?;
                let pinned = chain.iter().filter(|it| certificate::sha256(it) == invitation.ca).cloned().collect();
                certificate::verify(&chain, &pinned).map_err(NotEnrolled::Refused)?;
                stream.write_all(&request).await?;
                stream.flush().await?;
                read_answer::<Result<Enrolled, NotEnrolled>>(stream).await?
            };
            match asking.await {
                Ok(enrolled) => return Ok(enrolled),
                Err(NotEnrolled::Refused(why)) => refusal = Some(format!("failed to enrol at {at}: {why}")),
                Err(NotEnrolled::Retry(why)) => _ = failures.insert(at, why),
            }
        }
        refusal.map_or(Ok(()), Err)?;
        for (at, why) in failures.iter().filter(|(at, why)| logged.get(*at) != Some(*why)) {
            tracing::warn!(at, why, "failed to enrol; trying again");
        }
        logged = failures;
        sleep(RETRY_DELAY).await;
    }
}

/// Opens a connection for a request. The caller must check the chain.
pub(super) async fn connect(
    transport: &dyn Transport,
    at: &str,
    own: Arc<CertifiedKey>,
    protocol: &[u8],
) -> io::Result<(BoxedStream, Chain)> {
    timeout(HANDSHAKE_WAIT, async { tls::connect(transport.connect(at).await?, own, protocol).await }).await?
}

pub(super) async fn read_answer<T: DeserializeOwned>(stream: BoxedStream) -> io::Result<T> {
    let mut answer = Vec::new();
    timeout(ANSWER_WAIT, stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer)).await??;
    // The parser's error could quote a key.
    serde_json::from_slice(&answer).map_err(|_| io::Error::other("its answer is malformed"))
}

pub(super) async fn write_answer(mut stream: BoxedStream, answer: impl Serialize) -> io::Result<()> {
    let answer = serde_json::to_vec(&answer)?;
    timeout(HANDSHAKE_WAIT, stream.write_all(&answer)).await??;
    timeout(HANDSHAKE_WAIT, stream.shutdown()).await?
}
