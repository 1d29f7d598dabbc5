//! The totals of a soak.

use std::{fmt, time::Duration};

use super::{
    case::Case,
    counts::Counts,
    fault_kind::{FaultKind, Recovery},
    report::{RunVerdict, Summary},
};

/// How the process of a run ended.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The result of the run; `None` after a panic or a hang.
    pub summary: Option<Summary>,
    /// Why the run failed, if it did.
    pub failure: Option<String>,
}

/// The totals of a soak.
#[derive(Debug, Default)]
pub struct Tally {
    /// The real time that the soak took.
    pub real_time: Duration,
    runs: u64,
    invalid: Vec<Case>,
    virtual_seconds: u64,
    faults: Counts<FaultKind>,
    recoveries: Counts<Recovery>,
    failures: Vec<(Case, String)>,
}

impl Tally {
    /// Counts a run.
    pub fn add(&mut self, case: Case, outcome: Outcome) {
        self.runs += 1;
        self.failures.extend(outcome.failure.map(|failure| (case, failure)));
        let Some(summary) = outcome.summary else { return };
        self.invalid.extend((summary.verdict == RunVerdict::Invalid).then_some(case));
        self.virtual_seconds += summary.virtual_seconds;
        self.faults.merge(summary.faults);
        self.recoveries.merge(summary.recoveries);
    }

    /// Returns whether no run has failed.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.failures.is_empty()
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { runs, invalid, faults, recoveries, failures, .. } = self;
        let (minutes, hours) = (self.real_time.as_secs_f64() / 60.0, self.virtual_seconds as f64 / 3600.0);
        writeln!(f, "{runs} seeds in {minutes:.1} min of real time: {hours:.1} simulated hours")?;
        writeln!(f, "effective faults: {faults}")?;
        writeln!(f, "recoveries: {recoveries}")?;
        writeln!(f, "{} failing seeds; {} invalid ones, which prove nothing", failures.len(), invalid.len())?;
        invalid.iter().try_for_each(|case| writeln!(f, "{case}: invalid\n  repeat: {}", case.command()))?;
        failures.iter().try_for_each(|(case, failure)| writeln!(f, "{case}: {failure}\n  repeat: {}", case.command()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_run_does_not_fail_the_soak_and_can_be_repeated() {
        let (held, invalid) = (Case::new(1, 20), Case::new(2, 20));
        let mut tally = Tally::default();
        for (case, verdict) in [(held, RunVerdict::Held), (invalid, RunVerdict::Invalid)] {
            let (faults, recoveries) = Default::default();
            let summary = Summary { verdict, virtual_seconds: 20, faults, recoveries };
            tally.add(case, Outcome { summary: Some(summary), failure: None });
        }

        let text = tally.to_string();
        assert!(tally.passed() && text.contains("0 failing seeds; 1 invalid"), "{text}");
        assert!(text.contains(&invalid.command()) && !text.contains(&held.command()), "{text}");
    }
}
