//! The plan of a run, which follows from its seed: duration, number of clients, kinds of faults and their frequency.
//!
//! Each kind of fault is off in at least half of the seeds: a combination of all can hide the effect of one.
//!
//! The derived `Debug` of a plan is the first line of the trace, so that the names of its fields and variants are part
//! of the trace's hash.

use std::time::Duration;

use evener_core::common::FeatureLevel;

use super::{case::Case, fault_kind::FaultKind, sim_rng::SimRng};

/// The virtual time after the faults within which the cluster must recover.
const LIVENESS: Duration = Duration::from_secs(60);
/// The sizes of chunks. With the smallest, a node that was down for a moment catches up by files.
const CHUNK_BYTES: [u64; 4] = [8 << 10, 64 << 10, 128 << 10, 1 << 20];
/// The bytes of recent entries in memory: with the smaller limit, most reads use the disk.
const RECENT_BYTES: [usize; 2] = [16 << 10, 8 << 20];

/// A change of the members during the faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turnover {
    /// No change. The name is printed into the trace, and so cannot change.
    Nobody,
    /// One more node joins.
    Joins,
    /// A node leaves.
    Leaves,
    /// A node loses its disk. It must not return under its old identity: it is removed, and joins as a new member.
    Wiped,
}

/// The plan of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed that determines everything else.
    pub seed: u64,
    /// The only kind of fault, if the run is a scenario.
    pub scenario: Option<FaultKind>,
    /// The virtual time with faults.
    pub safety: Duration,
    /// The virtual time after the faults within which the cluster must recover.
    pub liveness: Duration,
    /// The virtual time for which the recovered cluster must stay idle.
    pub idle: Duration,
    /// The kinds of faults that occur.
    pub kinds: Vec<FaultKind>,
    /// The maximum time between two faults.
    pub pause_max: Duration,
    /// The maximum duration of a fault.
    pub fault_max: Duration,
    /// The number of initial nodes.
    pub founders: usize,
    /// The feature levels with which they begin; empty if all have the current build.
    pub levels: Vec<FeatureLevel>,
    /// The change of the members.
    pub turnover: Turnover,
    /// Whether operators pause, reset, release, claim, split, merge, move, retry, create and delete.
    pub meddled: bool,
    /// Whether an [application](super::application) with contexts, `Emit`, `Checkpoint` and backups runs too.
    pub application: bool,
    /// Whether remote workers run too.
    pub has_workers: bool,
    /// Whether processors are automatic, so that the calls of a segment overlap and the leader chooses the segments.
    pub is_automatic: bool,
    /// Whether events are erased, and expire.
    pub erases: bool,
    /// The chunks that nodes keep, if older ones are archived.
    pub local_chunks: Option<u64>,
    /// The number of clients that append.
    pub clients: u64,
    /// Whether the clients work at full speed all the time, and not only around faults.
    pub is_busy: bool,
    /// The size of a chunk, small enough that chunks are sealed and truncated.
    pub chunk_bytes: u64,
    /// The bytes of recent entries that a node keeps in memory.
    pub recent_bytes_max: usize,
}

impl Plan {
    /// Creates the plan of a case.
    #[must_use]
    pub fn new(case: Case) -> Self {
        let mut plan = match case.scenario {
            Some(kind) => Self::of_scenario(case, kind),
            None => Self::random(case),
        };
        let mut rng = SimRng::new(case.seed).derive("levels");
        if case.scenario.map_or_else(|| rng.once_in(4), |kind| kind == FaultKind::Upgrade) {
            plan.levels = vec![FeatureLevel::PREVIOUS; plan.founders];
        }
        let needs_automatic = case.scenario.is_some_and(|kind| FaultKind::OF_LOAD.contains(&kind));
        let is_drawn = !SimRng::new(case.seed).derive("has fixed segments").once_in(4);
        plan.is_automatic = !case.has_fixed_segments && (needs_automatic || is_drawn);
        if plan.large_events() > 0 {
            // A backup that has begun copies them at its low rate.
            plan.liveness *= 4;
        }
        plan
    }

    /// Returns how many large events each client may append. They need the current level, and time to be copied.
    #[must_use]
    pub fn large_events(&self) -> u32 {
        let has_some = self.levels.is_empty() && self.chunk_bytes >= 1 << 20 && self.scenario.is_none();
        if has_some && SimRng::new(self.seed).derive("large events").once_in(2) { 2 } else { 0 }
    }

    /// Returns the failure of handlers with which the run ends, if any.
    #[must_use]
    pub fn culprit(&self) -> Option<FaultKind> {
        let mut rng = SimRng::new(self.seed).derive("has culprit");
        match self.scenario {
            Some(kind) => Some(kind).filter(|kind| FaultKind::OF_HANDLERS.contains(kind)),
            None => rng.once_in(4).then(|| rng.pick(&FaultKind::OF_HANDLERS)),
        }
    }

    /// Returns the kinds of uneven load that occur.
    #[must_use]
    pub fn skews(&self) -> Vec<FaultKind> {
        let mut rng = SimRng::new(self.seed).derive("has skews");
        let occurs = |kind: &FaultKind| match self.scenario {
            Some(scenario) => scenario == *kind,
            None => self.is_automatic && rng.once_in(3),
        };
        FaultKind::OF_LOAD.into_iter().filter(occurs).collect()
    }

