//! What the actors share: timers, rows on the status board, supervised tasks, and the messages of a coordinator.

pub(super) mod coordinator_message;
pub(super) mod status_row;
pub(super) mod task;
pub(super) mod timer;
pub(super) mod watch;
