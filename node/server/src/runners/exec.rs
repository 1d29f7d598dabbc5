//! Handlers that are programs: `sh -c CMD`, one for each active segment, with events on its stdin and verdicts on its
//! stdout, one JSON object per line. Events of sequences that are set aside are tried by separate programs, so that one
//! that hangs does not block its segment. All segments share these, up to `try_programs_max` of them.
//!
//! ```text
//! > {"delivery":1,"processor":"mail","segment":3,"mask":15,"epoch":8,"lent":false,"attempt":1,…,"event":{…}}
//! < {"delivery":1,"ok":true}
//! > {"delivery":2,…}
//! < {"delivery":2,"error":"no such address","verdict":"set-aside"}
//! > {"delivery":3,…}
//! < {"delivery":3,"ok":true,"emit":[{"type":"mail.sent","subject":"mail-7","data":{"to":"ann"}}]}
//! ```
//!
//! A delivery has the time for its answer in `deadline_ms`. The line `{"delivery":3,"extend_ms":60000}` moves that
//! deadline. A program that misses it is killed, so its attempt never overlaps with the next one.
//!
//! Events in `emit` are CloudEvents without an id. They are appended exactly once for each event, see
//! [`Emit`](crate::handler::Emit).
//!
//! `processor`, `segment`, `mask` and `epoch` are the fence to pass to a database, see
//! [`Claim`](crate::handler::Claim).
//!
//! A program answers one event after the other. If it is fast, the next ones are written before it has answered: up to
//! 64 of different sequences. If it breaks the contract after it has read an event (it exits, prints something else, or
//! does not answer), the attempt has failed with that cause, and the next attempt, after the usual wait, uses a fresh
//! program. So does the attempt after a cancelled one, whose answer might still arrive. If it had been given other
//! events before that one together with it, it is not known what the cause is: then the event is passed to a fresh
//! program alone.
//!
//! With `concurrency`, a program gets up to that many events of different sequences at once, and answers them in any
//! order, each within its deadline. If it breaks the contract, the attempt has failed at each event that it had read
//! and not answered. If there were several, that is not their last attempt: each is retried by a program of its own.
//!
//! If a program does so without having read the event, the event is not the cause. If the program has answered before,
//! a fresh one is started immediately. If a fresh program does so, it is not installed on this node or lacks something
//! that it needs: the segment waits ([`Verdict::Unable`]).
//!
//! The programs of a process are bounded by `programs_max`: 1,024, or an eighth of the files that it may open if that
//! is less. If there are not enough, segments take turns.
//!
//! An idle program is ended after a while, and so is one whose processor is paused: the next event uses the version
//! that is installed by then.

pub(crate) mod answer;
mod limit;
mod lines;
mod program;
mod retry_programs;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_api::internal::stubs;
use evener_core::{common::SegmentId, delivery::grouping::Grouping};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use crate::handler::{Delivery, Row, Runner, Verdict};
use limit::ProgramLimit;
use program::{Fault, Program};
use retry_programs::RetryPrograms;

/// Timeouts and limits of handler programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Whether this node runs handler programs.
    pub allowed: bool,
    /// The deadline of one delivery, unless its processor has its own.
    pub answer_wait: Duration,
    /// Timeout of its exit after its stdin was closed; then it gets SIGTERM.
    pub end_wait: Duration,
    /// Timeout of its exit after SIGTERM; then it is killed.
    pub term_wait: Duration,
    /// An idle program is ended after this time.
    pub idle_wait: Duration,
    /// Maximum number of programs of one processor that retry set-aside events, in all segments together. Further
    /// attempts wait.
    pub try_programs_max: usize,
    /// How many events of a segment a program handles at the same time. This is the processor's, not the node's.
    pub concurrency: usize,
    /// Maximum length of an answer, in bytes. It may emit as many events as an append has.
    pub answer_bytes_max: usize,
    /// Maximum length of a line on its stderr, in bytes.
    pub line_bytes_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            allowed: true,
            answer_wait: Duration::from_secs(30),
            end_wait: Duration::from_secs(2),
            term_wait: Duration::from_secs(2),
            idle_wait: Duration::from_secs(10),
            try_programs_max: 8,
            concurrency: 1,
            answer_bytes_max: 2 << 20,
            line_bytes_max: 65_536,
        }
    }
}

