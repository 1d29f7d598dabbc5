//! What operators see: the health verdict and the timeline.

pub mod health;
pub mod timeline;
