//! An application whose events are erased and expire during the faults, and the faults of the bucket. It does one thing
//! at a time, so it knows exactly which events are erased.

mod appends;
mod books;
mod bursts;
mod decisions;
mod sources;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evener::internal::backup::in_bucket;
use evener_cluster::{Cluster, Error, Selector};
use evener_core::{
    command::{Change, DeadLetterChange, Selection},
    common::{FeatureLevel, Position},
    erasure::{COMPLETED_KEPT, Erase, Stage, StorageChange, Target, snapshot_tag},
    events::{Event, conceal, context},
    processor::dead_letter::DeadLetterEdit,
};
use evener_store::archive::{BucketFault, MemoryBucket};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use self::{appends::personal, books::LEDGER, bursts::CROWD};
use super::{
    backups::Backups,
    client::{RunContext, read_log},
    fault_kind::{FaultKind, Recovery},
    operators, quoting,
    sim_cluster::SimCluster,
    sim_rng::SimRng,
};
use crate::oracle::{
    Violation,
    erased::{Expected, canary, check_concealed, check_file, check_log, violation},
};

/// Its contexts: one with erasures, one with a retention period, one that is deleted, and that of the snapshots.
const PEOPLE: &str = "people";
const VISITS: &str = "visits";
const TENANT: &str = "tenant";
const SNAPSHOTS: &str = "snapshots";

/// The kinds of selectors that it erases with.
const SELECTORS: usize = 6;

const RETENTION: Duration = Duration::from_secs(1);

/// The time after which a request is repeated at another node.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// Longer than the erasures of a burst take.
const AUDIT_LAG: Duration = Duration::from_secs(15);

/// The application. Clones refer to the same one.
#[derive(Clone)]
pub(super) struct Erasures {
    run: RunContext,
    cluster: SimCluster,
    backups: Backups,
    /// The bucket of further backups.
    vault: Arc<MemoryBucket>,
    seed: u64,
    logs: Arc<Mutex<BTreeMap<&'static str, Vec<Expected>>>>,
    /// The events of deleted contexts.
    deleted: Arc<Mutex<Vec<Uuid>>>,
    /// The erasures that need audit events.
    requested: Arc<Mutex<BTreeSet<Uuid>>>,
}

/// Gives the bucket one fault after the other, until the run stops.
pub(super) async fn break_bucket(run: RunContext, bucket: Arc<MemoryBucket>, mut rng: SimRng) {
    use BucketFault::{LostReplies, Unreachable, WrongReads, WrongWrites};
    while !run.stop.is_cancelled() {
        sleep(rng.time(Duration::from_secs(1), Duration::from_secs(6))).await;
        let fault = rng.pick(&[Unreachable, WrongReads, WrongWrites, LostReplies]);
        run.trace.record(format_args!("the bucket has the fault {fault:?}"));
        *bucket.fault.lock() = Some(fault);
        sleep(rng.time(Duration::from_millis(200), Duration::from_secs(2))).await;
        *bucket.fault.lock() = None;
    }
}

impl Erasures {
    pub(super) fn new(run: &RunContext, cluster: &SimCluster, seed: u64) -> Self {
        let seed = SimRng::new(seed).derive("erasures").number();
        Self {
            run: run.clone(),
            cluster: cluster.clone(),
            backups: Backups::new(run, seed),
            seed,
            logs: Arc::default(),
            deleted: Arc::default(),
            requested: Arc::default(),
            vault: Arc::default(),
        }
    }

    /// Works until the run stops.
    pub(super) async fn run(self, scenario: Option<FaultKind>) {
        let has_burst = scenario == Some(FaultKind::ErasureBurst);
        self.start_audit(if has_burst { AUDIT_LAG } else { Duration::ZERO });
        let backing_up = async {
            while !self.run.stop.is_cancelled() {
                sleep(Duration::from_secs(3)).await;
                self.run.stop.run_until_cancelled(self.backups.take(BTreeMap::new())).await;
                self.run.stop.run_until_cancelled(self.back_up_to_vault()).await;
            }
        };
        let rng = &mut SimRng::new(self.seed);
        let faults = break_bucket(self.run.clone(), self.vault.clone(), rng.derive("vault"));
        tokio::join!(Box::pin(self.work(rng, has_burst)), Box::pin(backing_up), faults);
    }

