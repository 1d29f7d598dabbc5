//! One run of a script in virtual time, and what is observed in it.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use evener::{
    Criteria, Erased, Position, Processor,
    engine::{ListTimers, PendingTimer},
};
use evener_cluster::sim_wire::SimClock;
use evener_sim::{machine::EPOCH, sim_rng::SimRng};
use evener_store::disk::DiskImage;
use tokio::{
    runtime::{Builder, RngSeed, UnhandledPanic},
    task::JoinHandle,
    time::{Instant, sleep_until, timeout},
};

use super::{
    Fallible,
    differences::Reports,
    disturbance::{Disturbance, GUEST, Operation},
    leftovers,
    office::{self, PUBLIC},
    script::{END, Script},
    shop::{self, Bill, Fact, MANAGER},
    site::Site,
};

/// The virtual time after which a run counts as hung.
const RUN_TIMEOUT: Duration = Duration::from_secs(300);
/// How late a client may act without racing with a timer.
const LATENESS_MAX: Duration = Duration::from_millis(300);

/// The contexts that have results.
pub(super) const OBSERVED: [&str; 2] = ["default", PUBLIC];

#[derive(Default)]
pub(super) struct Outcome {
    /// Each result, with the times at which it occurred. Empty if the script did not finish.
    pub(super) results: BTreeMap<Fact, Vec<Duration>>,
    pub(super) reports: Reports,
    pub(super) problems: Vec<String>,
}

pub(super) struct Run<'a> {
    pub(super) script: &'a Script,
    pub(super) case: &'a [Disturbance],
    pub(super) site: Site,
    pub(super) clock: SimClock,
    pub(super) rng: SimRng,
    pub(super) started: Instant,
    pub(super) operations: &'a [(u64, Operation)],
    /// The running versions of the manager and the publisher, the active one first.
    pub(super) versions: Vec<u32>,
    /// Their replaced versions, which are still deployed.
    pub(super) replaced: Vec<u32>,
    pub(super) latest_version: u32,
    pub(super) paused_since: Option<Duration>,
    pub(super) backup: Option<JoinHandle<DiskImage>>,
    /// Deletes the tenant's context, and returns how many of all tenants' events were published.
    pub(super) eviction: Option<JoinHandle<usize>>,
    /// Erases the guest, and returns the number of events.
    pub(super) erasure: Option<JoinHandle<u64>>,
    /// The results before these positions of [`OBSERVED`] are in the outcome.
    pub(super) observed: [Position; 2],
    /// The disturbances that were seen to take effect.
    pub(super) effective: BTreeSet<Disturbance>,
    pub(super) outcome: Outcome,
}

/// Runs a script in its own runtime. A panic in any task fails the run.
pub(super) fn run(script: &Script, case: &[Disturbance], operations: &[(u64, Operation)]) -> Outcome {
    office::BOOKED.take();
    office::IS_BROKEN.set(false);
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true).unhandled_panic(UnhandledPanic::ShutdownRuntime);
    let runtime = builder.rng_seed(RngSeed::from_bytes(&script.seed.to_le_bytes())).build().unwrap();
    let running = Box::pin(async { Run::start(script, case, operations).await?.finish().await });
    let ended = catch_unwind(AssertUnwindSafe(|| runtime.block_on(async { timeout(RUN_TIMEOUT, running).await? })));
    let ended = ended.unwrap_or_else(|_| Err("a task panicked".into()));
    ended.unwrap_or_else(|error| Outcome { problems: vec![error.to_string()], ..Outcome::default() })
}

/// Returns the contexts of the application. Customers' events go to the last one.
pub(super) fn contexts(case: &[Disturbance]) -> &'static [&'static str] {
    if case.contains(&Disturbance::Merged) { &["default", "door"] } else { &["default"] }
}

pub(super) fn processors<'v>(case: &[Disturbance], versions: impl IntoIterator<Item = &'v u32>) -> Vec<Processor> {
    let all = versions.into_iter().flat_map(|version| [shop::manager(*version), office::publisher(*version)]);
    all.map(|it| it.contexts(contexts(case).iter().copied())).chain([office::tenants()]).collect()
}

