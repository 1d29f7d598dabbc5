//! The calls of librdkafka's consumer, each on a thread that may block.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use rdkafka::{
    Message as _, Offset, TopicPartitionList,
    consumer::{BaseConsumer, CommitMode, Consumer},
    error::{KafkaError, RDKafkaErrorCode as Code},
    message::{BorrowedMessage, Headers},
};

use super::client::{self, CALL_TIMEOUT, Closing, Context, Events, blocking};
use crate::{
    binding::{Message, plain_text},
    broker::Broker,
    failure::{Failure, Result},
    inbox::Received,
};

pub(super) const CONTENT_TYPE: &str = "content-type";
/// How long a poll waits for its first message, and how much it collects.
const POLL_WAIT: Duration = Duration::from_millis(200);
const POLL_MESSAGES_MAX: usize = 8_000;
const POLL_BYTES_MAX: usize = 8 << 20;

/// An offset for each partition.
pub(super) type Offsets = BTreeMap<i32, u64>;

/// A consumer of one topic. It assigns the partitions to itself, and uses its group only to publish its offsets.
#[derive(Clone)]
pub(super) struct Reader {
    consumer: Arc<Closing<BaseConsumer<Context>>>,
    topic: Arc<str>,
    pub events: Arc<Events>,
}

/// The result of a poll.
#[derive(Default)]
pub(super) struct Polled {
    pub messages: BTreeMap<i32, Vec<Received>>,
    /// Where partitions continue. Markers of transactions and aborted messages take offsets too.
    pub next: Offsets,
    /// The error after these messages.
    pub error: Option<Code>,
}

impl Reader {
    pub(super) fn new(broker: &Broker, topic: &str, bridge: &str) -> Result<Self> {
        let settings = [
            ("group.id", &*format!("evener-bridge-{bridge}")),
            ("enable.auto.commit", "false"),
            ("enable.auto.offset.store", "false"),
            ("auto.offset.reset", "error"),
            ("isolation.level", "read_committed"),
            ("check.crcs", "true"),
            ("fetch.max.bytes", "8388608"),
            ("fetch.queue.backoff.ms", "10"),
            ("receive.message.max.bytes", "67108864"),
        ];
        let (mut config, events) = (client::config(broker, &settings), Arc::<Events>::default());
        let debug = config.get("debug").map_or("metadata".into(), |given| format!("metadata,{given}"));
        let consumer = config.set("debug", debug).create_with_context::<_, BaseConsumer<_>>(Context(events.clone()));
        Ok(Self { consumer: Closing(Some(consumer.map_err(client::not_created)?)).into(), topic: topic.into(), events })
    }

