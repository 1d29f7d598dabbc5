//! The result of a run.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    counts::Counts,
    fault_kind::{FaultKind, Recovery},
    plan::Plan,
};
use crate::oracle::Violation;

/// The minimum rate of acknowledgements in a valid run.
const ACKNOWLEDGED_PER_SECOND_MIN: u64 = 2;
/// A valid run has at least one effective fault per this many seconds.
const SECONDS_PER_EFFECTIVE_FAULT_MAX: u64 = 10;

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The plan of the run.
    pub plan: Plan,
    /// The violations of promises.
    pub violations: Vec<Violation>,
    /// Whether the faults have left the cluster waiting for an operator, as the guarantees allow.
    pub is_beyond_promises: bool,
    /// The number of acknowledged appends.
    pub acknowledged: u64,
    /// The number of events in the log at the end.
    pub events: u64,
    /// The number of handled events, counted per processor.
    pub handled: u64,
    /// The number of faults that took effect, by kind.
    pub effective_faults: Counts<FaultKind>,
    /// The number of recoveries, by kind.
    pub recoveries: Counts<Recovery>,
    /// The virtual time of the run.
    pub virtual_time: Duration,
    /// The number of lines in the trace, and their hash.
    pub trace: (u64, u64),
}

/// The figures of a run that a soak adds up.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    /// The verdict.
    pub verdict: RunVerdict,
    /// The virtual time of the run.
    pub virtual_seconds: u64,
    /// The number of faults that took effect, by kind.
    pub faults: Counts<FaultKind>,
    /// The number of recoveries, by kind.
    pub recoveries: Counts<Recovery>,
}

/// The verdict on a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunVerdict {
    /// Every promise held under faults and load.
    Held,
    /// A promise was broken.
    Broken,
    /// The run proves nothing: too few faults took effect, too few appends were acknowledged, or the faults were
    /// beyond the promises.
    Invalid,
}

impl Report {
    /// Returns the verdict.
    #[must_use]
    pub fn verdict(&self) -> RunVerdict {
        match (self.violations.is_empty(), self.is_valid() && !self.is_beyond_promises) {
            (false, _) => RunVerdict::Broken,
            (true, false) => RunVerdict::Invalid,
            (true, true) => RunVerdict::Held,
        }
    }

    fn is_valid(&self) -> bool {
        let seconds = self.plan.safety.as_secs();
        let has_load = self.acknowledged >= seconds * ACKNOWLEDGED_PER_SECOND_MIN;
        match self.plan.scenario {
            Some(kind) => (has_load || kind.stops_appends()) && self.effective_faults.kinds().any(|it| *it == kind),
            None => has_load && self.effective_faults.total() >= seconds / SECONDS_PER_EFFECTIVE_FAULT_MAX,
        }
    }

    /// Returns the figures that a soak adds up.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let (virtual_seconds, faults) = (self.virtual_time.as_secs(), self.effective_faults.clone());
        Summary { verdict: self.verdict(), virtual_seconds, faults, recoveries: self.recoveries.clone() }
    }
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(
            f,
            "{} {:?}: {} acknowledged, {} events, {} handled in {:.0} virtual s; effective faults: {}; \
             recoveries: {}; {} lines of trace {:016x}",
            self.plan.case(),
            self.verdict(),
            self.acknowledged,
            self.events,
            self.handled,
            self.virtual_time.as_secs_f64(),
            self.effective_faults,
            self.recoveries,
            self.trace.0,
            self.trace.1,
        )?;
        for violation in self.violations.iter().take(20) {
            writeln!(f, "  {violation}")?;
        }
        if self.is_beyond_promises {
            writeln!(f, "  no leader can be elected: a voter with a torn log waits for one that has lost its disk")?;
        }
        if self.verdict() != RunVerdict::Held {
            writeln!(f, "  repeat: {}", self.plan.case().command())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::Case;

    fn kills(count: u64) -> Counts<FaultKind> {
        let mut faults = Counts::default();
        faults.add(FaultKind::Kill, count);
        faults
    }

    #[test]
    fn a_run_with_too_little_load_or_faults_is_invalid_and_one_with_a_violation_is_broken() {
        let mut report = Report {
            plan: Plan::new(Case::new(1, 60)),
            violations: Vec::new(),
            is_beyond_promises: false,
            acknowledged: 120,
            events: 600,
            handled: 0,
            effective_faults: kills(6),
            recoveries: Counts::default(),
            virtual_time: Duration::from_secs(80),
            trace: (1, 1),
        };
        assert_eq!(report.verdict(), RunVerdict::Held);
        report.acknowledged = 119;
        assert_eq!(report.verdict(), RunVerdict::Invalid);
        report.acknowledged = 120;
        report.effective_faults = kills(5);
        assert_eq!(report.verdict(), RunVerdict::Invalid);
        report.plan.scenario = Some(FaultKind::Kill);
        assert_eq!(report.verdict(), RunVerdict::Held);
        report.plan.scenario = Some(FaultKind::TornWrite);
        assert_eq!(report.verdict(), RunVerdict::Invalid);
        report.violations.push(Violation { promise: "P1", what: "x".into() });
        assert_eq!(report.verdict(), RunVerdict::Broken);
        assert!(report.to_string().contains("--seed 1 --seconds 60"));
    }
}
