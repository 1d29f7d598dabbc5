//! Writes to a topic with `acks=all`.

use std::sync::Arc;

use futures::future::join_all;
use rdkafka::{
    error::{KafkaError, RDKafkaErrorCode as Code},
    message::{Header, OwnedHeaders},
    producer::{FutureProducer, FutureRecord, Producer as _},
};

use super::{
    client::{self, Closing, Context, Events, blocking, first_answer},
    reader::CONTENT_TYPE,
};
use crate::{
    binding::Message,
    broker::Broker,
    failure::{Failure, Result},
    publisher::Sink,
};

const SETTINGS: [(&str, &str); 6] = [
    ("acks", "all"),
    // The partition that Kafka's Java client picks for the same key.
    ("partitioner", "murmur2_random"),
    // Without a wait, librdkafka sends a batch of the publisher in many small requests.
    ("linger.ms", "1"),
    ("batch.size", "524288"),
    // The limit of the topic decides.
    ("message.max.bytes", "16777216"),
    // It gives a message up before its handler does.
    ("message.timeout.ms", "15000"),
];

pub(crate) struct Producer {
    producer: Closing<FutureProducer<Context>>,
    topic: String,
}

impl Producer {
    pub(crate) async fn connect(broker: &Broker, topic: &str) -> Result<Self> {
        let events = Arc::<Events>::default();
        let producer = client::config(broker, &SETTINGS).create_with_context(Context(events.clone()));
        let own = Self { producer: Closing(Some(producer.map_err(client::not_created)?)), topic: topic.into() };
        let describe = || {
            let (producer, topic) = (own.producer.clone(), topic.to_owned());
            blocking(move || client::partitions(producer.client(), &topic))
        };
        first_answer(&events, describe).await?;
        Ok(own)
    }

    /// Sends a message. Its timestamp is the present: retention counts from that, and would delete an old event at once.
    async fn publish(&self, message: &Message) -> Result {
        let content_type = message.content_type.iter().map(|kind| (CONTENT_TYPE, Some(kind.as_bytes())));
        let headers = message.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).chain(content_type);
        let headers = headers.fold(OwnedHeaders::new(), |all, (key, value)| all.insert(Header { key, value }));
        let mut record = FutureRecord::<[u8], [u8]>::to(&self.topic).headers(headers);
        (record.key, record.payload) = (message.key.as_deref(), message.body.as_deref());
        let delivery = self.producer.send_result(record).map_err(|(error, _)| failure(&error))?;
        delivery.await.map_err(Failure::unavailable)?.map(drop).map_err(|(error, _)| failure(&error))
    }
}

impl Sink for Producer {
    async fn send(&mut self, messages: &[&Message]) -> Result<Vec<Result>> {
        let sending: Vec<_> = messages.iter().map(|message| self.publish(message)).collect();
        Ok(join_all(sending).await)
    }
}

fn failure(error: &KafkaError) -> Failure {
    match error.rdkafka_error_code() {
        Some(Code::MessageSizeTooLarge | Code::MessageBatchTooLarge) => {
            Failure::Refused("the message is too large for Kafka: raise the topic's max.message.bytes".into())
        }
        Some(code @ (Code::InvalidRecord | Code::InvalidMessage)) => {
            Failure::Refused(format!("Kafka answered {code}: a compacted topic needs events with a key or a stream"))
        }
        Some(Code::MessageTimedOut) => Failure::unavailable("Kafka has not confirmed a message in time"),
        Some(code) => Failure::Unavailable(format!("Kafka answered {code}")),
        None => Failure::unavailable(error),
    }
}
