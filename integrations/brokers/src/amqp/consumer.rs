//! Consumes a queue, and acknowledges messages once they are stored.

use futures::StreamExt;
use lapin::{
    Channel,
    message::Delivery,
    options::{BasicAckOptions, BasicConsumeOptions, BasicQosOptions, QueueDeclareOptions},
    types::{AMQPValue, FieldTable, ShortString},
};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use uuid::Uuid;

use super::connection::{connect, short};
use crate::{
    binding::{Message, Mode},
    broker::Broker,
    failure::{Failure, Result, Retry},
    inbox::{Inbox, Received},
};

/// Messages that are delivered but not yet acknowledged.
const PREFETCH: u16 = 512;
/// Headers that change when a message is delivered again, which would make it another event with the same id.
const DELIVERY_HEADERS: [&str; 2] = ["x-delivery-count", "x-acquired-count"];

/// Stores messages until the connection fails. Holds `busy` from storing messages until the broker has their
/// acknowledgement, so that a clean stop repeats none.
pub(crate) async fn consume(
    broker: &Broker,
    queue: &str,
    inbox: &Inbox,
    busy: &Mutex<()>,
    retry: &mut Retry,
) -> Result {
    let (queue, connection) = (short("queue", queue)?, connect(broker).await?);
    let channel = connection.create_channel().await?;
    channel.basic_qos(PREFETCH, BasicQosOptions::default()).await?;
    // Another consumer, such as a dead connection of this bridge, holds messages that must be stored first. Quorum
    // queues have no exclusive consumers.
    let occupied = || Failure::unavailable("the queue has another consumer");
    while consumers(&channel, &queue).await? > 0 {
        retry.wait(occupied()).await?;
    }
    let options = BasicConsumeOptions::default();
    let consumer = channel.basic_consume(queue.clone(), "".into(), options, FieldTable::default()).await?;
    if consumers(&channel, &queue).await? > 1 {
        return Err(occupied());
    }
    retry.connected(broker);
    let mut batches = consumer.ready_chunks(usize::from(PREFETCH / 2));
    while let Some(deliveries) = batches.next().await {
        let _busy = busy.lock().await;
        let (mut batch, mut last) = (Vec::new(), 0);
        for delivery in deliveries {
            let delivery = delivery?;
            last = delivery.delivery_tag;
            batch.push(Received { message: message(delivery, &queue), next: 0 });
        }
        // The messages stay here during an outage: a queue with a delivery limit drops those that return too often.
        while let Err(error) = inbox.store(&batch, None).await {
            retry.wait(error.into()).await?;
        }
        channel.basic_ack(last, BasicAckOptions { multiple: true }).await?;
        // An acknowledgement has no reply, but a channel handles its requests in order.
        channel.basic_qos(PREFETCH, BasicQosOptions::default()).await?;
    }
    Err(Failure::unavailable("the broker cancelled the consumer"))
}

async fn consumers(channel: &Channel, queue: &ShortString) -> Result<u32> {
    let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
    Ok(channel.queue_declare(queue.clone(), passive, FieldTable::default()).await?.consumer_count())
}

fn message(delivery: Delivery, queue: &ShortString) -> Message {
    let Delivery { properties, routing_key, redelivered, data, .. } = delivery;
    let text = |text: &Option<ShortString>| text.as_ref().map(ShortString::to_string).filter(|text| !text.is_empty());
    let headers = properties.headers().iter().flat_map(FieldTable::inner);
    let headers = headers.filter(|(name, _)| !DELIVERY_HEADERS.contains(&name.as_str()));
    let others = [("correlation-id", properties.correlation_id()), ("content-encoding", properties.content_encoding())];
    let others = others.into_iter().filter_map(|(name, value)| Some((name.into(), Some(text(value)?.into()))));
    let mut message = Message {
        id: text(properties.message_id()).unwrap_or_default(),
        kind: text(properties.kind()).or(text(&Some(routing_key))).unwrap_or_else(|| queue.to_string()),
        time: properties.timestamp().and_then(time),
        key: None,
        content_type: text(properties.content_type()),
        headers: headers.map(|(name, value)| (name.to_string(), bytes(value))).chain(others).collect(),
        body: Some(data),
    };
    // A hash of the content would drop the second of two equal messages.
    if message.id.is_empty() && message.mode() == Mode::Plain {
        message.id = Uuid::new_v4().to_string();
        if redelivered {
            tracing::warn!(id = message.id, "a message without a message-id was redelivered, and may be stored twice");
        }
    }
    message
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
