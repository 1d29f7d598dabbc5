//! The arguments that determine a run.

use std::fmt;

use super::{fault_kind::FaultKind, sim_rng::SimRng};

/// The command that builds the optimized simulator, and runs it with the arguments that follow.
pub const COMMAND: &str = "cargo run --profile sim -p evener-sim --";

/// The arguments that determine a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Case {
    /// The seed of all random numbers.
    pub seed: u64,
    /// The virtual seconds with faults.
    pub seconds: u64,
    /// The only kind of fault; `None` if the kinds are drawn from the seed.
    pub scenario: Option<FaultKind>,
    /// Whether no processor is automatic, whatever the seed says.
    pub has_fixed_segments: bool,
}

impl Case {
    /// Creates a case whose plan is drawn from the seed.
    #[must_use]
    pub fn new(seed: u64, seconds: u64) -> Self {
        Self { seed, seconds, scenario: None, has_fixed_segments: false }
    }

    /// Creates a case of a soak: one seed in three is the scenario of a staged fault.
    #[must_use]
    pub fn drawn(seed: u64, seconds: Option<u64>) -> Self {
        let mut rng = SimRng::new(seed).derive("soak");
        let scenario = rng.once_in(3).then(|| rng.pick(&[&FaultKind::STAGED[..], &FaultKind::SCRIPTED].concat()));
        Self::of_soak(seed, seconds, scenario)
    }

    /// Creates a case of a soak with a given scenario. Without `seconds`, most are short, so that more plans are tried.
    #[must_use]
    pub fn of_soak(seed: u64, seconds: Option<u64>, scenario: Option<FaultKind>) -> Self {
        // A short run may end before a node has two files of a kind.
        let is_long = scenario == Some(FaultKind::MisdirectedFile) || SimRng::new(seed).derive("is long").once_in(10);
        Self { seed, seconds: seconds.unwrap_or(if is_long { 60 } else { 20 }), scenario, has_fixed_segments: false }
    }

    /// Returns the arguments of the simulator.
    #[must_use]
    pub fn args(&self) -> Vec<String> {
        let mut args = vec!["--seed".into(), self.seed.to_string(), "--seconds".into(), self.seconds.to_string()];
        args.extend(self.scenario.into_iter().flat_map(|kind| ["--scenario".into(), kind.name()]));
        args.extend(self.has_fixed_segments.then(|| "--fixed-segments".into()));
        args
    }

    /// Returns the command that repeats the run.
    #[must_use]
    pub fn command(&self) -> String {
        format!("{COMMAND} {} --trace", self.args().join(" "))
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}", self.seed)?;
        self.scenario.map_or(Ok(()), |kind| write!(f, " of {}", kind.name()))
    }
}
