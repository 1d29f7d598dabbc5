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
//! With `concurrency`, a program has up to that many events of different sequences at once. It gets each one as soon as
//! the scheduler begins it, and answers in any order, each within its deadline. It also gets the first attempts at
//! events that are set aside, since those have not failed. If it breaks the contract, or a delivery is cancelled, the
//! attempt has failed at each event that it had read and not answered. If there were several, that is not their last
//! attempt: each is retried by a program of its own.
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

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_core::{common::SegmentId, delivery::grouping::Grouping, processor::capacity::Capacity};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinHandle,
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::handler::{Ahead, Delivery, Runner, Verdict};
use limit::ProgramLimit;
use program::{Call, Fault, Program, Reply};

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
    programs: Mutex<BTreeMap<SegmentId, Arc<Place>>>,
    /// One permit for each retry that may run.
    retry_permits: Semaphore,
    /// The idle retry programs, each with the segment of its latest event. The one that answered last comes last.
    retry_programs: Mutex<Vec<(SegmentId, Arc<Place>)>>,
    limit: ProgramLimit,
    /// The idle programs that are being ended.
    ending: TaskTracker,
}

/// The latest program of a segment, or of successive retries.
type Place = Mutex<Option<Handle>>;

/// The task that owns a program. If this is dropped, the program is ended once it has answered everything.
struct Handle {
    calls: mpsc::UnboundedSender<Vec<Call>>,
    /// Cancelled to kill the program.
    kill: CancellationToken,
    task: JoinHandle<()>,
}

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
        Self(Arc::new(Shared {
            processor,
            command,
            location,
            settings,
            is_failing,
            started,
            programs,
            retry_permits: Semaphore::new(settings.try_programs_max),
            retry_programs: Mutex::default(),
            limit,
            ending,
        }))
    }
}

impl Shared {
    /// Passes events of one segment to a program together; returns the verdicts on the first ones, at least on one.
    async fn run(&self, deliveries: &[Delivery]) -> Vec<Verdict> {
        if !self.settings.allowed {
            return vec![self.unable("this node was started without --allow-exec and does not run handler programs")];
        }
        let Delivery { segment, is_set_aside, is_parked, lent, .. } = deliveries[0];
        // Parked events have not failed, and the few retry programs would limit their concurrency.
        if !is_set_aside || (self.settings.concurrency > 1 && is_parked && !lent) {
            let place = self.programs.lock().entry(segment).or_default().clone();
            return self.ask(&place, deliveries).await;
        }
        // The semaphore is never closed.
        let _permit = self.retry_permits.acquire().await;
        let place = self.retry_programs.lock().pop().map(|(_, place)| place).unwrap_or_default();
        let verdicts = self.ask(&place, deliveries).await;
        self.retry_programs.lock().push((segment, place));
        verdicts
    }

    /// Passes deliveries to the program in this place, or to its successors, until the first one has a verdict.
    async fn ask(&self, place: &Place, deliveries: &[Delivery]) -> Vec<Verdict> {
        let mut verdicts = Vec::with_capacity(deliveries.len());
        while verdicts.is_empty() {
            let (replies, kill) = self.send(place, deliveries);
            let kill_if_cancelled = kill.drop_guard();
            for reply in replies {
                match reply.await {
                    Ok(Ok(verdict)) => {
                        if self.is_failing.swap(false, Relaxed) {
                            tracing::info!(processor = &*self.processor, "the handler program runs");
                        }
                        verdicts.push(verdict);
                        continue;
                    }
                    Ok(Err(Fault::Read(why))) if verdicts.is_empty() => verdicts.push(Verdict::retry(why)),
                    Ok(Err(Fault::Unread(why))) if verdicts.is_empty() => {
                        let why = format!("{why}; it is started in {}: check that it runs there", self.location);
                        verdicts.push(self.unable(&why));
                    }
                    _ => {}
                }
                break;
            }
            kill_if_cancelled.disarm();
        }
        verdicts
    }

    /// Queues deliveries for the program in this place, and starts one if necessary. Returns the receivers of the
    /// replies, and the token that kills the program.
    fn send(&self, place: &Place, deliveries: &[Delivery]) -> (Vec<Reply>, CancellationToken) {
        let (calls, replies): (Vec<Call>, Vec<Reply>) = deliveries.iter().map(Call::new).unzip();
        let mut place = place.lock();
        place.take_if(|handle| handle.calls.is_closed() || handle.kill.is_cancelled());
        let handle = place.get_or_insert_with(|| self.start(deliveries[0].segment));
        // If the program has just ended, the calls are dropped and the caller sends them again.
        handle.calls.send(calls).ok();
        (replies, handle.kill.clone())
    }

    /// Spawns the task of a program, which starts the program as soon as the limit allows.
    fn start(&self, segment: SegmentId) -> Handle {
        let (processor, command, settings) = (self.processor.clone(), self.command.clone(), self.settings);
        let (limit, ending, kill) = (self.limit.clone(), self.ending.clone(), CancellationToken::new());
        let ((calls, mut queue), killed) = (mpsc::unbounded_channel::<Vec<Call>>(), kill.clone());
        let number = self.started.fetch_add(1, Relaxed);
        let task = tokio::spawn(async move {
            let Some(permit) = killed.run_until_cancelled(limit.acquire()).await else { return };
            match Program::start(number, &processor, &command, segment, settings) {
                Ok(program) => program.serve(queue, &killed, &limit, &ending).await,
                Err(error) => {
                    for call in queue.recv().await.unwrap_or_default() {
                        call.reply(Err(Fault::Unread(format!("`sh` could not be started: {error}"))));
                    }
                }
            }
            drop(permit);
            limit.notify_next();
        });
        Handle { calls, kill, task }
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

impl Runner for ExecRunner {
    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Verdict> {
        let shared = self.0.clone();
        Box::pin(async move { shared.run(&[delivery]).await.swap_remove(0) })
    }

    fn capacity(&self) -> Capacity {
        Capacity { concurrency: Some(self.0.settings.concurrency as u32), ..Capacity::default() }
    }

    fn grouping(&self) -> Grouping {
        if self.0.settings.concurrency > 1 { Grouping::Single } else { Grouping::Piped(ROW_MAX) }
    }

    fn run_ahead(&self, deliveries: Vec<Delivery>) -> BoxFuture<'static, Ahead> {
        let (begun, shared) = (Instant::now(), self.0.clone());
        Box::pin(async move { Ahead { verdicts: shared.run(&deliveries).await, took: begun.elapsed(), running: None } })
    }

    fn close(&self, segment: SegmentId) -> BoxFuture<'static, ()> {
        let mut places = Vec::from_iter(self.0.programs.lock().remove(&segment));
        places.extend(self.0.retry_programs.lock().extract_if(.., |(of, _)| *of == segment).map(|(_, place)| place));
        let tasks = join_all(places.iter().filter_map(|place| place.lock().take()).map(|handle| handle.task));
        let ending = self.0.ending.clone();
        Box::pin(async move {
            tasks.await;
            ending.wait().await;
        })
    }
}

#[cfg(test)]
mod tests;
