//! AMQP 0-9-1, with RabbitMQ's publisher confirms.

mod connection;
mod consumer;
mod producer;

pub(crate) use consumer::consume;
pub(crate) use producer::Producer;