    async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&BaseConsumer<Context>, &str) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let Self { consumer, topic, .. } = self.clone();
        blocking(move || call(&consumer, &topic)).await
    }

    /// Returns the number of partitions, and one that has no leader; `None` if no broker answers.
    pub(super) async fn partitions(&self) -> Result<Option<(i32, Option<i32>)>> {
        self.call(|consumer, topic| client::partitions(consumer.client(), topic)).await
    }

    /// Does the same while no partition is assigned, and runs the callbacks that are due.
    pub(super) async fn partitions_and_events(&self) -> Result<Option<(i32, Option<i32>)>> {
        let described = self.partitions().await?;
        self.call(|consumer, _| {
            consumer.unassign().map_err(Failure::unavailable)?;
            while consumer.poll(POLL_WAIT / 4).is_some() {}
            Ok(())
        })
        .await?;
        Ok(described)
    }

    /// Returns the beginning or the end of each partition.
    pub(super) async fn ends(&self, partitions: i32, end: Offset) -> Result<Offsets> {
        self.call(move |consumer, topic| {
            let asked = list(topic, (0..partitions).map(|partition| (partition, end)))?;
            let ends = offsets(&consumer.offsets_for_times(asked, CALL_TIMEOUT).map_err(Failure::unavailable)?);
            let is_complete = ends.len() == partitions as usize;
            is_complete.then_some(ends).ok_or_else(|| Failure::unavailable("a partition does not tell its offsets"))
        })
        .await
    }

    pub(super) async fn assign(&self, offsets: Offsets) -> Result {
        self.call(move |consumer, topic| consumer.assign(&at(topic, offsets)?).map_err(Failure::unavailable)).await
    }

    /// Starts to commit offsets to the group.
    pub(super) async fn commit(&self, offsets: Offsets) -> Result {
        self.call(move |it, topic| it.commit(&at(topic, offsets)?, CommitMode::Async).map_err(Failure::unavailable))
            .await
    }

    pub(super) async fn poll(&self) -> Result<Polled> {
        self.call(|consumer, _| {
            let (mut polled, mut bytes) = (Polled::default(), 0);
            for count in 0..POLL_MESSAGES_MAX {
                match consumer.poll(if count == 0 { POLL_WAIT } else { Duration::ZERO }) {
                    Some(Ok(record)) => {
                        let received =
                            Received { message: message(&record), next: record.offset().cast_unsigned() + 1 };
                        bytes += received.message.size();
                        polled.next.insert(record.partition(), received.next);
                        polled.messages.entry(record.partition()).or_default().push(received);
                    }
                    Some(Err(error)) => polled.error = code_if_serious(&error),
                    None => break,
                }
                if bytes > POLL_BYTES_MAX || polled.error.is_some() {
                    break;
                }
            }
            // librdkafka may have passed a batch that it could not read.
            if polled.error.is_none() {
                for (partition, position) in offsets(&consumer.position().map_err(Failure::unavailable)?) {
                    polled.next.entry(partition).and_modify(|next| *next = position.max(*next)).or_insert(position);
                }
            }
            Ok(polled)
        })
        .await
    }
}

/// Returns the code of an error, unless librdkafka recovers from it without passing a message.
fn code_if_serious(error: &KafkaError) -> Option<Code> {
    let is_harmless = |code: &Code| {
        use Code::{AllBrokersDown, BrokerTransportFailure, GroupAuthorizationFailed, OperationTimedOut, Resolve};
        matches!(code, AllBrokersDown | BrokerTransportFailure | GroupAuthorizationFailed | OperationTimedOut | Resolve)
    };
    Some(error.rdkafka_error_code().unwrap_or(Code::Unknown)).filter(|code| !is_harmless(code))
}

fn at(topic: &str, offsets: Offsets) -> Result<TopicPartitionList> {
    list(topic, offsets.into_iter().map(|(partition, offset)| (partition, Offset::Offset(offset.cast_signed()))))
}

fn list(topic: &str, offsets: impl Iterator<Item = (i32, Offset)>) -> Result<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in offsets {
        list.add_partition_offset(topic, partition, offset).map_err(Failure::unavailable)?;
    }
    Ok(list)
}

fn offsets(list: &TopicPartitionList) -> Offsets {
    let known = list.elements().into_iter().filter(|element| element.error().is_ok());
    known.filter_map(|it| Some((it.partition(), it.offset().to_raw()?.try_into().ok()?))).collect()
}

fn message(record: &BorrowedMessage<'_>) -> Message {
    let millis = record.timestamp().to_millis().filter(|millis| *millis >= 0);
    let time = millis.and_then(|millis| jiff::Timestamp::from_millisecond(millis).ok());
    let (key, body) = (record.key().map(Vec::from), record.payload().map(Vec::from));
    let mut message = Message { time, key, body, ..Message::default() };
    let Some(headers) = record.headers() else { return message };
    for index in 0..headers.count() {
        // The crate panics at such a name, which the protocol forbids and brokers do not check.
        let Ok(Some(header)) = catch_unwind(AssertUnwindSafe(|| headers.try_get(index))) else {
            message.flaw = Some(("a header is left out, because its name is not UTF-8", Vec::new()));
            continue;
        };
        match header.value.and_then(plain_text) {
            Some(kind) if header.key.eq_ignore_ascii_case(CONTENT_TYPE) => message.content_type = Some(kind.into()),
            _ => message.headers.push((header.key.into(), header.value.map(Vec::from))),
        }
    }
    message
}
