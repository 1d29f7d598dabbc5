//! A running handler program. It has its own process group, so that processes that `sh` started are ended with it.

use std::{collections::VecDeque, io, mem::take, process::Stdio, sync::Arc, time::Duration};

use evener_api::internal::stubs;
use evener_core::common::SegmentId;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{
    io::{AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
    sync::{mpsc::UnboundedReceiver, oneshot},
    time::{Instant, sleep_until, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Settings,
    answer::{self, Said, shown},
    limit::ProgramLimit,
    lines::{Line, Stderr, line, part},
};
use crate::{
    cloudevent,
    handler::{Delivery, Verdict},
};

/// Wait for the exit of a program that closed its output, to report its status and its last line on stderr.
const EXIT_WAIT: Duration = Duration::from_secs(1);

/// How a program failed to answer.
#[derive(Debug)]
pub(super) enum Fault {
    /// It had read no event since it was started, so no event is the cause.
    Unread(String),
    /// It had read the event, or some of it.
    Read(String),
}

/// Why there is no answer to an event.
enum NoAnswer {
    /// It has exited, or closed its output, after it had printed only this.
    Ended(Vec<u8>),
    Cancelled,
    Other(String),
}

/// The reply to a call. The sender is dropped if the event is not at fault and another program is to get it.
pub(super) type Reply = oneshot::Receiver<Result<Verdict, Fault>>;

/// A delivery for a program. It keeps its sequence locked until the program has answered or was killed.
pub(super) struct Call(Delivery, oneshot::Sender<Result<Verdict, Fault>>);

impl Call {
    pub(super) fn new(delivery: &Delivery) -> (Self, Reply) {
        let (sender, reply) = oneshot::channel();
        (Self(delivery.clone(), sender), reply)
    }

    pub(super) fn reply(self, result: Result<Verdict, Fault>) {
        drop(self.0);
        self.1.send(result).ok();
    }
}

/// A call that the program has not answered.
struct Pending {
    call: Call,
    number: u64,
    /// The offset of its line in the program's input.
    offset: usize,
    allowed: Duration,
    deadline: Instant,
}

pub(super) struct Program {
    child: Child,
    /// Not part of `child`, which would close it as soon as its exit is awaited.
    stdin: Option<ChildStdin>,
    /// Its process group, which has its pid; `None` once the program has ended.
    group: Option<Pid>,
    stdout: BufReader<ChildStdout>,
    stderr: Stderr,
    /// The number of its last delivery.
    asked: u64,
    pending: VecDeque<Pending>,
    /// The input that is not written yet.
    unwritten: VecDeque<u8>,
    /// The number of bytes that were written.
    written: usize,
    /// The start of a line that it is printing.
    printed: Vec<u8>,
    /// When it last answered.
    answered: Option<Instant>,
    /// Names the program in messages. Its command may have secrets.
    processor: Arc<str>,
    settings: Settings,
}

impl Program {
    pub(super) fn start(
        number: u64,
        processor: &Arc<str>,
        command: &str,
        segment: SegmentId,
        settings: Settings,
    ) -> io::Result<Self> {
        let mut child = Command::new("sh")
            .args(["-c", command])
            .env("EVENER_PROCESSOR", &**processor)
            .env("EVENER_SEGMENT", segment.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        let group = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let stderr = stderr.expect("stderr is piped");
        tracing::debug!(%processor, %segment, number, pid = child.id(), "started a handler program");
        Ok(Self {
            child,
            stdin,
            group,
            stdout: BufReader::new(stdout.expect("stdout is piped")),
            stderr: Stderr::forward(stderr, processor.clone(), segment, settings.line_bytes_max),
            asked: 0,
            pending: VecDeque::new(),
            unwritten: VecDeque::new(),
            written: 0,
            printed: Vec::new(),
            answered: None,
            processor: processor.clone(),
            settings,
        })
    }

    /// Passes calls to it and replies to them, until it fails, is killed or is no longer needed.
    pub(super) async fn serve(
        mut self,
        mut queue: UnboundedReceiver<Vec<Call>>,
        killed: &CancellationToken,
        limit: &ProgramLimit,
        ending: &TaskTracker,
    ) {
        let Settings { concurrency, idle_wait, answer_bytes_max, .. } = self.settings;
        let started = Instant::now();
        let (mut idle_check, mut is_open, mut is_reading) = (started + idle_wait, true, true);
        while is_open || !self.pending.is_empty() {
            let deadline = self.expected().map(|pending| (pending.deadline, pending.allowed)).min();
            let (until, allowed) = deadline.unwrap_or((started, Duration::ZERO));
            let (is_busy, has_room) = (deadline.is_some(), self.pending.len() < concurrency);
            let has_input = is_reading && !self.unwritten.is_empty();
            let stdin = self.stdin.as_mut().expect("only `end` closes stdin");
            let mut result = Ok(());
            tokio::select! {
                biased;
                () = killed.cancelled() => result = Err(NoAnswer::Cancelled),
                calls = queue.recv(), if is_open && has_room => match calls {
                    Some(calls) => self.accept(calls),
                    None => is_open = false,
                },
                written = stdin.write(self.unwritten.as_slices().0), if has_input => match written {
                    Ok(bytes @ 1..) => {
                        self.unwritten.drain(..bytes);
                        self.written += bytes;
                    }
                    // If it stops reading, its output and exit status show why.
                    _ => is_reading = false,
                },
                read = line(&mut self.stdout, &mut self.printed, answer_bytes_max), if is_busy => {
                    result = self.take_answer(read);
                }
                // Its child processes may hold its pipes open after it has exited.
                _ = self.child.wait() => {
                    if !is_busy {
                        return self.kill().await;
                    }
                    let read = rest(&mut self.stdout, take(&mut self.printed), answer_bytes_max).await;
                    result = self.take_answer(read);
                }
                () = sleep_until(until), if is_busy => {
                    let hint = "does it flush its output after each answer?";
                    let why = format!("did not answer within {allowed:?}, its deadline, and was killed: {hint}");
                    result = Err(NoAnswer::Other(why));
                }
                () = limit.wait_idle(idle_check), if !queue.is_closed() => {
                    let idle = if is_busy { Duration::ZERO } else { self.answered.unwrap_or(started).elapsed() };
                    let idle_left = idle_wait.saturating_sub(idle);
                    let wait = limit.yields_after(started.elapsed()).map_or(idle_left, |left| left.min(idle_left));
                    idle_check = Instant::now() + wait;
                    if wait.is_zero() {
                        // A program with concurrency may never be idle, so it makes room by taking no more calls.
                        queue.close();
                    }
                }
            }
            if let Err(why) = result {
                drop(queue);
                return self.fail(why).await;
            }
        }
        ending.track_future(self.end()).await;
    }

    /// Returns the calls that it may answer next. Only their deadlines count.
    fn expected(&self) -> impl Iterator<Item = &Pending> {
        self.pending.iter().take(self.settings.concurrency)
    }

    /// Adds calls to its input.
    fn accept(&mut self, mut calls: Vec<Call>) {
        if calls.iter().any(|call| stubs::is_outdated(&call.0)) {
            return calls.swap_remove(0).reply(Ok(stubs::again()));
        }
        for call in calls {
            self.asked += 1;
            let (number, offset) = (self.asked, self.written + self.unwritten.len());
            let allowed = call.0.timing.allowed.unwrap_or(self.settings.answer_wait);
            self.unwritten.extend(request(number, &call.0, allowed).as_bytes());
            self.pending.push_back(Pending { call, number, offset, allowed, deadline: Instant::now() + allowed });
        }
    }

    /// Takes a line that it has printed while a call is pending.
    fn take_answer(&mut self, read: io::Result<Line>) -> Result<(), NoAnswer> {
        let expected: Vec<u64> = self.expected().map(|pending| pending.number).collect();
        let (number, said) = match read {
            Ok(Line::Whole(line)) => answer::read(&line, &expected),
            Ok(Line::TooLong(start)) => {
                let max = self.settings.answer_bytes_max;
                Err(format!("printed a line of more than {max} bytes (answer_bytes_max): {}", shown(&start)))
            }
            Ok(Line::End(rest)) => return Err(NoAnswer::Ended(rest)),
            Err(error) => Err(format!("could not be read from: {error}")),
        }
        .map_err(NoAnswer::Other)?;
        let (now, index) = (Instant::now(), expected.partition_point(|expected| *expected < number));
        self.answered = Some(now);
        let Pending { call: Call(delivery, _), deadline, .. } = &mut self.pending[index];
        let verdict = match said {
            Said::Extend(time) => {
                *deadline = (*deadline).max(now + time);
                return Ok(());
            }
            Said::Verdict(verdict) => verdict,
            Said::Emitted(output) => delivery.emitted.timers.verdict(delivery.stored.position, output),
        };
        self.pending.remove(index).expect("the call is pending").call.reply(Ok(verdict));
        // The time for an event that was written ahead begins when it is that event's turn.
        if let Some(next) = self.pending.get_mut(self.settings.concurrency - 1) {
            next.deadline = now + next.allowed;
        }
        Ok(())
    }

    /// Kills it, and then fails the calls that may be the cause: those that it had read and was expected to answer.
    async fn fail(mut self, why: NoAnswer) {
        // It may have left a part of an earlier event unread, such as the end of its line.
        let bytes_read = self.written.saturating_sub(self.unread());
        let suspects = self.expected().filter(|pending| pending.offset < bytes_read).count();
        let is_cancelled = matches!(why, NoAnswer::Cancelled);
        let why = match why {
            NoAnswer::Ended(printed) => self.how_it_ended(&printed).await,
            NoAnswer::Cancelled => "was killed because another of its deliveries was cancelled".to_owned(),
            NoAnswer::Other(why) => why,
        };
        let cannot_run = suspects == 0 && self.answered.is_none() && !is_cancelled;
        let why = self.describe(&if suspects == 0 { format!("{why}; it had not read the event") } else { why });
        let pending = take(&mut self.pending);
        self.kill().await;
        for (nth, Pending { call, .. }) in pending.into_iter().enumerate() {
            if nth < suspects {
                if suspects > 1 || is_cancelled {
                    call.0.timing.lose();
                }
                call.reply(Err(Fault::Read(why.clone())));
            } else if cannot_run {
                call.reply(Err(Fault::Unread(why.clone())));
            } else {
                tracing::debug!(why, "replacing a handler program");
            }
        }
    }

    /// Returns the number of bytes written to it that it has not read. The pipe keeps them even without a reader.
    fn unread(&self) -> usize {
        let unread = self.stdin.as_ref().map(rustix::io::ioctl_fionread);
        // If this is not available, assume that it has read everything: an event that is never blamed would be retried
        // forever.
        unread.and_then(Result::ok).and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or_default()
    }

    /// Describes a fault, with the program's last line on stderr.
    fn describe(&self, why: &str) -> String {
        let last = self.stderr.last().map_or_else(String::new, |last| format!("; its last line on stderr: {last}"));
        format!("the program {why}{last}")
    }

    /// Describes how a program ended that exited or closed its output after it had printed only `rest`.
    async fn how_it_ended(&mut self, rest: &[u8]) -> String {
        let ended = timeout(EXIT_WAIT, self.child.wait()).await;
        if ended.is_ok() {
            // End its remaining child processes, which hold its stderr open.
            self.signal(Signal::KILL);
        }
        self.stderr.drained(EXIT_WAIT).await;
        let printed = if rest.is_empty() { String::new() } else { format!(" and had printed {}", shown(rest)) };
        match ended {
            Ok(Ok(status)) => format!("ended with {status} before it answered{printed}"),
            Ok(Err(error)) => format!("ended before it answered{printed}; its status is unknown: {error}"),
            Err(_) => format!("closed its output before it answered{printed}"),
        }
    }

    /// Ends it gracefully: closes its stdin, then sends SIGTERM, then kills it.
    async fn end(mut self) {
        let Settings { end_wait, term_wait, .. } = self.settings;
        self.stdin = None;
        if timeout(end_wait, self.child.wait()).await.is_err() {
            self.signal(Signal::TERM);
            if timeout(term_wait, self.child.wait()).await.is_err() {
                tracing::warn!(
                    processor = &*self.processor,
                    "killing a handler program: it did not exit after SIGTERM"
                );
            }
        }
        self.kill().await;
    }

    /// Kills it and its child processes.
    async fn kill(mut self) {
        self.signal(Signal::KILL);
        self.group = None;
        self.child.wait().await.ok();
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = self.group {
            kill_process_group(group, signal).ok();
        }
    }
}

impl Drop for Program {
    /// Kills it if its task is dropped. The runtime reaps it.
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// Returns the line that a program printed before it exited, if its child processes hold its output open.
async fn rest(stdout: &mut BufReader<ChildStdout>, mut printed: Vec<u8>, bytes_max: usize) -> io::Result<Line> {
    loop {
        let waiting = rustix::io::ioctl_fionread(stdout.get_ref()).unwrap_or_default();
        if stdout.buffer().is_empty() && waiting == 0 {
            return Ok(Line::End(printed));
        }
        if let Some(line) = part(stdout, &mut printed, bytes_max).await? {
            return Ok(line);
        }
    }
}

/// Returns the line that delivers an event.
fn request(number: u64, delivery: &Delivery, allowed: Duration) -> String {
    let Delivery { processor, segment, mask, epoch, lent, attempt, replaying, stored, replay_context, .. } = delivery;
    let context = replay_context.as_ref().map(|context| format!("\"context\":{context},")).unwrap_or_default();
    let processor = serde_json::Value::from(&**processor);
    let (event, deadline_ms) = (cloudevent::stored_to_json(stored), allowed.as_millis());
    format!(
        "{{\"delivery\":{number},\"processor\":{processor},\"segment\":{segment},\"mask\":{mask},\"epoch\":{epoch},\
         \"lent\":{lent},\"attempt\":{attempt},\"replaying\":{replaying},{context}\"deadline_ms\":{deadline_ms},\
         \"event\":{event}}}\n"
    )
}
