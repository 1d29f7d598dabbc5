//! Writes to a topic with `acks=all`: one request to each leader for a batch of messages.

use std::collections::BTreeMap;

use futures::future::join_all;
use murmur2::{KAFKA_SEED, murmur2};
use rskafka::protocol::{
    error::Error as Code,
    messages::{ProduceRequest, ProduceRequestPartitionData, ProduceRequestTopicData},
    primitives::{Int16, Int32, NullableString, Records, String_},
    record::{
        ControlBatchOrRecords, Record, RecordBatch, RecordBatchCompression, RecordBatchTimestampType, RecordHeader,
    },
};
use tokio::time::Instant;

use super::{
    connection::{Connection, METADATA_AGE_MAX, answered},
    records::CONTENT_TYPE,
    requests::Topic,
};
use crate::{
    binding::Message,
    broker::{Broker, Host},
    failure::{Failure, Result},
    publisher::Sink,
};

const ALL_REPLICAS: Int16 = Int16(-1);
const REPLICATION_TIMEOUT_MS: Int32 = Int32(30_000);

pub(crate) struct Producer {
    broker: Broker,
    name: String,
    any: Connection,
    topic: Topic,
    described: Instant,
    leaders: BTreeMap<Host, Connection>,
    /// The number of batches, which picks the partition of messages without a key.
    batches: u32,
}

impl Producer {
    pub(crate) async fn connect(broker: &Broker, name: &str) -> Result<Self> {
        let any = Connection::to_any(broker).await?;
        let (topic, described, leaders) = (any.topic(name).await?, Instant::now(), BTreeMap::new());
        Ok(Self { broker: broker.clone(), name: name.into(), any, topic, described, leaders, batches: 0 })
    }

    async fn refresh(&mut self) -> Result {
        let topic = self.any.topic(&self.name).await?;
        if topic.leaders.len() != self.topic.leaders.len() {
            tracing::warn!(partitions = topic.leaders.len(), "the number of partitions has changed, so keys move");
        }
        (self.topic, self.described) = (topic, Instant::now());
        Ok(())
    }

    /// Returns the partition that Kafka's Java client picks for the same key.
    fn partition(&self, message: &Message) -> i32 {
        let hash = message.key.as_deref().map_or(self.batches, |key| murmur2(key, KAFKA_SEED));
        (hash.cast_signed() & i32::MAX) % self.topic.leaders.len() as i32
    }

    /// Returns the verdict for each partition.
    async fn write(&self, leader: &Host, share: &BTreeMap<i32, Vec<&Message>>) -> Vec<(i32, Result)> {
        let partition_data = share.iter().map(|(index, messages)| partition_data(*index, messages)).collect();
        let request = ProduceRequest {
            transactional_id: NullableString(None),
            acks: ALL_REPLICAS,
            timeout_ms: REPLICATION_TIMEOUT_MS,
            topic_data: vec![ProduceRequestTopicData { name: String_(self.name.clone()), partition_data }],
        };
        match self.leaders[leader].request(request).await {
            Ok(response) => {
                let answers = response.responses.into_iter().flat_map(|topic| topic.partition_responses);
                answers.map(|answer| (answer.index.0, answer.error.map_or(Ok(()), |code| Err(failure(code))))).collect()
            }
            Err(failure) => share.keys().map(|index| (*index, Err(failure.clone()))).collect(),
        }
    }
}

impl Sink for Producer {
    async fn send(&mut self, messages: &[&Message]) -> Result<Vec<Result>> {
        if self.described.elapsed() > METADATA_AGE_MAX {
            // A missing topic is not the fault of these messages.
            self.refresh().await.map_err(|failure| match failure {
                Failure::Refused(why) => Failure::Unavailable(why),
                other => other,
            })?;
        }
        self.batches = self.batches.wrapping_add(1);
        let mut shares = BTreeMap::<&Host, BTreeMap<i32, Vec<&Message>>>::new();
        for message in messages {
            let partition = self.partition(message);
            let Some(Some(leader)) = self.topic.leaders.get(&partition) else { continue };
            if !self.leaders.contains_key(leader) {
                self.leaders.insert(leader.clone(), Connection::to_leader(&self.broker, leader).await?);
            }
            shares.entry(leader).or_default().entry(partition).or_default().push(message);
        }
        let verdicts = join_all(shares.iter().map(|(leader, share)| self.write(leader, share))).await;
        let verdicts: BTreeMap<_, _> = verdicts.into_iter().flatten().collect();
        let offline = Err(answered(Code::LeaderNotAvailable));
        Ok(messages.iter().map(|message| verdicts.get(&self.partition(message)).unwrap_or(&offline).clone()).collect())
    }
}

fn failure(code: Code) -> Failure {
    match code {
        Code::MessageTooLarge | Code::RecordListTooLarge => {
            Failure::Refused("the message is too large for Kafka: raise the topic's max.message.bytes".into())
        }
        Code::InvalidRecord | Code::CorruptMessage => {
            Failure::Refused(format!("Kafka answered {code}: a compacted topic needs events with a key or a stream"))
        }
        other => answered(other),
    }
}

fn partition_data(index: i32, messages: &[&Message]) -> ProduceRequestPartitionData {
    // Retention counts from this time, so with their own times old events would be deleted at once.
    let now = jiff::Timestamp::now().as_millisecond();
    let records: Vec<_> = (0..).zip(messages).map(|(delta, message)| record(delta, message)).collect();
    let batch = RecordBatch {
        base_offset: 0,
        partition_leader_epoch: -1,
        last_offset_delta: records.last().map_or(0, |record| record.offset_delta),
        first_timestamp: now,
        max_timestamp: now,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        records: ControlBatchOrRecords::Records(records),
        compression: RecordBatchCompression::NoCompression,
        is_transactional: false,
        timestamp_type: RecordBatchTimestampType::CreateTime,
    };
    ProduceRequestPartitionData { index: Int32(index), records: Records(vec![batch]) }
}

fn record(offset_delta: i32, message: &Message) -> Record {
    let Message { key, body, headers, content_type, .. } = message.clone();
    let headers = headers.into_iter().chain(content_type.map(|kind| (CONTENT_TYPE.into(), Some(kind.into()))));
    let headers = headers.map(|(key, value)| RecordHeader { key, value: value.unwrap_or_default() }).collect();
    Record { timestamp_delta: 0, offset_delta, key, value: body, headers }
}
