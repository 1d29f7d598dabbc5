//! The small files in which a node records facts about itself and its log, such as its vote and the watermark.

pub(crate) mod boot;
pub mod lost_tail;
pub mod members;
pub mod rejoin;
pub mod vote;
pub(crate) mod watermark;