    /// Returns whether the backup is complete.
    async fn back_up_to_vault(&self) -> bool {
        let backup = Box::pin(in_bucket::backup(&self.backups, self.vault.clone(), 4 << 20, None)).await;
        self.run.trace.record(format_args!("a backup into a bucket ends: {:?}", backup.as_ref().map(|it| &it.cut)));
        backup.is_ok()
    }

    async fn work(&self, rng: &mut SimRng, has_burst: bool) {
        let contexts =
            [PEOPLE, VISITS, TENANT, SNAPSHOTS, CROWD, LEDGER].map(|name| Change::CreateContext(name.into()));
        let merge = Change::MergeContexts(quoting::NAME.into(), vec![PEOPLE.into(), VISITS.into()]);
        let create = Change::Create(Box::new(self.cluster.handler_context.quoting.embedded().0));
        for change in contexts.into_iter().chain([merge, create]) {
            operators::propose(&self.run, rng, change, u64::MAX).await;
        }
        self.change(rng, StorageChange::Retain(context::of(VISITS), Some(RETENTION.as_millis() as u64))).await;
        self.merge_tenant(rng, true).await;
        if has_burst {
            self.burst(rng, COMPLETED_KEPT + 64).await;
            self.close_books(rng).await;
            for nth in 0..SELECTORS {
                for name in [PEOPLE, PEOPLE, TENANT] {
                    let event = personal(rng, format!("s{nth}"), "t=0".into());
                    self.append_new(rng, name, vec![event]).await;
                }
                Box::pin(self.decide(rng)).await;
                self.erase(rng, nth).await;
            }
        }
        while !self.run.stop.is_cancelled() {
            for _ in 0..rng.between(5, 25) {
                self.append(rng).await;
                sleep(rng.time(Duration::ZERO, Duration::from_millis(60))).await;
            }
            for _ in 0..rng.between(0, 3) {
                Box::pin(self.decide(rng)).await;
            }
            self.meddle(rng).await;
            match rng.between(0, 5) {
                0 => self.burst(rng, bursts::STREAMS).await,
                1 => self.close_books(rng).await,
                _ => {
                    let nth = rng.between(1, SELECTORS as u64) - 1;
                    self.erase(rng, nth as usize).await;
                }
            }
        }
        self.until_audited(rng).await;
        let mut expired = 0;
        while expired < self.logs.lock().get(VISITS).map_or(0, Vec::len) {
            sleep(RETENTION).await;
            let expiry = self.ask(rng, async |node| Ok(node.expiry(context::of(VISITS), RETENTION).await)).await;
            expired = expiry.map_or(0, |expiry| expiry.erased.0 as usize);
        }
        self.logs.lock().entry(VISITS).or_default().iter_mut().for_each(|expected| expected.is_erased = true);
    }

