//! Consumes all partitions of a topic. Evener has the offsets, under the id of the topic, so that they are never
//! applied to a later topic of the same name.

use evener::{codes, error::ApiError};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use rdkafka::{Offset, error::RDKafkaErrorCode as Code};
use tokio::time::sleep;

use super::{
    client::first_answer,
    reader::{Offsets, Polled, Reader},
};
use crate::{
    failure::{Failure, Result},
    inbox::Received,
    progress::REPORT_INTERVAL,
    source::{Source, truncated},
};

/// The partitions whose messages are appended at the same time.
const PARTITIONS_AT_ONCE: usize = 16;
/// The measurements in a row that a leader may leave unanswered before the client is replaced. A client keeps its first
/// certificate, and once that has expired, only the brokers to which it is still connected answer.
const UNANSWERED_MAX: u32 = 6;

struct Consumer<'a> {
    source: &'a Source<'a>,
    reader: Reader,
    partitions: i32,
    /// The id of the topic, if the brokers have ids.
    id: Option<String>,
    /// What stands for the topic in the names of offsets and in the ids of events.
    topic: String,
    /// The offsets up to which the partitions are stored.
    stored: Mutex<Offsets>,
}

/// Stores messages until something fails, or the topic changes.
pub(crate) async fn consume(source: &Source<'_>) -> Result {
    let reader = Reader::new(source.broker, source.name, &source.inbox.name)?;
    let (partitions, _) = first_answer(&reader.events, || reader.partitions_and_events()).await?;
    let id = reader.events.topic_id();
    let topic = identity(source, id.clone()).await?;
    let consumer = Consumer { source, reader, partitions, id, topic, stored: Mutex::default() };
    consumer.record_start().await?;
    for partition in 0..partitions {
        let position = source.inbox.position(&consumer.tracked(partition)).await?;
        consumer.stored.lock().insert(partition, position.unwrap_or(0));
    }
    consumer.reader.assign(consumer.stored()).await?;
    source.connected();
    tokio::select! {
        ended = consumer.follow() => ended,
        changed = consumer.watch() => changed,
    }
}

/// Returns the id of the topic, or its name if this bridge has begun with brokers that have no ids.
async fn identity(source: &Source<'_>, id: Option<String>) -> Result<String> {
    let is_recorded = async |place: &str| source.inbox.position(&source.tracked(place)).await.map(|it| it.is_some());
    match id {
        _ if is_recorded(&format!("{}/0", source.name)).await? => Ok(source.name.into()),
        Some(id) => Ok(id),
        None if is_recorded(source.name).await? => Err(Failure::unavailable("Kafka no longer tells the topic's id")),
        None => Ok(source.name.into()),
    }
}

