//! Evener is an event store and event processor in one. A *node* runs inside your program: the nodes of a cluster keep
//! one durable, gapless, replicated log of events. Your handlers, plain async functions, make up named *processors*,
//! whose segments the cluster shares evenly over its nodes, hands over without a pause, and takes over from a node that
//! fails.
//!
//! ```no_run
//! use evener::prelude::*;
//! use std::sync::{Arc, atomic::{AtomicI64, Ordering::SeqCst}};
//!
//! #[derive(Event, Serialize, Deserialize)]
//! #[event(name = "account.credited.v1", key = account)] // a stable name; the field that orders events
//! struct Credited { account: String, cents: i64 }
//!
//! async fn add(event: Credited, State(total): State<Arc<AtomicI64>>) {
//!     total.fetch_add(event.cents, SeqCst);
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result {
//!     let total = Arc::new(AtomicI64::new(0));
//!     let node = Node::from_env()? // flags > EVENER_* > evener.toml > one node in ./data
//!         .log_to_stderr()?
//!         .processor(Processor::new("total").on(add).with_state(total.clone()))
//!         .start().await?;
//!     node.append("account-7", [Credited { account: "7".into(), cents: 100 }]).await?;
//!     node.caught_up("total").await?; // read your writes
//!     println!("{} cents", total.load(SeqCst));
//!     node.run().await // until Ctrl-C or SIGTERM
//! }
//! ```
//!
//! The program also needs `cargo add serde --features derive` and `cargo add tokio --features full`. Started without
//! flags, it is a cluster of one node: it listens on `127.0.0.1`, for clients on port 4750, which also serves a status
//! page, and for peers on port 4751, and keeps its log in `./data`. `--help` lists the flags; unknown ones are refused.
//!
//! # What is guaranteed
//!
//! - **Durable**: events that `append` has acknowledged are synced to disk on a majority of the nodes.
//! - **All or nothing, in one order**: the events of one `append` are stored one after the other, or none of them is.
//!   Its conditions ([`Append::expecting`], [`Append::unless`]) are evaluated at its place
//!   in the log.
//! - **In order, at least once**: events of one sequence, which share a `key` (or a stream, if they have no key), are
//!   handled one after the other in the order of the log, each at least once per processor. An event is handled again
//!   if its handler failed, or its node failed before the progress was stored, so handlers must be idempotent.
//! - **Exactly once into the log**: events that a handler appends with [`Emit`] are stored once for each event that it
//!   handles, whatever happens.
//! - **Exactly once into your database**: what a handler writes through its `Checkpoint` takes effect once for each
//!   event, in PostgreSQL or SQLite. This requires the feature `postgres` or `sqlite`.
//! - **Fenced**: a node that was frozen or partitioned changes nothing once another has taken over its segment.
//!   A `Checkpoint` fences it off in your database, too. In any other database, store the epoch of each [`Claim`] and
//!   refuse a lower one; [`Claim`] shows how.
//! - **Isolated**: a sequence that keeps failing is set aside after its first failure and tried again on a schedule
//!   (after 1 s, then twice as long up to 60 s, ten attempts in all), and the others continue. A handler returns an
//!   [`Error`] to decide otherwise; [`Node::dead_letters`] lists what is set aside.
//!
//! # Other event stores
//!
//! Events can also be in a PostgreSQL database of yours, without a cluster: [`stores`] has one interface for all event
//! stores, and copies events from one to another. The same processors run there, shared by all programs that use the
//! database.
//!
//! # Tests
//!
//! `Node::ephemeral()` is a node in memory that uses the test's clock and opens no port. **It requires the feature
//! `testing`**: `cargo add evener --dev --features testing` (in addition to the program's own dependency).
//!
#![cfg_attr(feature = "testing", doc = "```")]
#![cfg_attr(not(feature = "testing"), doc = "```ignore")]
//! # use evener::prelude::*;
//! # #[derive(Event, Serialize, Deserialize)]
//! # #[event(name = "account.credited.v1", key = account)]
//! # struct Credited { account: String, cents: i64 }
//! # async fn add(_: Credited) {}
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result {
//! // #[tokio::test(start_paused = true)]
//! let node = Node::ephemeral().processor(Processor::new("total").on(add)).start().await?;
//! node.append("account-7", [Credited { account: "7".into(), cents: 100 }]).await?;
//! node.caught_up("total").await?;
//! # Ok(())
//! # }
//! ```
//!
//! `testing::TestCluster` is a cluster of several such nodes, which a test can crash, cut off and restart.
//! `testing::Scenario` tests one processor: given these events, when these follow, then it emits those.
//!
//! # Without the server
//!
//! The default feature `server` has embedded nodes and [`stores`]. The crate `evener-client` is this crate without it.
//!
//! # Logging
//!
//! The library logs through the crate `tracing`. **Nothing is shown unless the program asks for it**: by
//! [`NodeBuilder::log_to_stderr`], as above, or by a subscriber of its own, such as `tracing_subscriber::fmt::init()`.
//!
//! # Deployment
//!
//! Start the same program on three machines. The first one bootstraps the cluster, the others join it:
//!
//! ```sh
//! program --name n1 --listen 10.0.0.1:4750 --peer-listen 10.0.0.1:4751 --secure --bootstrap
//! program --name n2 --listen 10.0.0.2:4750 --peer-listen 10.0.0.2:4751 --invite-file invite --join 10.0.0.1:4751
//! program --name n3 --listen 10.0.0.3:4750 --peer-listen 10.0.0.3:4751 --invite-file invite --join 10.0.0.1:4751
//! ```
//!
//! The first node writes `tls/ca.pem` and `admin.token` to its data directory. With these, `evener cluster invite`
//! prints an invitation for each further node. From its second start on, give the first node `--join` with the others'
//! addresses instead of `--bootstrap`, so that it creates no second cluster if it loses its disk.
//!
//! A node whose directory belongs to a member continues as that member and ignores
//! `--bootstrap` and `--join`. The folder `deploy` of the repository has a systemd unit, an image, a chart and alerts,
//! and `docs` has the manual. The binary `evener` (package `evener-cli`) is both a node without handlers and the
//! command line for any node (`evener processor show total`).
//!
//! # Further reading
//!
//! | for | see |
//! |---|---|
//! | events | [`derive@Event`], [`trait@Event`], [`Raw`] |
//! | handlers: what they may take and return | [`FromDelivery`], [`Emit`], [`Outcome`], [`Error`] |
//! | processors | [`Processor`], [`Component`], [`Sequencing`], [`OnError`], [`Start`] |
//! | state in memory that includes the program's own appends | [`Node::run_inline`] |
//! | appending, reading, following | [`Node::append`], [`Node::read`], [`Node::tail`] |
//! | decisions on what is stored | [`Aggregate`], [`Node::decide`], [`Node::decide_by_tags`], [`Snapshots`] |
//! | settings | [`Node::from_env`], [`NodeBuilder::set`], [`settings::Settings`] |
//! | using a cluster as a client | [`Node::connect`] |
//! | events in PostgreSQL, or in several stores | [`stores`] |
//! | connecting Evener to another product | [`integration`] |
//! | errors of the cluster | [`error::ApiError`], [`codes`] |
//!
//! [`Append::expecting`]: node::Append::expecting
//! [`Append::unless`]: node::Append::unless
//! [`NodeBuilder::log_to_stderr`]: node::NodeBuilder::log_to_stderr
//! [`NodeBuilder::set`]: node::NodeBuilder::set

// `#[derive(Event)]` refers to this crate by name, also inside the crate.
#[cfg(test)]
extern crate self as evener;

use evener_api::{
    api,
    internal::{log, model, process},
};
#[cfg(feature = "server")]
use evener_server::{internal::delivery, metrics};

pub mod node;
pub mod prelude;

#[cfg(feature = "server")]
pub mod stores;

#[cfg(feature = "server")]
pub mod integration;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod internal;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

#[doc(inline)]
pub use evener_api::exports::*;
#[cfg(not(feature = "server"))]
#[doc(hidden)]
pub use evener_api::internal;
#[cfg(not(feature = "server"))]
#[doc(inline)]
pub use evener_api::{api as engine, settings};
#[cfg(feature = "server")]
#[doc(inline)]
pub use evener_server::{VERSION, engine, object_storage, protocol, settings};
#[doc(inline)]
pub use node::{Node, Process};
