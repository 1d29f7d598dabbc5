//! Consumes a queue, and acknowledges messages once they are stored.

use futures::{StreamExt, stream::ReadyChunks};
use lapin::{
    Channel, Queue,
    message::Delivery,
    options::{BasicAckOptions, BasicConsumeOptions, BasicQosOptions, QueueDeclareOptions},
    types::{AMQPValue, FieldTable, ShortString},
};
use serde_json::{Value, json};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};
use uuid::Uuid;

use super::{
    connection::{connect, short},
    frames::Flaws,
    probes,
    stream::Stream,
};
use crate::{
    binding::{CONTENT_ENCODING, Message, Mode},
    failure::{Failure, Result},
    inbox::Received,
    progress::REPORT_INTERVAL,
    source::Source,
};

/// Messages that are delivered but not yet acknowledged, and those of them that are stored together.
const PREFETCH: u16 = 512;
const BATCH_MESSAGES: usize = PREFETCH as usize / 2;
/// Headers that change when a message is delivered again, which would make it another event with the same id.
const DELIVERY_HEADERS: [&str; 3] = ["x-delivery-count", "x-acquired-count", probes::OFFSET];

struct Consumer<'a> {
    source: &'a Source<'a>,
    queue: ShortString,
    channel: Channel,
    flaws: Flaws,
    /// It is held from storing messages until the broker has their acknowledgement, so that a clean stop repeats none.
    busy: &'a Mutex<()>,
}

/// Stores messages until the connection fails.
pub(crate) async fn consume(source: &Source<'_>, busy: &Mutex<()>, may_be_stream: &mut bool) -> Result {
    let queue = short("queue", source.name)?;
    let is_stream = *may_be_stream && probes::accepts_offset(source, &queue).await?;
    let (connection, flaws) = connect(source.broker).await?;
    let consumer = Consumer { source, queue, channel: connection.create_channel().await?, flaws, busy };
    consumer.channel.basic_qos(PREFETCH, BasicQosOptions::default()).await?;
    if is_stream {
        // Another broker may ignore the offset.
        *may_be_stream = consumer.read_stream().await?;
        return Ok(());
    }
    let measuring = connection.create_channel().await?;
    tokio::select! {
        ended = consumer.read_queue() => ended,
        never = consumer.measure(&measuring) => never,
    }
}