    fn random(case: Case) -> Self {
        let seed = case.seed;
        let mut rng = SimRng::new(seed).derive("plan");
        let mut kinds: Vec<_> = FaultKind::SIMPLE.into_iter().filter(|_| rng.once_in(2)).collect();
        if kinds.is_empty() {
            kinds.push(rng.pick(&FaultKind::SIMPLE));
        }
        let mut membership_rng = SimRng::new(seed).derive("turnover");
        let mut plan = Self {
            seed,
            scenario: None,
            levels: Vec::new(),
            safety: Duration::from_secs(case.seconds),
            founders: membership_rng.pick(&[3, 3, 3, 5]),
            turnover: membership_rng.pick(&[Turnover::Nobody, Turnover::Joins, Turnover::Leaves, Turnover::Wiped]),
            meddled: membership_rng.once_in(2),
            application: SimRng::new(seed).derive("has application").once_in(3),
            has_workers: SimRng::new(seed).derive("has workers").once_in(3),
            is_automatic: false,
            erases: SimRng::new(seed).derive("erases").once_in(2),
            local_chunks: SimRng::new(seed).derive("archives").pick(&[None, None, Some(0), Some(3)]),
            liveness: LIVENESS,
            idle: Duration::from_secs(if SimRng::new(seed).derive("idles").once_in(8) { 60 } else { 6 }),
            is_busy: SimRng::new(seed).derive("is busy").once_in(10),
            kinds,
            pause_max: Duration::from_millis(rng.pick(&[500, 1_000, 1_000, 3_000])),
            fault_max: Duration::from_secs(rng.between(2, 5)),
            clients: rng.between(3, 8),
            chunk_bytes: rng.pick(&CHUNK_BYTES),
            recent_bytes_max: rng.pick(&RECENT_BYTES),
        };
        let staged = FaultKind::STAGED.into_iter().filter(|kind| !kind.is_fatal() && kind.suits(plan.chunk_bytes));
        plan.kinds.extend(staged.filter(|kind| rng.once_in(3) && kind.local_chunks() <= plan.local_chunks));
        let has_wrong_years = SimRng::new(seed).derive("wrong years").once_in(3);
        plan.kinds.extend(Some(FaultKind::WrongYear).filter(|kind| has_wrong_years && kind.suits(plan.chunk_bytes)));
        plan
    }

    /// Returns a plan with one kind of fault. It shares no random numbers with other plans, so that a recorded seed
    /// keeps its shape when those change.
    fn of_scenario(case: Case, kind: FaultKind) -> Self {
        let mut rng = SimRng::new(case.seed).derive("scenario");
        let chunk_bytes: Vec<_> = CHUNK_BYTES.into_iter().filter(|bytes| kind.suits(*bytes)).collect();
        let is_beside_kills =
            [FaultKind::OF_WORKERS, FaultKind::OF_HANDLERS, FaultKind::OF_LOAD].as_flattened().contains(&kind);
        Self {
            seed: case.seed,
            scenario: Some(kind),
            levels: Vec::new(),
            safety: Duration::from_secs(case.seconds),
            founders: rng.pick(kind.founders()),
            turnover: Turnover::Nobody,
            meddled: false,
            application: matches!(kind, FaultKind::StaleOwner | FaultKind::SlowKey),
            has_workers: FaultKind::OF_WORKERS.contains(&kind) || kind == FaultKind::BusyKey,
            is_automatic: false,
            erases: kind == FaultKind::ErasureBurst,
            local_chunks: kind.local_chunks(),
            liveness: LIVENESS,
            idle: Duration::from_secs(if kind == FaultKind::OwnerCooldown { 15 } else { 0 }),
            is_busy: false,
            kinds: vec![if is_beside_kills { FaultKind::Kill } else { kind }],
            pause_max: Duration::from_secs(2),
            fault_max: Duration::from_secs(2),
            clients: rng.between(3, 5),
            chunk_bytes: rng.pick(&chunk_bytes),
            recent_bytes_max: rng.pick(&RECENT_BYTES),
        }
    }

    /// Returns the case from which the plan follows.
    #[must_use]
    pub fn case(&self) -> Case {
        Case {
            seed: self.seed,
            seconds: self.safety.as_secs(),
            scenario: self.scenario,
            has_fixed_segments: !self.is_automatic,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_seeds_are_automatic_and_the_case_of_a_plan_repeats_it() {
        let plans: Vec<_> = (0..400).map(|seed| Plan::new(Case::new(seed, 60))).collect();
        assert!((250..=350).contains(&plans.iter().filter(|plan| plan.is_automatic).count()));
        assert!(plans.iter().all(|plan| format!("{:?}", Plan::new(plan.case())) == format!("{plan:?}")));
        let fixed = |seed| Plan::new(Case { has_fixed_segments: true, ..Case::new(seed, 60) });
        assert!((0..20).map(fixed).all(|plan| !plan.is_automatic && plan.skews().is_empty()));
    }

    #[test]
    fn simple_faults_occur_in_about_half_of_the_seeds_staged_ones_in_fewer_and_fatal_ones_in_none() {
        let plans: Vec<_> = (0..400).map(|seed| Plan::new(Case::new(seed, 60))).collect();
        assert!(plans.iter().all(|plan| !plan.kinds.is_empty()));
        for (kinds, expected) in [(&FaultKind::SIMPLE[..], 150..=250), (&FaultKind::STAGED[..], 15..=170)] {
            for &kind in kinds {
                let on = plans.iter().filter(|plan| plan.kinds.contains(&kind)).count();
                assert!(if kind.is_fatal() { on == 0 } else { expected.contains(&on) }, "{kind:?} is in {on} of 400");
            }
        }
    }
}
