//! Persistent streams. Each is a remote processor, and each client that opens it is a worker.

mod filter;
mod policy;

mod definition;
mod lanes;

mod consumer;
mod service;

pub(crate) use service::Service;
