//! This node's links to the other nodes, and what it asks them.

pub(crate) mod founding;
pub(crate) mod member_links;
pub(crate) mod peer_report;
pub(crate) mod requests;
