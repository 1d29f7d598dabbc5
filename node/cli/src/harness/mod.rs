//! The harness of `demo` and `bench`: nodes as child processes, signals that end a run, and the load of the machine.

mod distance;
mod interrupt;
mod keyboard;
mod machine;
mod nodes;
pub(crate) mod parent_watch;
mod port;
mod processor;

pub(crate) use interrupt::Interrupt;
pub(crate) use keyboard::Keyboard;
pub(crate) use machine::{MachineTime, TimeShares, cpu_seconds};
pub(crate) use nodes::{NODE_VARIABLE, Nodes};
pub use port::ReservedPort;
pub(crate) use processor::exec_definition;
