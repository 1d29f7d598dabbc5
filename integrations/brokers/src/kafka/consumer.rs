//! Consumes all partitions of a topic. Evener has the offsets, so there is no consumer group.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use evener::{codes, error::ApiError};
use futures::future::try_join_all;
use rskafka::protocol::{
    error::Error as Code,
    messages::{IsolationLevel, ListOffsetsRequest, ListOffsetsRequestPartition, ListOffsetsRequestTopic},
    primitives::{Int32, Int64, String_},
};
use tokio::time::sleep;
use uuid::Uuid;

use super::{
    connection::{Connection, METADATA_AGE_MAX, answered},
    records,
    requests::{Fetch, Partition, Topic},
};
use crate::{
    broker::{Broker, Host},
    failure::{Failure, Result, Retry},
    inbox::Inbox,
};

/// The timestamps that stand for the two ends of a partition.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

pub(crate) struct Consumer<'a> {
    pub broker: &'a Broker,
    /// The topic.
    pub name: &'a str,
    pub inbox: &'a Inbox,
    pub only_new: bool,
    pub skip_lost: bool,
}

impl Consumer<'_> {
    /// Stores messages until something fails, or the partitions or their leaders change.
    pub(crate) async fn run(&self, retry: &mut Retry) -> Result {
        let any = Connection::to_any(self.broker).await?;
        let topic = any.topic(self.name).await?;
        self.record_start(&topic).await?;
        self.inbox.record(&self.marker(), 1).await?;
        retry.connected(self.broker);
        let mut shares = BTreeMap::<&Host, Vec<i32>>::new();
        for (&partition, leader) in &topic.leaders {
            match leader {
                Some(leader) => shares.entry(leader).or_default().push(partition),
                None => tracing::warn!(partition, "a partition has no leader; waiting for one"),
            }
        }
        let following = try_join_all(shares.into_iter().map(|(leader, share)| self.follow(topic.id, leader, share)));
        let watching = async {
            while any.topic(self.name).await? == topic {
                sleep(METADATA_AGE_MAX).await;
            }
            Ok(())
        };
        tokio::select! {
            Err(failure) = following => Err(failure),
            changed = watching => changed,
        }
    }

    /// Records where each partition of a new topic starts, so that any later loss is noticed. Partition 0 comes last,
    /// and marks the topic as known. Partitions that are added afterwards start at offset 0.
    async fn record_start(&self, topic: &Topic) -> Result {
        let first = self.tracked(topic.id, 0);
        if self.inbox.position(&first).await?.is_some() {
            return Ok(());
        }
        // All messages of a topic that replaces an earlier one are new.
        let is_first_topic = self.inbox.position(&self.marker()).await?.is_none();
        let end = if self.only_new && is_first_topic { LATEST } else { EARLIEST };
        for (&partition, leader) in topic.leaders.iter().rev() {
            let leader = leader.as_ref().ok_or_else(|| answered(Code::LeaderNotAvailable))?;
            let offset = self.offset(&Connection::to_leader(self.broker, leader).await?, partition, end).await?;
            let tracked = self.tracked(topic.id, partition);
            // An earlier attempt may have recorded it, and what was produced since then is new.
            if self.inbox.position(&tracked).await?.is_none() {
                self.inbox.record(&tracked, offset.cast_unsigned()).await?;
            }
        }
        if !is_first_topic {
            tracing::warn!(topic = self.name, "the topic was deleted and created again; reading it from its start");
        }
        Ok(())
    }

    async fn follow(&self, topic: Uuid, leader: &Host, partitions: Vec<i32>) -> Result {
        let (connection, mut offsets) = (Connection::to_leader(self.broker, leader).await?, Vec::new());
        for partition in partitions {
            offsets.push((partition, self.position(topic, partition).await?));
        }
        loop {
            // The first partitions of a request may use up its size.
            offsets.rotate_left(1);
            let fetched = connection.request(Fetch { topic, offsets: offsets.clone() }).await?;
            fetched.error.map_or(Ok(()), |code| Err(answered(code)))?;
            for partition in fetched.partitions {
                if let Some((_, offset)) = offsets.iter_mut().find(|(index, _)| *index == partition.index) {
                    *offset = self.store(&connection, topic, &partition, *offset).await?;
                }
            }
        }
    }

    /// Stores what was fetched from an offset, and returns the next offset.
    async fn store(&self, leader: &Connection, topic: Uuid, partition: &Partition, from: i64) -> Result<i64> {
        if partition.error.is_none() && partition.batches.is_empty() {
            return Ok(from);
        }
        // Another instance moves the position forward, and a restore of the cluster moves it back.
        let position = self.position(topic, partition.index).await?;
        if position != from {
            return Ok(position);
        }
        let (mut messages, next) = match partition.error {
            Some(Code::OffsetOutOfRange) => (Vec::new(), self.after_loss(leader, partition.index, from).await?),
            Some(code) => return Err(answered(code)),
            None => records::committed(partition, from).map_err(|why| {
                let message = format!("failed to read partition {} from offset {from}: {why}", partition.index);
                let hint = "save these records with another consumer, delete them in Kafka, and use --skip-lost";
                ApiError::new(&codes::BAD_EVENT, message).hint(hint)
            })?,
        };
        let (tracked, place) = (self.tracked(topic, partition.index), place(topic, partition.index));
        for received in &mut messages {
            (received.message.id, received.message.kind) = (format!("{place}/{}", received.next - 1), self.name.into());
        }
        if self.inbox.store(&messages, Some(&tracked)).await? != Some(next.cast_unsigned()) {
            self.inbox.record(&tracked, next.cast_unsigned()).await?;
        }
        Ok(next)
    }

    /// Returns where to continue if a partition does not have the offset `from`.
    async fn after_loss(&self, leader: &Connection, partition: i32, from: i64) -> Result<i64> {
        let (earliest, topic) = (self.offset(leader, partition, EARLIEST).await?, self.name);
        let (what, hint) = if earliest <= from {
            let hint = "Kafka has lost acknowledged messages: check the topic, and start a bridge with another name \
                        and --source";
            (format!("ends before offset {from}, up to which it was stored"), hint)
        } else if self.skip_lost {
            tracing::warn!(topic, partition, from, to = earliest, "skipping offsets that Kafka has deleted");
            return Ok(earliest);
        } else {
            let hint = "continue without them with --skip-lost, and raise the topic's retention";
            (format!("has deleted offsets {from} to {} before they were stored", earliest - 1), hint)
        };
        let message = format!("partition {partition} of topic '{topic}' {what}");
        Err(Failure::Fatal(ApiError::new(&codes::HISTORY_CHANGED, message).hint(hint)))
    }

    async fn offset(&self, leader: &Connection, partition: i32, end: i64) -> Result<i64> {
        let (partition_index, timestamp) = (Int32(partition), Int64(end));
        let partitions = vec![ListOffsetsRequestPartition { partition_index, timestamp, max_num_offsets: None }];
        let topics = vec![ListOffsetsRequestTopic { name: String_(self.name.into()), partitions }];
        let isolation_level = Some(IsolationLevel::ReadCommitted);
        let response = leader.request(ListOffsetsRequest { replica_id: Int32(-1), isolation_level, topics }).await?;
        let answer = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        match answer.map(|answer| (answer.error_code, answer.offset)) {
            Some((None, Some(Int64(offset @ 0..)))) => Ok(offset),
            Some((Some(code), _)) => Err(answered(code)),
            _ => Err(answered(Code::OffsetNotAvailable)),
        }
    }

    async fn position(&self, topic: Uuid, partition: i32) -> Result<i64> {
        Ok(self.inbox.position(&self.tracked(topic, partition)).await?.unwrap_or(0).cast_signed())
    }

    fn tracked(&self, topic: Uuid, partition: i32) -> String {
        format!("{}/{}", self.inbox.name, place(topic, partition))
    }

    /// Returns the tracked source which says that this bridge has read a topic of this name.
    fn marker(&self) -> String {
        format!("{}/{}", self.inbox.name, self.name)
    }
}

/// Names a partition, with the id of its topic as Kafka's tools print it.
fn place(topic: Uuid, partition: i32) -> String {
    format!("{}/{partition}", BASE64_URL_SAFE_NO_PAD.encode(topic))
}
