//! When and where the calls of workers begin, if keys are slow or busy, or an operator steps in.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use evener::{
    client::Client,
    engine::{AwaitHandled, What},
    prelude::{Claim, Emit, Node, Processor, State},
};
use evener_core::events::append;
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep},
};
use uuid::Uuid;

use super::{Measured, ScaleRow, Situation};
use crate::bench::{
    process::{CATCH_UP_MAX, Credited, append_batches, change, keyed_event, wait_created},
    with_nodes,
};

const PROCESSOR: &str = "calls";
/// The key that is slow or busy.
const SPECIAL: u64 = 0;
/// The time between the events of a steady load.
const STEP: Duration = Duration::from_millis(5);
/// How long after a pause calls may still begin.
const PAUSE_GRACE: Duration = Duration::from_millis(500);

/// A call that has begun.
#[derive(Clone, Copy, Debug)]
struct Call {
    key: u64,
    segment: u32,
    worker: usize,
    begun: Instant,
    ends: Instant,
}

type Calls = Arc<Mutex<Vec<Call>>>;

/// Workers of one node, and their calls.
struct Workers {
    situation: Situation,
    urls: String,
    client: Client,
    calls: Calls,
    tasks: Vec<JoinSet<()>>,
}

impl Workers {
    async fn add(&mut self) -> Result<(), String> {
        async fn call(
            event: Credited,
            claim: Claim,
            emit: Emit,
            State((situation, worker, calls)): State<(Situation, usize, Calls)>,
        ) -> evener::Result {
            let (key, begun) = (event.key(), Instant::now());
            let time = Duration::from_millis(match situation {
                Situation::SlowKey if key == SPECIAL => 3_000,
                Situation::Backlog => 50,
                Situation::Pause if key < 5_000 => 0,
                Situation::Pause => 1_000,
                _ => 5,
            });
            calls.lock().push(Call { key, segment: claim.segment.0, worker, begun, ends: begun + time });
            if !time.is_zero() {
                sleep(time).await;
            }
            if situation == Situation::SlowKey { event.book(&emit) } else { Ok(()) }
        }
        let mut processor = Processor::new(PROCESSOR).on(call);
        if self.situation == Situation::Backlog {
            processor = processor.segments(1).concurrency(8);
        }
        let processor = processor.with_state((self.situation, self.tasks.len(), self.calls.clone()));
        let (cluster, mut task) = (Node::connect(&self.urls).map_err(|error| error.to_string())?, JoinSet::new());
        task.spawn(async move { drop(cluster.work(processor).await) });
        self.tasks.push(task);
        wait_created(&self.client, PROCESSOR).await
    }

    /// Appends an event of each key, one every [`STEP`]. Calls `stored` with its key, due time and position.
    async fn append_steadily(
        &self,
        keys: impl Iterator<Item = u64>,
        mut stored: impl FnMut(u64, Instant, u64),
    ) -> Result<(), String> {
        let mut ticks = interval(STEP);
        for key in keys {
            let (due, events) = (ticks.tick().await, vec![keyed_event(key)?]);
            let request = append::Request { request: Uuid::new_v4(), events, ..append::Request::default() };
            stored(key, due, self.client.append(&request).await.map_err(|error| error.to_string())?.first.0);
        }
        Ok(())
    }

    /// Returns how long after `due` the event at a position is handled, and what its handler has emitted is stored.
    fn waited(&self, due: Instant, first: u64) -> impl Future<Output = Result<Duration, String>> + use<> {
        let (client, name) = (self.client.clone(), PROCESSOR.into());
        async move {
            let request = AwaitHandled { name, first, next: first + 1, ..AwaitHandled::default() };
            while !client.get(request.clone()).await.map_err(|error| error.to_string())?.handled {}
            Ok(due.elapsed())
        }
    }

    /// Waits until this many calls that match have begun, and returns all calls since the last wait.
    async fn wait(&self, count: u64, matches: impl Fn(&Call) -> bool) -> Result<Vec<Call>, String> {
        let begun = Instant::now();
        while (self.calls.lock().iter().filter(|call| matches(call)).count() as u64) < count {
            if begun.elapsed() > CATCH_UP_MAX {
                return Err(format!("the processor did not catch up within {CATCH_UP_MAX:?}"));
            }
            sleep(10 * STEP).await;
        }
        Ok(std::mem::take(&mut self.calls.lock()))
    }

