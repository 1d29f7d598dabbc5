//! AMQP 0-9-1, with RabbitMQ's publisher confirms.

pub(crate) mod frames;
mod relay;

mod connection;

mod chunks;
mod probes;

mod gaps;
mod stream;

mod consumer;
mod producer;

pub(crate) use consumer::consume;
pub(crate) use producer::Producer;
