//! What operators see of the whole cluster: the verdict, the overview, actors, operations and the timeline.

pub(super) mod actors;
mod bridges;
mod conclusions;
mod facts;
pub(super) mod operations;
pub(super) mod overview;
pub(super) mod sampler;
pub(super) mod timeline;
mod why;
