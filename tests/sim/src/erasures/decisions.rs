//! Decisions whose loads skip the quorum, on any node: it may lag, or be a deposed leader.

use evener::{
    engine::{Ask, Consistency, Read},
    internal::ReadEvents,
};
use evener_cluster::{Class, Cluster, ErrorReason, Selector};
use evener_core::{
    common::Position,
    erasure::{Erase, StorageChange},
    events::{
        Event, ReadVersion,
        append::{Expect, Expected as At, Request},
        context,
    },
};
use evener_store::events::{Query, Stored};
use tokio::time::timeout;

use super::{ANSWER_WAIT, Erasures, PEOPLE, SNAPSHOTS, appends::personal};
use crate::{
    fault_kind::Recovery,
    oracle::{
        Violation,
        erased::{Expected, violation},
    },
    sim_rng::SimRng,
};

/// The events of a stream that a node has returned without the quorum.
type Load = (ReadVersion, Vec<Stored>);

impl Erasures {
    /// Makes a decision on a stream that gets another event, or is erased, just before or after the load.
    pub(super) async fn decide(&self, rng: &mut SimRng) {
        let stream = &format!("s{}", rng.between(0, 7));
        let [first, rival, decided] = [(); 3].map(|()| personal(rng, stream.clone(), "t=0".into()));
        self.append_new(rng, PEOPLE, vec![first]).await;
        let (mut load, mut erasure) = (self.load(rng, stream).await, None);
        match rng.between(0, 3) {
            0 => {}
            1 => _ = self.append_new(rng, PEOPLE, vec![rival]).await,
            _ => {
                let request = erasure.insert(self.prepare(rng, PEOPLE, &Selector::Stream(stream.clone())).await);
                self.expect(PEOPLE, &Erase { target: request.target.unbounded(), ..request.clone() });
                self.change(rng, StorageChange::Erase(request.clone())).await;
            }
        }
        if rng.once_in(2) {
            load = self.load(rng, stream).await;
        }
        if let Some(load) = load {
            let is_current = self.is_current(stream, &load.1);
            let is_confirmed = if rng.once_in(4) {
                self.confirm(rng, stream, load).await
            } else {
                self.append_on(rng, load, decided).await
            };
            if is_confirmed && !is_current {
                let what = format!("a decision on an outdated load of {stream} was confirmed");
                self.cluster.monitor.report([Violation { promise: "P2", what }]);
            }
            self.cluster.recoveries.lock().add(if is_confirmed { Recovery::Decided } else { Recovery::StaleLoad }, 1);
        }
        if let Some(request) = erasure {
            self.until_hidden(rng, &request).await;
        }
    }

    /// Returns whether a linearizable load would return these events.
    fn is_current(&self, stream: &str, events: &[Stored]) -> bool {
        let logs = self.logs.lock();
        let expected = logs[PEOPLE].iter().filter(|it| it.event.stream.as_deref() == Some(stream));
        expected.map(|it| (it.event.id, it.is_erased)).eq(events.iter().map(|it| (it.event.id, it.event.is_erased())))
    }

    async fn load(&self, rng: &mut SimRng, stream: &str) -> Option<Load> {
        let process = rng.pick(&self.run.machines).process()?;
        let read_version = process.cluster.read_version().await?;
        let (mut snapshots, mut events) = (read_of(stream), read_of(stream));
        (snapshots.read.context, snapshots.read.consistency) = (context::of(SNAPSHOTS), Consistency::Local);
        events.read.consistency = Consistency::Local;
        // No rule hides a superseded snapshot, so only its eviction does.
        let both = async { snapshots.send(&process.engine).await.and(events.send(&process.engine).await) };
        let page = timeout(ANSWER_WAIT, both).await.ok()?.ok()?.unpack().ok()?;
        page.end.then_some((read_version, page.events))
    }

    /// Returns whether a read confirms a load, as it does before a refusal.
    async fn confirm(&self, rng: &mut SimRng, stream: &str, (read_version, events): Load) -> bool {
        let Some(process) = rng.pick(&self.run.machines).process() else { return false };
        let mut request = ReadEvents { confirms: Some(read_version), ..read_of(stream) };
        request.read.from = events.last().map_or(Position(0), |last| last.position.next());
        matches!(timeout(ANSWER_WAIT, request.send(&process.engine)).await, Ok(Ok(page)) if page.events.is_empty())
    }

    /// Returns whether the event is stored.
    async fn append_on(&self, rng: &mut SimRng, (read_version, events): Load, event: Event) -> bool {
        let at = events.last().and_then(|last| last.revision).map_or(At::NoStream, At::At);
        let expect = vec![Expect { stream: event.stream.clone().unwrap_or_default(), at }];
        let request =
            &Request { context: context::of(PEOPLE), expect, events: vec![event.clone()], ..Request::default() };
        let append = move |node: Cluster| async move {
            match node.append_on(Some(&read_version), request).await {
                Err(error) if error.class == Class::Conflict => Ok(false),
                answer => answer.map(|_| true),
            }
        };
        let is_stored = self.ask(rng, append).await;
        self.logs.lock().entry(PEOPLE).or_default().extend(is_stored.then_some(Expected { event, is_erased: false }));
        is_stored
    }
}

fn read_of(stream: &str) -> ReadEvents {
    ReadEvents::read(Read { context: context::of(PEOPLE), stream: Some(stream.into()), ..Read::default() }).with_stubs()
}

/// Checks that the cache of a node has nothing that its files have lost.
pub(super) fn check_cache(node: &Cluster) -> Option<Violation> {
    let all = |name| Query { limit: 512, ..Query::all(context::of(name)) };
    let read = || [PEOPLE, SNAPSHOTS].map(|name| Vec::from_iter(node.events().walk(all(name)).flatten()));
    (node.events().cache().load(read) != read()).then(|| violation(format!("{} caches an erased event", node.name())))
}

/// Checks that a restored cluster refuses a decision that was loaded from the original.
pub(super) async fn check_restored(original: &Cluster, restored: &Cluster) -> Option<Violation> {
    let events = vec![Event { kind: "decided".into(), ..Event::default() }];
    let answer =
        restored.append_on(Some(&original.read_version().await?), &Request { events, ..Request::default() }).await;
    let what = format!("a restored cluster answers a decision of the original with {answer:?}");
    (!answer.is_err_and(|error| error.reason == Some(ErrorReason::Outdated)))
        .then_some(Violation { promise: "P2", what })
}
