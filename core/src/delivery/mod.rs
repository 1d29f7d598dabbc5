//! What a node decides around its calls of handlers: which processors an entry wakes, whether an event must wait,
//! whether a failure counts, and whether a node or worker still gets events.

pub mod back_pressure;
pub mod circuit_breaker;
pub mod evidence;
pub mod grouping;
pub mod interest;
pub mod quarantine;
pub mod responsiveness;
pub mod slots;
pub mod unstored;
