//! Bridges between Evener and Kafka or AMQP 0-9-1 brokers, as `evener bridge` runs them.
//!
//! [`Outbound`] publishes events at least once, in the order of each sequence. [`Inbound`] stores messages as events.
//! The manual's page `docs/reference/bridges.md` has the formats.
//!
//! This crate builds librdkafka, which needs `make`, a C++ compiler, `pkg-config` and the headers of OpenSSL.
//! OAuth also needs the development files of libcurl. With the feature `complete`, the build fails without them.
//!
//! ```no_run
//! use evener::{Node, Processor};
//! use evener_brokers::{Broker, Outbound, Security};
//!
//! # async fn example() -> evener::Result {
//! let broker = Broker::new("kafka://kafka-1:9092", &Security::default())?;
//! let shared = Processor::new("orders-out").types(["order.placed.v1"]);
//! Outbound::new(broker, "orders").run(&Node::connect("http://node-1:4750")?, shared).await
//! # }
//! ```

mod extensions;
mod progress;

mod failure;
mod payload;
mod properties;
mod renewable;
mod security;

mod binding;
mod broker;

mod inbox;
mod publisher;

mod batches;

mod source;

mod amqp;
mod kafka;

mod inbound;
mod outbound;
mod rejected;

#[cfg(feature = "testing")]
#[doc(hidden)]
pub mod fuzz;

pub use binding::Mode;
pub use broker::Broker;
pub use inbound::Inbound;
pub use inbox::REJECTED_TYPE;
pub use outbound::Outbound;
pub use rejected::{Rejected, Retried};
pub use security::{Sasl, Security};

/// Programs spawn the bridges as tasks.
#[cfg(test)]
fn _futures_are_send(inbound: &Inbound, outbound: &Outbound, node: &evener::Node) -> impl Send {
    (inbound.run(node, async {}), outbound.run(node, evener::Processor::new("")))
}