/// Maximum number of events that a program has not answered, if it handles one after the other.
const ROW_MAX: usize = 64;

/// Runs a processor's program. Clones share it.
#[derive(Clone)]
pub(crate) struct ExecRunner(Arc<Shared>);

struct Shared {
    processor: Arc<str>,
    command: String,
    /// Description of the working directory and node that it is started in.
    location: String,
    settings: Settings,
    /// The last delivery could not be tried. This is logged once.
    is_failing: AtomicBool,
    /// Programs started so far.
    started: AtomicU64,
    programs: Mutex<BTreeMap<SegmentId, Arc<Slot>>>,
    retry_programs: Arc<RetryPrograms>,
    limit: ProgramLimit,
    /// The idle programs that are being ended.
    ending: TaskTracker,
}

/// A segment's idle program. A delivery takes it out, and puts it back only after it has
/// answered: if the delivery is cancelled in between, the program is killed.
type Slot = tokio::sync::Mutex<Option<Program>>;

impl ExecRunner {
    /// Returns a runner of this command for a processor on the node of this name.
    #[must_use]
    pub(crate) fn new(
        processor: impl Into<Arc<str>>,
        command: impl Into<String>,
        node: impl std::fmt::Display,
        settings: Settings,
    ) -> Self {
        Self::within(ProgramLimit::shared(), processor, command, node, settings)
    }

    fn within(
        limit: ProgramLimit,
        processor: impl Into<Arc<str>>,
        command: impl Into<String>,
        node: impl std::fmt::Display,
        settings: Settings,
    ) -> Self {
        let (processor, command, programs) = (processor.into(), command.into(), Mutex::default());
        let folder =
            std::env::current_dir().map_or_else(|_| "an unknown directory".into(), |dir| dir.display().to_string());
        let location = format!("{folder} of node {node}");
        let (is_failing, started) = (AtomicBool::new(false), AtomicU64::new(0));
        let ending = TaskTracker::new();
        // It can be waited for at any time.
        ending.close();
        let retry_programs = RetryPrograms::new(settings.try_programs_max, ending.clone());
        Self(Arc::new(Shared {
            processor,
            command,
            location,
            settings,
            is_failing,
            started,
            programs,
            retry_programs,
            limit,
            ending,
        }))
    }
}

impl Shared {
    /// Handles events of one segment, one after the other; returns the verdicts on the first ones.
    async fn run(&self, deliveries: &[Delivery]) -> Vec<Verdict> {
        if !self.settings.allowed {
            return vec![self.unable("this node was started without --allow-exec and does not run handler programs")];
        }
        let first = &deliveries[0];
        if first.is_set_aside {
            return self.run_try(first).await;
        }
        let place = self.programs.lock().entry(first.segment).or_default().clone();
        let mut slot = place.lock().await;
        let asked = self.ask(slot.take(), deliveries).await.map(|(program, verdicts)| {
            if let Some(mut program) = program {
                if program.is_fresh() {
                    let (place, limit) = (Arc::downgrade(&place), self.limit.clone());
                    let ending = self.ending.clone();
                    tokio::spawn(end_when_idle(place, program.number, limit, self.settings.idle_wait, ending));
                }
                *slot = Some(program);
            }
            verdicts
        });
        self.verdicts(asked)
    }

    /// Tries an event of a sequence that is set aside, concurrently with its segment.
    async fn run_try(&self, delivery: &Delivery) -> Vec<Verdict> {
        let (_permit, idle) = self.retry_programs.take().await;
        let asked = self.ask(idle, std::slice::from_ref(delivery)).await.map(|(program, verdicts)| {
            if let Some(program) = program {
                self.retry_programs.put_back(delivery.segment, program, self.settings.idle_wait);
            }
            verdicts
        });
        self.verdicts(asked)
    }