    /// Returns the figures of the situation. `events` is the length of a steady load.
    async fn figures(&mut self, events: u64) -> Result<Vec<(u64, &'static str)>, String> {
        match self.situation {
            Situation::SlowKey => {
                let keys = (0..events).map(|nth| if nth.is_multiple_of(600) { SPECIAL } else { nth });
                let (mut due, mut waits) = (BTreeMap::new(), JoinSet::new());
                let stored = |key, at, position| {
                    if key != SPECIAL {
                        due.insert(key, at);
                        waits.spawn(self.waited(at, position));
                    }
                };
                self.append_steadily(keys, stored).await?;
                let waits = waits.join_all().await.into_iter().collect::<Result<_, _>>()?;
                let calls = self.calls.lock().iter().filter_map(|it| Some(it.ends - *due.get(&it.key)?)).collect();
                let p99 = |mut times: Vec<Duration>| {
                    times.sort();
                    times.get(times.len() * 99 / 100).map_or(0, |time| time.as_millis() as u64)
                };
                Ok(vec![(p99(calls), "ms: p99 of the other keys"), (p99(waits), "ms: p99 of their emits and waits")])
            }
            Situation::Backlog => {
                append_batches(&self.client, 74, 1, |nth| keyed_event(nth.saturating_sub(59))).await?;
                let calls = self.wait(14, |call| call.key != SPECIAL).await?;
                let before = calls.iter().take_while(|call| call.key == SPECIAL).count();
                let beside = |call: &Call| calls.iter().filter(|it| (it.begun..it.ends).contains(&call.begun)).count();
                let most = calls.iter().map(beside).max().unwrap_or_default();
                Ok(vec![(before as u64, "calls of that key before others begin"), (most as u64, "calls at once")])
            }
            Situation::Pause => {
                append_batches(&self.client, 10_000, 1, keyed_event).await?;
                self.wait(1, |call| call.key >= 5_000).await?;
                change(&self.client, What::Pause(PROCESSOR.into())).await?;
                let late = Instant::now() + PAUSE_GRACE;
                sleep(6 * PAUSE_GRACE).await;
                let count = self.calls.lock().iter().filter(|call| call.begun > late).count();
                Ok(vec![(count as u64, "calls begin over 0.5 s after the pause")])
            }
            _ => {
                let mut phases = Vec::new();
                for phase in 0..4 {
                    // The first phase lets the workers get their shares, and the last one follows the replacement.
                    if phase == 3 {
                        self.tasks[0].shutdown().await;
                        self.add().await?;
                    }
                    self.append_steadily(phase * events..(phase + 1) * events, |_, _, _| {}).await?;
                    phases.push(self.wait(events, |_| true).await?);
                }
                let moved = |before: &[Call], after: &[Call]| {
                    let owners: BTreeMap<_, _> = before.iter().map(|call| (call.segment, call.worker)).collect();
                    let has_moved =
                        |segment, worker| after.iter().any(|it| it.segment == segment && it.worker != worker);
                    owners.into_iter().filter(|(segment, worker)| has_moved(*segment, *worker)).count() as u64
                };
                let (steady, replaced) = (moved(&phases[1], &phases[2]), moved(&phases[2], &phases[3]));
                Ok(vec![(steady, "segments move under the steady load"), (replaced, "of 16 segments move")])
            }
        }
    }
}

/// Measures a situation with steady loads that last for `time`. Returns `None` if interrupted.
pub(super) async fn measure(
    program: &Path,
    situation: Situation,
    time: Duration,
) -> Result<Option<Vec<ScaleRow>>, String> {
    with_nodes(program, 1, &["--paced".into(), "null".into()], async |nodes| {
        let client = Client::connect(&nodes.urls()).map_err(|error| error.to_string())?;
        let mut workers = Workers { situation, urls: nodes.urls(), client, calls: Calls::default(), tasks: Vec::new() };
        let count = if situation == Situation::Replace { 7 } else { 1 };
        for _ in 0..count {
            workers.add().await?;
        }
        let figures = workers.figures(time.div_duration_f64(STEP).ceil() as u64).await?;
        let row = |(figure, of)| ScaleRow { situation, on: "workers", count, result: Measured::Figure { figure, of } };
        Ok(figures.into_iter().map(row).collect())
    })
    .await
}
