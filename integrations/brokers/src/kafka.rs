//! Kafka 3.1 and later.
//!
//! rskafka supplies the framing, version negotiation, SASL and the encoding of batches. Its client is not used, because
//! it returns aborted records, fails on transaction markers and null headers, cannot pass an empty batch, repeats
//! throttled writes, and knows no topic ids.

mod connection;
mod consumer;
#[cfg(feature = "testing")]
pub mod fuzz;
mod producer;
mod records;
mod requests;

pub(crate) use consumer::Consumer;
pub(crate) use producer::Producer;
