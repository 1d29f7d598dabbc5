//! How a node gets the cluster's log, when it is new, damaged, diverged or rolled back.

pub(crate) mod damage_survey;
pub(crate) mod divergence;
pub(crate) mod heads;
pub(crate) mod join;
pub(crate) mod log_copy;
pub(crate) mod new_node;
pub(crate) mod repair;
pub(crate) mod rollback;