impl Consumer<'_> {
    async fn read_queue(&self) -> Result {
        let (Source { inbox, retry, name, .. }, occupied) = (self.source, "the queue has another consumer");
        // Another consumer, such as a dead connection of this bridge, holds messages that must be stored first. Quorum
        // queues have no exclusive consumers.
        loop {
            if self.describe(&self.channel).await?.consumer_count() > 0 {
                retry.pause(occupied.into()).await;
            // Each delivery counts towards the limit of the queue, so none is taken in vain.
            } else if let Err(error) = inbox.prove_access(&self.source.tracked(name)).await {
                retry.wait(error.into()).await.map_err(Failure::Fatal)?;
            } else {
                break;
            }
        }
        let mut batches = self.subscribe(FieldTable::default()).await?;
        if self.describe(&self.channel).await?.consumer_count() > 1 {
            return Err(Failure::unavailable(occupied));
        }
        self.source.connected();
        loop {
            let (deliveries, last) = next_batch(&mut batches).await?;
            let _busy = self.busy.lock().await;
            let batch: Vec<_> = deliveries.into_iter().map(|delivery| self.received(delivery, None)).collect();
            // The messages stay here during an outage: a queue with a delivery limit drops those that return too often.
            retry.until_done(|| inbox.store(&batch, None)).await;
            retry.progress.moved(batch.len() as u64);
            self.channel.basic_ack(last, BasicAckOptions { multiple: true }).await?;
            // An acknowledgement has no reply, but a channel handles its requests in order.
            self.channel.basic_qos(PREFETCH, BasicQosOptions::default()).await?;
        }
    }

    /// Reads a stream until it must be attached again. Returns whether it is a stream.
    async fn read_stream(&self) -> Result<bool> {
        let Source { inbox, retry, .. } = self.source;
        let (mut stream, arguments) = Stream::resume(self.source).await?;
        let mut batches = self.subscribe(arguments).await?;
        let attached = Instant::now();
        self.source.connected();
        loop {
            let delivered = tokio::select! {
                biased;
                delivered = next_batch(&mut batches) => delivered,
                () = stream.idle(attached) => return Ok(true),
            };
            let ((deliveries, last), from, mut batch, mut failure) = (delivered?, stream.next, Vec::new(), None);
            retry.progress.estimate(deliveries.len() == BATCH_MESSAGES);
            for delivery in deliveries {
                let Some(offset) = probes::offset(&delivery) else { return Ok(false) };
                let received = self.received(delivery, Some(offset));
                match stream.take(&received).await {
                    Ok(is_new) => batch.extend(is_new.then_some(received)),
                    Err(error) => {
                        failure = Some(error);
                        break;
                    }
                }
            }
            if !retry.until_done(|| inbox.advance(&stream.tracked, from, &batch, stream.next)).await {
                return Ok(true);
            }
            if let Some(last) = batch.last() {
                retry.progress.moved(batch.len() as u64);
                stream.anchor_at(last).await;
            }
            if stream.silence().is_none() || attached.elapsed() > REPORT_INTERVAL {
                retry.progress.block(stream.silence());
            }
            failure.map_or(Ok(()), Err)?;
            self.channel.basic_ack(last, BasicAckOptions { multiple: true }).await?;
        }
    }

    /// Measures the backlog. A failure must not interrupt the storing of messages, which may have no ids.
    async fn measure<T>(&self, channel: &Channel) -> T {
        loop {
            if let Ok(queue) = self.describe(channel).await {
                self.source.retry.progress.measure(queue.message_count().into());
            }
            sleep(REPORT_INTERVAL).await;
        }
    }

    async fn describe(&self, channel: &Channel) -> Result<Queue> {
        let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
        Ok(channel.queue_declare(self.queue.clone(), passive, FieldTable::default()).await?)
    }

    async fn subscribe(&self, arguments: FieldTable) -> Result<ReadyChunks<lapin::Consumer>> {
        let consumer =
            self.channel.basic_consume(self.queue.clone(), "".into(), BasicConsumeOptions::default(), arguments);
        Ok(consumer.await?.ready_chunks(BATCH_MESSAGES))
    }

    /// Converts a delivery, which has an offset if it is from a stream.
    fn received(&self, delivery: Delivery, offset: Option<u64>) -> Received {
        let Delivery { delivery_tag, properties, routing_key, redelivered, data, .. } = delivery;
        let text = |text: &Option<ShortString>| text.as_ref().map(ShortString::to_string).filter(|it| !it.is_empty());
        let headers = properties.headers().iter().flat_map(FieldTable::inner);
        let headers = headers.filter(|(name, _)| !DELIVERY_HEADERS.contains(&name.as_str()));
        let others = [
            ("correlation-id", properties.correlation_id()),
            (CONTENT_ENCODING, properties.content_encoding()),
            ("reply-to", properties.reply_to()),
            ("app-id", properties.app_id()),
            ("user-id", properties.user_id()),
        ];
        let others = others.into_iter().filter_map(|(name, value)| Some((name.into(), Some(text(value)?.into()))));
        let mut message = Message {
            id: text(properties.message_id()).unwrap_or_default(),
            kind: text(properties.kind()).or(text(&Some(routing_key))).unwrap_or_else(|| self.queue.to_string()),
            time: properties.timestamp().and_then(time),
            key: None,
            content_type: text(properties.content_type()),
            headers: headers.map(|(name, value)| (name.to_string(), bytes(value))).chain(others).collect(),
            // AMQP cannot tell an empty body from none.
            body: Some(data).filter(|data| !data.is_empty()),
            flaw: self.flaws.lock().remove(&delivery_tag),
        };
        // A hash of the content would drop the second of two equal messages.
        if message.id.is_empty() && message.mode() == Mode::Plain {
            message.id = offset.map_or_else(|| Uuid::new_v4().to_string(), |offset| format!("{}/{offset}", self.queue));
            if redelivered {
                tracing::warn!(
                    id = message.id,
                    "a message without a message-id was redelivered, and may be stored twice"
                );
            }
        }
        Received { message, next: offset.map_or(0, |offset| offset + 1) }
    }
}

/// Returns the deliveries that have arrived, and the tag of the last.
async fn next_batch(batches: &mut ReadyChunks<lapin::Consumer>) -> Result<(Vec<Delivery>, u64)> {
    let batch = batches.next().await.ok_or_else(|| Failure::unavailable("the broker cancelled the consumer"))?;
    let deliveries = batch.into_iter().collect::<Result<Vec<_>, _>>()?;
    let last = deliveries.last().map_or(0, |delivery| delivery.delivery_tag);
    Ok((deliveries, last))
}

fn time(seconds: u64) -> Option<jiff::Timestamp> {
    jiff::Timestamp::from_second(seconds.try_into().ok()?).ok()
}

fn bytes(value: &AMQPValue) -> Option<Vec<u8>> {
    match value {
        AMQPValue::LongString(text) => Some(text.as_bytes().into()),
        AMQPValue::ByteArray(bytes) => Some(bytes.as_slice().into()),
        other => match to_json(other) {
            Value::Null => None,
            Value::String(text) => Some(text.into()),
            json => Some(json.to_string().into()),
        },
    }
}

fn to_json(value: &AMQPValue) -> Value {
    match value {
        AMQPValue::LongString(text) => String::from_utf8_lossy(text.as_bytes()).into(),
        AMQPValue::Timestamp(seconds) => time(*seconds).map_or(json!(seconds), |time| time.to_string().into()),
        AMQPValue::FieldArray(items) => items.as_slice().iter().map(to_json).collect(),
        AMQPValue::FieldTable(table) => {
            table.inner().iter().map(|(name, item)| (name.as_str(), to_json(item))).collect()
        }
        // serde writes these as an object with the name of the type as its only key.
        scalar => json!(scalar).as_object().and_then(|typed| typed.values().next().cloned()).unwrap_or_default(),
    }
}
