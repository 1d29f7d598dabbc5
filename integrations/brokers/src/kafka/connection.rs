//! A connection to one Kafka broker.

use std::{io::Cursor, time::Duration};

use rskafka::{
    client::{Credentials, SaslConfig},
    messenger::{Messenger, RequestError, SaslError},
    protocol::{
        error::Error as Code,
        messages::{ReadVersionedType, RequestBody, WriteVersionedType},
    },
};
use tokio::{io::BufStream, net::TcpStream};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;

use super::requests::{Describe, Topic};
use crate::{
    broker::{Broker, Host},
    failure::{CONNECT_TIMEOUT, Failure, REQUEST_TIMEOUT, Result, within},
    security::Sasl,
};

/// How soon a bridge notices new partitions.
pub(super) const METADATA_AGE_MAX: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: usize = 128 << 20;

pub(super) struct Connection(Messenger<BufStream<Either<TcpStream, TlsStream<TcpStream>>>>);

impl Connection {
    pub(super) async fn to_any(broker: &Broker) -> Result<Self> {
        broker.first(|host| Self::open(broker, host)).await
    }

    /// Connects to an address that the cluster has advertised.
    pub(super) async fn to_leader(broker: &Broker, host: &Host) -> Result<Self> {
        Self::open(broker, host.clone()).await.map_err(|failure| match failure {
            Failure::Unavailable(why) | Failure::Refused(why) => Failure::Unavailable(format!("leader {host}: {why}")),
            fatal @ Failure::Fatal(_) => fatal,
        })
    }

    async fn open(broker: &Broker, host: Host) -> Result<Self> {
        within(CONNECT_TIMEOUT, async {
            let stream = stream(broker, host).await.map_err(|error| Failure::of_io(&error))?;
            let mut messenger = Messenger::new(BufStream::new(stream), RESPONSE_BYTES_MAX, "evener-bridge".into());
            let unanswered = |error| format!("no answer from Kafka; check whether this port needs TLS ({error})");
            messenger.sync_versions().await.map_err(|error| Failure::Unavailable(unanswered(error)))?;
            if let Some((user, password)) = broker.login.clone() {
                let mechanism = match broker.sasl {
                    Sasl::Plain => SaslConfig::Plain,
                    Sasl::ScramSha256 => SaslConfig::ScramSha256,
                    Sasl::ScramSha512 => SaslConfig::ScramSha512,
                };
                messenger.do_sasl(mechanism(Credentials::new(user, password))).await.map_err(|error| match error {
                    SaslError::RequestError(error) => Failure::unavailable(error),
                    error => Failure::Refused(format!("the login failed: {error}")),
                })?;
            }
            Ok(Self(messenger))
        })
        .await
    }

    pub(super) async fn request<R>(&self, request: R) -> Result<R::ResponseBody>
    where
        R: RequestBody<ResponseBody: ReadVersionedType<Cursor<Vec<u8>>>> + WriteVersionedType<Vec<u8>> + Send,
    {
        let failure = |error| match error {
            RequestError::NoVersionMatch { .. } => Failure::Refused("the bridge needs Kafka 3.1 or later".into()),
            RequestError::Poisoned(cause) => Failure::Unavailable(format!(
                "the broker closed the connection: it stopped, or needs a login ({cause})"
            )),
            error => Failure::unavailable(error),
        };
        within(REQUEST_TIMEOUT, async { self.0.request(request).await.map_err(failure) }).await
    }

    pub(super) async fn topic(&self, name: &str) -> Result<Topic> {
        let topic = self.request(Describe(name.into())).await?;
        match topic.error {
            Some(Code::UnknownTopicOrPartition) => Err(Failure::Refused(format!("there is no topic '{name}'"))),
            Some(code @ (Code::InvalidTopicException | Code::TopicAuthorizationFailed)) => {
                Err(Failure::Refused(format!("topic '{name}': {code}")))
            }
            Some(code) => Err(answered(code)),
            None if topic.leaders.is_empty() => Err(answered(Code::LeaderNotAvailable)),
            None => Ok(topic),
        }
    }
}

pub(super) fn answered(code: Code) -> Failure {
    Failure::Unavailable(format!("Kafka answered {code}"))
}

async fn stream(broker: &Broker, host: Host) -> std::io::Result<Either<TcpStream, TlsStream<TcpStream>>> {
    let stream = TcpStream::connect((host.name.as_str(), host.port)).await?;
    stream.set_nodelay(true)?;
    let Some(tls) = &broker.tls else { return Ok(Either::Left(stream)) };
    let name = host.name.try_into().map_err(std::io::Error::other)?;
    Ok(Either::Right(TlsConnector::from(tls.clone()).connect(name, stream).await?))
}
