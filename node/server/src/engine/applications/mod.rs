//! Applications that connect to a [gateway](super::gateway): which node hosts them, and their processors as every node
//! shows and changes them.

mod changes;
mod choice;
mod findings;
mod host;
mod orders;
mod readers;
mod status;

pub(super) use changes::{change, is_for_application};
pub(super) use findings::{all_findings, explain};
pub use host::{Applications, Host};
pub(super) use orders::{history, operation, operations};
pub(super) use status::{processor, processors, readers, reported};
