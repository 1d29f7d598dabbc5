//! The command line of Evener. It uses the public client API, and is a crate of its own so that programs that embed a
//! node do not compile it.

#[doc(hidden)]
pub use commands::command;
#[cfg(feature = "testing")]
#[doc(hidden)]
pub use commands::fuzz;
pub use commands::main;
#[doc(hidden)]
pub use harness::ReservedPort;

mod commands;

mod activity;
mod bench;
mod demo;
mod harness;
mod text;