    /// Passes deliveries to the idle program, or to a fresh one.
    async fn ask(&self, idle: Option<Program>, deliveries: &[Delivery]) -> Result<Asked, Fault> {
        if let Some(program) = idle.and_then(|mut program| program.is_running().then_some(program)) {
            match ask_one(program, deliveries).await {
                Err(Fault::Unread(why)) => tracing::debug!(why, "replacing a handler program"),
                asked => return asked,
            }
        }
        let permit = self.limit.acquire().await;
        let number = self.started.fetch_add(1, Relaxed);
        match Program::start(number, permit, &self.processor, &self.command, deliveries[0].segment, self.settings) {
            Ok(program) => ask_one(program, deliveries).await,
            Err(error) => Err(Fault::Unread(format!("`sh` could not be started: {error}"))),
        }
    }

    fn verdicts(&self, asked: Result<Vec<Verdict>, Fault>) -> Vec<Verdict> {
        vec![match asked {
            Ok(verdicts) => {
                if self.is_failing.swap(false, Relaxed) {
                    tracing::info!(processor = &*self.processor, "the handler program runs");
                }
                return verdicts;
            }
            Err(Fault::Read(why)) => Verdict::retry(why),
            Err(Fault::Unread(why)) => {
                let why = format!("{why}; it is started in {}: check that it runs there", self.location);
                self.unable(&why)
            }
        }]
    }

    /// Returns the verdict, and logs it once until a program runs again.
    fn unable(&self, why: &str) -> Verdict {
        if !self.is_failing.swap(true, Relaxed) {
            tracing::warn!(
                processor = &*self.processor,
                "cannot run the handler program; its segments wait, retrying: {why}"
            );
        }
        Verdict::unable(why)
    }
}

/// The verdicts on the first deliveries, at least on one, and the program if it can be used again.
type Asked = (Option<Program>, Vec<Verdict>);

/// Passes deliveries to a program, and ends it if it does not answer one of them.
async fn ask_one(mut program: Program, deliveries: &[Delivery]) -> Result<Asked, Fault> {
    if deliveries.iter().any(stubs::is_outdated) {
        return Ok((Some(program), vec![stubs::again()]));
    }
    let (verdicts, fault) = program.ask(deliveries).await;
    let Some(fault) = fault else { return Ok((Some(program), verdicts)) };
    program.kill().await;
    if verdicts.is_empty() { Err(fault) } else { Ok((None, verdicts)) }
}

/// Ends the program with this number once it has been idle for this time, or if the limit prevents another one from
/// starting. Its exit is not awaited: it has answered everything.
async fn end_when_idle(place: Weak<Slot>, number: u64, limit: ProgramLimit, idle_wait: Duration, ending: TaskTracker) {
    let mut wait = idle_wait;
    loop {
        limit.wait_idle(wait).await;
        let Some(place) = place.upgrade() else { return };
        let mut slot = place.lock().await;
        let own = slot.as_ref().filter(|program| program.number == number);
        let Some((idle, age)) = own.map(|program| (program.idle_time(), program.age())) else {
            // The notification may have been meant for a program that still exists.
            return limit.notify_next();
        };
        let idle_left = idle_wait.saturating_sub(idle);
        wait = limit.yields_after(age).map_or(idle_left, |left| left.min(idle_left));
        if wait.is_zero() {
            let end = slot.take().map(|program| ending.track_future(program.end()));
            drop(slot);
            if let Some(end) = end {
                end.await;
            }
            return;
        }
    }
}

impl Runner for ExecRunner {
    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        let shared = self.0.clone();
        Box::pin(async move { shared.run(&[delivery]).await.swap_remove(0) })
    }

    fn grouping(&self) -> Grouping {
        Grouping::Piped(ROW_MAX)
    }

    fn run_row(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Row> {
        let (begun, shared) = (Instant::now(), self.0.clone());
        Box::pin(async move { Row { verdicts: shared.run(&deliveries).await, took: begun.elapsed(), running: None } })
    }

    fn close(&self, segment: SegmentId) -> BoxFuture<'static, ()> {
        let slot = self.0.programs.lock().remove(&segment);
        let (retries, ending) = (self.0.retry_programs.remove(segment), self.0.ending.clone());
        Box::pin(async move {
            let retries = futures::future::join_all(retries.into_iter().map(Program::end));
            let own = async {
                if let Some(slot) = slot
                    && let Some(program) = slot.lock().await.take()
                {
                    program.end().await;
                }
            };
            futures::join!(own, retries, ending.wait());
        })
    }
}

#[cfg(test)]
mod tests;