impl Consumer<'_> {
    /// Records where each partition of a new topic starts, so that any later loss is noticed. Partition 0 comes last,
    /// and marks the topic as known. Partitions that are added afterwards start at offset 0.
    async fn record_start(&self) -> Result {
        let Source { inbox, name, only_new, .. } = *self.source;
        // It says that this bridge has read a topic of this name.
        let marker = self.source.tracked(name);
        if inbox.position(&self.tracked(0)).await?.is_none() {
            // All messages of a topic that replaces an earlier one are new.
            let is_first_topic = inbox.position(&marker).await?.is_none();
            let end = if only_new && is_first_topic { Offset::End } else { Offset::Beginning };
            for (partition, offset) in self.reader.ends(self.partitions, end).await?.into_iter().rev() {
                // An earlier attempt may have recorded it, and what was produced since then is new.
                if inbox.position(&self.tracked(partition)).await?.is_none() {
                    inbox.record(&self.tracked(partition), offset).await?;
                }
            }
            if !is_first_topic {
                tracing::warn!(topic = name, "the topic was deleted and created again; reading it from its start");
            }
        }
        Ok(inbox.record(&marker, 1).await?)
    }

    async fn follow(&self) -> Result {
        loop {
            let Polled { mut messages, next, error } = self.reader.poll().await?;
            if self.reader.events.topic_id() != self.id {
                return Ok(());
            }
            let stored = self.stored();
            let mut steps = Vec::new();
            for (partition, to) in next {
                let Some(&from) = stored.get(&partition).filter(|from| **from < to) else { continue };
                steps.push(self.store(partition, from, messages.remove(&partition).unwrap_or_default(), to));
            }
            let in_step: Vec<bool> = stream::iter(steps).buffer_unordered(PARTITIONS_AT_ONCE).collect().await;
            match error {
                _ if in_step.contains(&false) => return Ok(()),
                Some(code) => return self.after(code).await,
                None => {}
            }
        }
    }

    /// Stores the messages of a partition. Returns `false` if the cluster has lost earlier ones.
    async fn store(&self, partition: i32, from: u64, mut messages: Vec<Received>, to: u64) -> bool {
        let (Source { inbox, retry, name, .. }, tracked) = (self.source, self.tracked(partition));
        for Received { message, next } in &mut messages {
            (message.id, message.kind) = (format!("{}/{partition}/{}", self.topic, *next - 1), (*name).into());
        }
        let is_in_step = retry.until_done(|| inbox.advance(&tracked, from, &messages, to)).await;
        if is_in_step {
            self.stored.lock().insert(partition, to);
            retry.progress.moved(to - from);
        }
        is_in_step
    }

    /// Measures the lag and publishes the offsets, until the partitions change or a broker stops answering.
    async fn watch(&self) -> Result {
        let (progress, mut committed, mut unanswered) = (&self.source.retry.progress, Offsets::new(), 0);
        while unanswered < UNANSWERED_MAX {
            let (partitions, offline) = first_answer(&self.reader.events, || self.reader.partitions()).await?;
            if partitions != self.partitions {
                return Ok(());
            }
            progress.block(if let Some(partition) = offline {
                Some(format!("partition {partition} has no leader"))
            } else if let Ok(ends) = self.reader.ends(partitions, Offset::End).await {
                let stored = self.stored();
                progress.measure(ends.iter().map(|(partition, end)| end.saturating_sub(stored[partition])).sum());
                unanswered = 0;
                None
            } else {
                unanswered += 1;
                Some("the leader of a partition does not answer; check the brokers' advertised.listeners".into())
            });
            if self.stored() != committed {
                committed = self.stored();
                self.reader.commit(committed.clone()).await?;
            }
            sleep(REPORT_INTERVAL).await;
        }
        Ok(())
    }

    /// Decides how to continue after an error of the consumer.
    async fn after(&self, code: Code) -> Result {
        let failure = self.reader.events.failure().to_string();
        match code {
            Code::AutoOffsetReset | Code::OffsetOutOfRange | Code::LogTruncation => self.after_loss().await?,
            Code::BadMessage | Code::BadCompression | Code::NotImplemented | Code::UnsupportedFeature => {
                let message = format!(
                    "failed to read topic '{}' after the offsets {:?}: {failure}",
                    self.source.name,
                    self.stored()
                );
                let hint = "save these records with another consumer, delete them in Kafka, and use --skip-lost; if they \
                            are only large, raise the Kafka property receive.message.max.bytes";
                return Err(Failure::Fatal(ApiError::new(&codes::BAD_EVENT, message).hint(hint)));
            }
            _ => {}
        }
        Err(Failure::Unavailable(failure))
    }

    /// Finds the partitions that do not have their next offsets.
    async fn after_loss(&self) -> Result {
        let earliest = self.reader.ends(self.partitions, Offset::Beginning).await?;
        let latest = self.reader.ends(self.partitions, Offset::End).await?;
        first_answer(&self.reader.events, || self.reader.partitions_and_events()).await?;
        if self.reader.events.topic_id() != self.id {
            return Ok(());
        }
        for partition in 0..self.partitions {
            let (tracked, place) =
                (self.tracked(partition), format!("partition {partition} of topic '{}'", self.source.name));
            // Another instance may be ahead.
            let from = self.source.inbox.position(&tracked).await?.unwrap_or(0);
            if from < earliest[&partition] {
                self.source.skip(&place, from, earliest[&partition])?;
                self.source.inbox.record(&tracked, earliest[&partition]).await?;
            } else if self.stored()[&partition] > latest[&partition] {
                return Err(truncated(&place, from));
            }
        }
        Ok(())
    }

    fn stored(&self) -> Offsets {
        self.stored.lock().clone()
    }

    fn tracked(&self, partition: i32) -> String {
        self.source.tracked(&format!("{}/{partition}", self.topic))
    }
}
