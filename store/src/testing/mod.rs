//! What tests need: the decoders to fuzz, and random samples.

pub mod fuzz;
#[cfg(test)]
pub(crate) mod samples;
