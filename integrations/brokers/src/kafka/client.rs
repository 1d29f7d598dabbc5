//! What the producer and the consumer share: librdkafka's settings, its callbacks, and the first request.

use std::{
    ops::Deref,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use rdkafka::{
    ClientConfig, ClientContext, TopicPartitionList,
    client::Client,
    config::RDKafkaLogLevel,
    consumer::ConsumerContext,
    error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code},
};
use tokio::task::spawn_blocking;

use crate::{
    broker::Broker,
    failure::{CONNECT_TIMEOUT, Failure, Result},
    properties::Properties,
    renewable::Renewable,
    security::Sasl,
};

/// The longest blocking call. A process waits for those when it exits.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How librdkafka prints the id of a topic that has none.
const NO_ID: &str = "AAAAAAAAAAAAAAAAAAAAAA";

/// Returns the settings of a client: the common ones, then `own`, then the user's.
pub(super) fn config(broker: &Broker, own: &[(&str, &str)]) -> ClientConfig {
    // Otherwise OpenSSL frees its state when the process exits, while librdkafka's threads may still use it.
    openssl_sys::init();
    let given: Properties = broker.properties.iter().flat_map(Renewable::current).collect();
    let has_sasl = broker.login.is_some() || given.contains_key("sasl.mechanism");
    let protocol = ["plaintext", "ssl", "sasl_plaintext", "sasl_ssl"];
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", broker.to_string())
        .set("security.protocol", protocol[usize::from(broker.tls.is_some()) + 2 * usize::from(has_sasl)])
        .set("client.id", "evener-bridge")
        .set("allow.auto.create.topics", "false")
        .set("topic.metadata.refresh.interval.ms", "2000")
        .set("metadata.max.age.ms", "900000")
        .set("reconnect.backoff.max.ms", "2000")
        .set("socket.keepalive.enable", "true")
        .set("socket.timeout.ms", "30000")
        .set_log_level(RDKafkaLogLevel::Debug);
    if let Some((user, password)) = &broker.login {
        let mechanism = match broker.sasl {
            Sasl::Plain => "PLAIN",
            Sasl::ScramSha256 => "SCRAM-SHA-256",
            Sasl::ScramSha512 => "SCRAM-SHA-512",
        };
        config.set("sasl.mechanism", mechanism).set("sasl.username", user).set("sasl.password", password.current());
    }
    for (name, pem) in broker.tls.iter().flat_map(|tls| tls.current().properties) {
        config.set(name, pem);
    }
    let given = given.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    for (name, value) in own.iter().copied().chain(given) {
        config.set(name, value);
    }
    config
}

/// Returns the failure for settings that librdkafka refuses. They may name a file that is just being replaced.
pub(super) fn not_created(error: KafkaError) -> Failure {
    let why = match error {
        // Its other fields may have a secret.
        KafkaError::ClientConfig(_, why, ..) | KafkaError::ClientCreation(why) => why,
        other => other.to_string(),
    };
    Failure::Refused(format!("failed to create a Kafka client: {why}; check the Kafka properties"))
}

/// Closes a client in the background, since that waits for the brokers.
pub(super) struct Closing<T: Send + 'static>(pub Option<T>);

impl<T: Send + 'static> Deref for Closing<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("it is taken only when it is dropped")
    }
}

impl<T: Send + 'static> Drop for Closing<T> {
    fn drop(&mut self) {
        let client = self.0.take();
        std::thread::spawn(move || drop(client));
    }
}

/// Runs a blocking call of librdkafka.
pub(super) async fn blocking<T: Send + 'static>(call: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    spawn_blocking(call).await.map_err(Failure::unavailable)?
}

