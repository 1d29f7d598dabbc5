//! The arguments that determine a run.

use std::fmt;

/// The arguments that determine a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Case {
    /// The seed of all random numbers.
    pub seed: u64,
    /// The virtual seconds with faults.
    pub seconds: u64,
}

impl Case {
    /// Creates a case whose plan is drawn from the seed.
    #[must_use]
    pub fn new(seed: u64, seconds: u64) -> Self {
        Self { seed, seconds }
    }

    /// Returns the arguments of the simulator.
    #[must_use]
    pub fn args(&self) -> Vec<String> {
        vec!["--seed".into(), self.seed.to_string(), "--seconds".into(), self.seconds.to_string()]
    }

    /// Returns the command that repeats the run.
    #[must_use]
    pub fn command(&self) -> String {
        format!("cargo run -p evener-tests --bin sim -- {} --trace", self.args().join(" "))
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}", self.seed)
    }
}