impl<'a> Run<'a> {
    async fn start(script: &'a Script, case: &'a [Disturbance], operations: &'a [(u64, Operation)]) -> Fallible<Self> {
        let (clock, started, mut rng) = (SimClock::new(EPOCH), Instant::now(), SimRng::new(script.seed));
        let (bucket, versions) = (case.contains(&Disturbance::Archive).then(Arc::default), vec![1]);
        let site = Site::start(DiskImage::default(), bucket, processors(case, &versions), &clock, rng.number()).await?;
        let (paused_since, backup, observed, effective, outcome) = Default::default();
        Ok(Self {
            script,
            case,
            site,
            clock,
            rng,
            started,
            operations,
            versions,
            replaced: Vec::new(),
            latest_version: 1,
            eviction: None,
            erasure: None,
            paused_since,
            backup,
            observed,
            effective,
            outcome,
        })
    }

    async fn finish(mut self) -> Fallible<Outcome> {
        self.configure().await?;
        for second in 1..=END {
            self.play(second).await.map_err(|error| format!("in second {second}: {error}"))?;
        }
        self.await_erasure().await?;
        for timer in self.pending().await? {
            self.note(Fact::Pending(timer.key), Duration::from_secs(END));
        }
        for dead_letter in self.site.node.dead_letters(MANAGER).list().await? {
            self.outcome.problems.push(format!("{} is set aside: {}", dead_letter.sequence, dead_letter.cause));
        }
        let again = office::BOOKED.take()[1].len();
        if again > 0 && !self.operations.iter().any(|(_, operation)| operation.redelivers()) {
            self.outcome.problems.push(format!("{again} events were booked twice"));
        }
        let idle = self.case.iter().filter(|disturbance| !self.effective.contains(disturbance));
        self.outcome.problems.extend(idle.map(|disturbance| format!("{disturbance:?} took no effect")));
        let leftovers = leftovers::check(&self).await;
        self.outcome.problems.extend(leftovers.err().map(|error| error.to_string()));
        self.site.node.kill().await;
        Ok(self.outcome)
    }

    async fn play(&mut self, second: u64) -> Fallible {
        let now = Duration::from_secs(second);
        sleep_until(self.started + now).await;
        for (_, action) in self.script.actions.iter().filter(|(at, _)| *at == second) {
            let performed = action.perform(&self.site.node, self.door(), second, self.paused_since.is_none()).await;
            if let Some(refusal) = performed.map_err(|error| format!("{action:?}: {error}"))? {
                self.note(refusal, now);
            }
        }
        if self.started.elapsed() > now + LATENESS_MAX {
            return Err(format!("the clients had to wait until {:?}", self.started.elapsed()).into());
        }
        for (_, operation) in self.operations.iter().copied().filter(|(at, _)| *at == second) {
            self.operate(operation).await.map_err(|error| format!("{operation:?}: {error}"))?;
        }
        self.observe().await?;
        self.keep_disturbing().await
    }

    /// Collects the new results, before they expire.
    pub(super) async fn observe(&mut self) -> Fallible {
        for (nth, context) in OBSERVED.into_iter().enumerate() {
            let read = self.site.node.context(context).read(Criteria::ANY);
            let page = read.from(self.observed[nth]).erased(Erased::Skip).await?;
            self.observed[nth] = page.next;
            for stored in &page.events {
                if let Some(fact) = Fact::of(stored) {
                    self.note(fact, stored.recorded.since(EPOCH));
                }
            }
        }
        Ok(())
    }

    fn note(&mut self, fact: Fact, time: Duration) {
        if !matches!(&fact, Fact::Served(Bill { customer, .. }) | Fact::Published(customer, _) if customer == GUEST) {
            self.outcome.results.entry(fact).or_default().push(time);
        }
    }

    /// Returns the pending timers that are not erased.
    pub(super) async fn pending(&self) -> Fallible<Vec<PendingTimer>> {
        let page = self.site.node.get(ListTimers::default()).await?;
        Ok(page.timers.into_iter().filter(|timer| timer.event.is_some()).collect())
    }

    pub(super) fn has(&self, disturbance: Disturbance) -> bool {
        self.case.contains(&disturbance)
    }

    pub(super) fn has_retention(&self) -> bool {
        self.has(Disturbance::Retention) || self.has(Disturbance::Stubs)
    }

    pub(super) fn door(&self) -> &'static str {
        contexts(self.case).last().unwrap()
    }
}
