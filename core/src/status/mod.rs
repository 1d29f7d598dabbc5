//! What operators see of a cluster: the state of each segment, what limits a processor, the verdict, and the timeline.

pub mod bottleneck;
pub mod health;
mod segment_state;
pub mod timeline;
mod worker_state;

pub use self::{
    segment_state::{Observed, SegmentState},
    worker_state::{Activity, WorkerState, is_slow},
};