/// Returns the number of partitions of a topic, and one that has no leader. This blocks.
pub(super) fn partitions(client: &Client<impl ClientContext>, name: &str) -> Result<Option<(i32, Option<i32>)>> {
    let Ok(metadata) = client.fetch_metadata(Some(name), CALL_TIMEOUT) else { return Ok(None) };
    let topic = metadata.topics().first().ok_or_else(|| Failure::unavailable("Kafka has described no topic"))?;
    let offline = topic.partitions().iter().find(|partition| partition.leader() < 0).map(|partition| partition.id());
    match topic.error().map(Code::from) {
        Some(Code::UnknownTopicOrPartition) => Err(Failure::Refused(format!("there is no topic '{name}'"))),
        Some(code @ (Code::InvalidTopic | Code::TopicAuthorizationFailed)) => {
            Err(Failure::Refused(format!("topic '{name}': {code}")))
        }
        Some(code) => Err(Failure::Unavailable(format!("Kafka answered {code}"))),
        None if topic.partitions().is_empty() => Err(Failure::unavailable("the topic has no partitions yet")),
        None => Ok(Some((topic.partitions().len() as i32, offline))),
    }
}

/// Repeats a request that returns `None` while no broker answers, until one does or the login is refused.
pub(super) async fn first_answer<T, F: Future<Output = Result<Option<T>>>>(
    events: &Events,
    request: impl Fn() -> F,
) -> Result<T> {
    for _ in 0..CONNECT_TIMEOUT.as_secs() / CALL_TIMEOUT.as_secs() {
        if let Some(answer) = request().await? {
            return Ok(answer);
        }
        if let refused @ Failure::Refused(_) = events.failure() {
            return Err(refused);
        }
    }
    Err(events.failure())
}

/// What librdkafka has reported in the background.
#[derive(Default)]
pub(super) struct Events {
    /// The last refusal, or else the last error.
    failure: Mutex<Option<Failure>>,
    topic_id: Mutex<Option<String>>,
    has_failed_to_commit: AtomicBool,
}

impl Events {
    /// Returns why no broker answers.
    pub(super) fn failure(&self) -> Failure {
        self.failure.lock().clone().unwrap_or_else(|| Failure::unavailable("no Kafka broker answers"))
    }

    /// Returns the id of the topic as Kafka's tools print it, if the brokers have ids.
    pub(super) fn topic_id(&self) -> Option<String> {
        self.topic_id.lock().clone()
    }
}

/// Passes librdkafka's callbacks to [`Events`].
pub(super) struct Context(pub std::sync::Arc<Events>);

impl ClientContext for Context {
    /// The crate has no safe call that returns the id of a topic, but librdkafka logs it with `debug=metadata`. The
    /// line precedes any message of a topic with that id in the consumer's queue.
    fn log(&self, _: RDKafkaLogLevel, facility: &str, line: &str) {
        let id = line.split_once(" changed id from ").and_then(|(_, ids)| ids.split_once(" to "));
        if let Some((_, id)) = id.filter(|(_, id)| facility == "METADATA" && *id != NO_ID) {
            *self.0.topic_id.lock() = Some(id.replace('+', "-").replace('/', "_"));
        }
        match facility {
            "PARTCNT" if line.contains("partition count changed") && !line.contains("from 0 ") => {
                tracing::warn!("{line}")
            }
            _ => tracing::debug!(target: "librdkafka", facility, "{line}"),
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        // The time in a state differs for each attempt, which would make each a new line of the log.
        let reason = reason.split(" (after ").next().unwrap_or(reason);
        let mut known = self.0.failure.lock();
        *known = match error.rdkafka_error_code() {
            Some(Code::Authentication) => Some(Failure::Refused(format!("the login failed: {reason}"))),
            Some(Code::SSL) => Some(Failure::Refused(format!("TLS failed: {reason}"))),
            Some(Code::AllBrokersDown | Code::PartitionEOF) => return,
            _ if matches!(*known, Some(Failure::Refused(_))) => return,
            _ => Some(Failure::unavailable(reason)),
        };
    }
}

impl ConsumerContext for Context {
    fn commit_callback(&self, result: KafkaResult<()>, _: &TopicPartitionList) {
        if let Some(error) = result.err().filter(|_| !self.0.has_failed_to_commit.swap(true, Relaxed)) {
            tracing::warn!(%error, "failed to commit offsets to the group; only Kafka's lag tools need them");
        }
    }
}
