//! Event stores behind one interface: the log of a cluster, or a database.
//!
//! An [`EventStore`] appends, reads and follows events. The rules are the same for all of them: an append is stored
//! completely or not at all, its conditions hold at its place in the one order of events, and an event id is unique for
//! all time, so that a repeated append is answered and not stored again.
//!
//! | store | events are in |
//! |---|---|
//! | [`Node`](crate::Node) | the log of a cluster: in memory, on the disk of one node, or replicated |
//! | [`Node::connect`](crate::Node::connect) | the log of a cluster that this program is not a member of |
//! | `PostgresStore` (feature `postgres`) | a PostgreSQL database of yours |
//! | `MongoStore` (crate `evener-mongodb`) | a MongoDB database of yours |
//! | [`SequenceStore`] | an old store that nothing is appended to any more, and the new one after it |
//! | [`FilteringStore`] | another store, which gets only some of the events |
//! | [`InContext`] | one context of another store |
//! | [`EventsOnly`] | another store, whose timers and erasures a copy leaves out |
//!
//! [`Node::on`](crate::Node::on) returns a handle on any of them, with typed events, decisions and aggregates.
//! [`copy`] copies events from one store to another; they keep their ids, so that it can be repeated. [`follow`]
//! continues with each new event, and [`follow_all`] copies the events of several stores in one order.
//!
#![cfg_attr(feature = "testing", doc = "```")]
#![cfg_attr(not(feature = "testing"), doc = "```ignore")]
//! use evener::{prelude::*, stores::{FilteringStore, copy}};
//!
//! #[derive(Event, Serialize, Deserialize)]
//! #[event(name = "account.credited.v1", key = account)]
//! struct Credited { account: String, cents: i64 }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result {
//! let node = Node::ephemeral().start().await?;
//! let (seven, eight) = ("7".to_owned(), "8".to_owned());
//! node.append("account-7", [Credited { account: seven, cents: 100 }]).await?;
//! node.append("account-8", [Credited { account: eight, cents: 50 }]).await?;
//!
//! // A second store, which gets the events of one account.
//! let backup = Node::ephemeral().start().await?;
//! let only_seven = FilteringStore::new(backup.clone(), |event| event.stream.as_deref() == Some("account-7"));
//! copy(&node, Default::default(), &only_seven).await?;
//! assert_eq!(backup.read(Criteria::ANY).await?.events.len(), 1);
//! # Ok(())
//! # }
//! ```

mod lookup;

mod events_only;
mod filtering;
mod in_context;
mod sequence;

pub mod append;
pub(crate) mod copy;
mod follow;

#[doc(hidden)]
pub mod database;
#[cfg(feature = "postgres")]
mod postgres;

pub use copy::{Copied, copy};
#[doc(inline)]
pub use database::RunningProcessor;
pub use events_only::EventsOnly;
pub use filtering::FilteringStore;
pub use follow::{Source, follow, follow_all, recorded_name};
pub use in_context::InContext;
#[cfg(feature = "postgres")]
pub use postgres::PostgresStore;
pub use sequence::SequenceStore;

pub use crate::{
    api::{Page, Read, SaveSnapshot, SavedSnapshot},
    node::event_store::{ClusterContext, EventStore},
};