    /// Sends a request to random nodes until one answers.
    async fn ask<T, F: Future<Output = Result<T, Error>>>(&self, rng: &mut SimRng, send: impl Fn(Cluster) -> F) -> T {
        loop {
            if let Some(process) = rng.pick(&self.run.machines).process() {
                match process.killed.run_until_cancelled(timeout(ANSWER_WAIT, send(process.cluster))).await {
                    Some(Ok(Ok(answer))) => return answer,
                    Some(Ok(Err(error))) => self.run.trace.record(format_args!("the eraser gets: {error}")),
                    Some(Err(_)) | None => {}
                }
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    async fn change(&self, rng: &mut SimRng, change: StorageChange) {
        let change = &change;
        self.ask(rng, move |node| async move { node.change_storage(change.clone()).await }).await;
        self.run.trace.record(format_args!("the log has {change:?}"));
    }

    /// Edits a dead letter, twice, and retries dead letters by their cause: the outcomes of both depend on what is
    /// blanked.
    async fn meddle(&self, rng: &mut SimRng) {
        let node = self.ask(rng, async |node| node.barrier().await.map(|_| node)).await;
        let dead_letter = node.with_state(|state, _| {
            let (sequence, set_aside) = state.processor(quoting::NAME)?.set_aside.iter().next()?;
            Some((sequence.name.clone(), set_aside.first().position))
        });
        let Some((sequence, position)) = dead_letter else { return };
        let stored = node.events().get(context::of(quoting::NAME), position).ok().flatten();
        let is_person =
            |id| self.logs.lock().get(PEOPLE).into_iter().flatten().any(|it| it.event.id == id && !it.is_erased);
        let edit = stored.filter(|stored| is_person(stored.event.id)).map(|stored| {
            let edit = DeadLetterEdit::json(sequence, format!("\"edited {}\"", canary(stored.event.id)));
            Change::EditDeadLetter(quoting::NAME.into(), edit.at(position))
        });
        let caused = Selection::Caused(quoting::COMPLAINT.into());
        let retry = Change::DeadLetters(quoting::NAME.into(), caused, DeadLetterChange::Retry);
        for change in [edit.clone(), edit, Some(retry)].into_iter().flatten() {
            operators::propose(&self.run, rng, change, u64::MAX).await;
        }
    }

    /// Erases with the selector of this number.
    async fn erase(&self, rng: &mut SimRng, nth: usize) {
        let count = self.logs.lock().entry(PEOPLE).or_default().len() as u64;
        let Some(position) = count.checked_sub(1).map(|last| Position(rng.between(0, last))) else { return };
        let read = move |node: Cluster| async move {
            node.barrier().await?;
            Ok(node.events().get(context::of(PEOPLE), position)?)
        };
        let some = self.ask(rng, read).await.expect("it was acknowledged");
        let (stream, tag) = (some.event.stream.unwrap_or_default(), some.event.tags[0].clone());
        let selectors: [_; SELECTORS] = [
            (PEOPLE, Selector::Stream(stream.clone())),
            (PEOPLE, Selector::Tag(tag.clone())),
            (PEOPLE, Selector::Position(position)),
            (PEOPLE, Selector::Before(some.recorded)),
            (PEOPLE, Selector::SupersededSnapshots),
            (TENANT, Selector::Context),
        ];
        let (name, selector) = &selectors[nth];
        if *name == TENANT {
            self.merge_tenant(rng, false).await;
        }
        let request = self.prepare(rng, name, selector).await;
        self.expect(name, &Erase { target: request.target.unbounded(), ..request.clone() });
        // The request is delayed, and must spare an event that it would select by now.
        let later = personal(rng, stream, tag);
        self.append_new(rng, PEOPLE, vec![later]).await;
        self.submit(rng, &request).await;
        self.check_now(rng, PEOPLE).await;
        if *name == TENANT {
            self.replace_tenant(rng).await;
        }
    }

    /// Creates a deleted context again, with an id that it had.
    async fn replace_tenant(&self, rng: &mut SimRng) {
        let former = self.logs.lock().remove(TENANT).unwrap_or_default();
        self.deleted.lock().extend(former.iter().map(|it| it.event.id));
        operators::propose(&self.run, rng, Change::CreateContext(TENANT.into()), u64::MAX).await;
        self.merge_tenant(rng, true).await;
        if let Some(former) = former.last() {
            let event = Event { id: former.event.id, kind: "successor".into(), ..Event::default() };
            self.append_new(rng, TENANT, vec![event]).await;
        }
        self.check_now(rng, TENANT).await;
    }

    async fn prepare(&self, rng: &mut SimRng, name: &str, selector: &Selector) -> Erase {
        let prepared =
            self.ask(rng, move |node| async move { node.prepare_erasure(name, selector.clone()).await }).await;
        Erase { id: rng.uuid(), ..prepared }
    }

    /// Proposes an erasure, and waits until its copies are hidden.
    async fn submit(&self, rng: &mut SimRng, request: &Erase) {
        self.change(rng, StorageChange::Erase(request.clone())).await;
        self.until_hidden(rng, request).await;
    }

    async fn until_hidden(&self, rng: &mut SimRng, request: &Erase) {
        self.requested.lock().insert(request.id);
        let is_hidden =
            |node: &Cluster| node.state().storage.erasure(request.id).is_some_and(|it| it.stage != Stage::Hiding);
        while !is_hidden(&self.ask(rng, async |node| Ok(node)).await) {
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Checks a context on some node.
    async fn check_now(&self, rng: &mut SimRng, name: &'static str) {
        let expected = self.logs.lock().entry(name).or_default().clone();
        let node = self.ask(rng, async |node| node.barrier().await.map(|_| node)).await;
        // An upgrade conceals only the erasures that the state lists.
        let conceals = node.with_state(|state, _| {
            state.level >= FeatureLevel::SAFE_DEFAULTS && state.safeguards.requests.unlisted.0 == 0
        });
        let log = read_log(&node, context::of(name)).ok();
        let concealed = log.as_ref().filter(|_| conceals && name == PEOPLE);
        self.cluster.monitor.report(concealed.and_then(|log| check_concealed(node.name(), log)));
        self.cluster.monitor.report(log.and_then(|log| check_log(node.name(), &log, &expected)));
    }

    /// Marks the events and the snapshots that an erasure selects.
    fn expect(&self, name: &'static str, request: &Erase) {
        let (mut logs, mut streams) = (self.logs.lock(), BTreeSet::new());
        for (position, Expected { event, is_erased }) in (0..).zip(logs.entry(name).or_default()) {
            let is_selected = match &request.target {
                Target::Stream(stream) => event.stream.as_ref() == Some(stream),
                // An event has a concealed tag if it was appended with the tag of a stub.
                Target::Tag(tag) => event.tags.iter().any(|own| conceal::is_same(own, tag)),
                Target::Event(at, _) => at.0 == position,
                _ => position < request.events,
            };
            *is_erased |= is_selected;
            streams.extend(event.stream.clone().filter(|_| is_selected && name == PEOPLE));
        }
        let is_of_people = |it: &&mut Expected| it.event.tags == [snapshot_tag(context::of(PEOPLE))];
        for Expected { event, is_erased } in logs.entry(SNAPSHOTS).or_default().iter_mut().rev().filter(is_of_people) {
            *is_erased |= event.stream.as_ref().is_some_and(|stream| streams.contains(stream));
            streams.extend(event.stream.clone().filter(|_| request.target == Target::SupersededSnapshots));
        }
    }

    /// Checks the nodes of a cluster that has settled, the bucket, the next backup, and a cluster restored from that.
    pub(super) async fn check(&self) -> Vec<Violation> {
        let logs = self.logs.lock().clone();
        let erased = logs.values().flatten().filter(|it| it.is_erased).map(|it| it.event.id);
        let erased: BTreeSet<Uuid> = erased.chain(self.deleted.lock().clone()).collect();
        self.cluster.recoveries.lock().add(Recovery::Erased, erased.len() as u64);
        if !(self.back_up_to_vault().await && in_bucket::verify(self.vault.clone(), None).is_ok_and(|it| it.ok)) {
            return vec![violation("the backup in the bucket has failed, or is damaged".into())];
        }
        let mut objects = self.cluster.monitor.bucket.objects.lock().clone();
        objects.extend(self.vault.objects.lock().clone());
        let mut found: Vec<_> = objects.iter().filter_map(|(name, bytes)| check_file(name, bytes, &erased)).collect();
        let mut nodes: Vec<_> = self.cluster.members().into_iter().map(|(machine, it)| (machine, it.cluster)).collect();
        if nodes.iter().any(|(_, node)| node.state().clone() != *nodes[0].1.state()) {
            found.push(violation("the states of the nodes differ".into()));
        }
        let mut cached = nodes.iter().flat_map(|(_, node)| node.events().cache().values());
        found.extend(cached.find_map(|value| check_file("a cache of loads", &value, &erased)));
        found.extend(nodes.iter().filter_map(|(_, node)| decisions::check_cache(node)));
        found.extend(self.check_audit(&nodes[0].1));
        let mut images = Vec::new();
        match self.backups.last().await {
            Ok((backup, machine, node)) => {
                images.push(("the backup".to_owned(), backup));
                found.extend(decisions::check_restored(&nodes[0].1, &node).await);
                nodes.push((machine, node));
            }
            Err(why) => found.push(violation(why)),
        }
        found.extend(nodes.iter().filter_map(|(_, node)| self.check_merged([&nodes[0].1, node], &erased)));
        for (machine, node) in nodes {
            images.push((machine.name.clone(), machine.disk().image()));
            found.extend(logs.iter().filter_map(|(name, expected)| match read_log(&node, context::of(name)) {
                Ok(log) => check_log(node.name(), &log, expected),
                Err(why) => Some(violation(why)),
            }));
        }
        for (place, image) in images {
            let check = |(file, bytes): (String, Vec<u8>)| check_file(&format!("{file} of {place}"), &bytes, &erased);
            found.extend(image.files().into_iter().filter_map(check));
        }
        let handled = self.cluster.handler_context.quoting.0.lock();
        let due = logs
            .get(VISITS)
            .into_iter()
            .flatten()
            .chain(logs.get(PEOPLE).into_iter().flatten().filter(|it| !it.is_erased));
        let missed = due.filter(|it| !handled.contains(&it.event.id));
        found.extend(missed.map(|it| violation(format!("the event {} was never handled", it.event.id))));
        found
    }
}
