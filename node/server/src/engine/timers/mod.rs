//! Timers and the log's time, and the transfer of timers and erasures by an export or a copy.

mod imported;
mod test_time;
mod time;
mod timer_verbs;
mod transfer;
