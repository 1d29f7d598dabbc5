//! What AMQP reveals about the offsets of a stream. Each question takes a connection of its own.

use std::time::Duration;

use futures::StreamExt;
use lapin::{
    Connection, Consumer,
    message::Delivery,
    options::{BasicConsumeOptions, BasicQosOptions, QueueDeclareOptions},
    types::{AMQPValue, FieldTable, ShortString},
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::connection::{connect, is_precondition, short};
use crate::{failure::Result, source::Source};

/// The argument of a consumer, and the header of a delivery.
pub(super) const OFFSET: &str = "x-stream-offset";
/// How long the broker may take to deliver the next of the messages at the end of a stream.
const END_WAIT: Duration = Duration::from_secs(1);
/// How long it may take to deliver a message that it has.
pub(super) const DELIVERY_WAIT: Duration = Duration::from_secs(5);
/// How long it may take to count the offsets of a stream, which it does every 5 s.
const COUNT_WAIT: Duration = Duration::from_secs(7);

/// Returns whether a queue may be a stream: RabbitMQ refuses an offset for any other, without a delivery.
pub(super) async fn accepts_offset(source: &Source<'_>, queue: &ShortString) -> Result<bool> {
    let (connection, _) = connect(source.broker).await?;
    let channel = connection.create_channel().await?;
    channel.basic_qos(1, BasicQosOptions::default()).await?;
    let arguments = starting_at(AMQPValue::LongString("next".into()));
    match channel.basic_consume(queue.clone(), "".into(), BasicConsumeOptions::default(), arguments).await {
        Err(error) if is_precondition(&error) => Ok(false),
        consumer => Ok(consumer.map(|_| true)?),
    }
}

/// Returns the offset of the oldest message that is delivered.
pub(super) async fn oldest(source: &Source<'_>) -> Result<Option<u64>> {
    let (_connection, mut consumer) = attach(source, "first", 1).await?;
    let delivery = timeout(DELIVERY_WAIT, consumer.next()).await.ok().flatten().transpose()?;
    Ok(delivery.as_ref().and_then(offset))
}

/// Returns the offset after the last message. The broker does not tell it, but delivers the last few messages.
pub(super) async fn end(source: &Source<'_>) -> Result<u64> {
    let (_connection, mut consumer) = attach(source, "last", u16::MAX).await?;
    let (mut end, deadline) = (0, Instant::now() + 2 * END_WAIT);
    while let Ok(Ok(Some(delivery))) = timeout_at(deadline, timeout(END_WAIT, consumer.next())).await {
        end = offset(&delivery?).map_or(end, |offset| offset + 1);
    }
    Ok(end)
}

/// Returns how many offsets the stream had at some time during this call, including those that are not delivered.
pub(super) async fn count(source: &Source<'_>) -> Result<u64> {
    sleep(COUNT_WAIT).await;
    let (connection, _) = connect(source.broker).await?;
    let (channel, queue) = (connection.create_channel().await?, short("queue", source.name)?);
    let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
    Ok(channel.queue_declare(queue, passive, FieldTable::default()).await?.message_count().into())
}

async fn attach(source: &Source<'_>, start: &str, prefetch: u16) -> Result<(Connection, Consumer)> {
    let (connection, _) = connect(source.broker).await?;
    let channel = connection.create_channel().await?;
    channel.basic_qos(prefetch, BasicQosOptions::default()).await?;
    let (queue, arguments) = (short("queue", source.name)?, starting_at(AMQPValue::LongString(start.into())));
    Ok((connection, channel.basic_consume(queue, "".into(), BasicConsumeOptions::default(), arguments).await?))
}

pub(super) fn offset(delivery: &Delivery) -> Option<u64> {
    delivery.properties.headers().as_ref()?.inner().get(OFFSET)?.as_long_long_int()?.try_into().ok()
}

pub(super) fn starting_at(offset: AMQPValue) -> FieldTable {
    let mut arguments = FieldTable::default();
    arguments.insert(OFFSET.into(), offset);
    arguments
}
