//! A running handler program. It has its own process group, so that processes that `sh` started are ended with it.

use std::{
    io,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_core::common::SegmentId;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{
    io::{AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
    sync::OwnedSemaphorePermit,
    time::{Instant, timeout, timeout_at},
};

use super::{
    Settings,
    answer::{self, Said, shown},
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
    /// It had not read the event, so the event is not the cause.
    Unread(String),
    /// It had read the event, or some of it.
    Read(String),
}

/// Why there is no answer to an event.
enum NoAnswer {
    /// It has exited, or closed its output, after it had printed only this.
    Ended(Vec<u8>),
    Other(String),
}

pub(super) struct Program {
    /// Number of the program, unique within its runner.
    pub(super) number: u64,
    child: Child,
    /// Not part of `child`, which would close it as soon as its exit is awaited.
    stdin: Option<ChildStdin>,
    /// Its process group, which has its pid; `None` once the program has ended.
    group: Option<Pid>,
    stdout: BufReader<ChildStdout>,
    stderr: Stderr,
    /// The number of its last delivery.
    asked: u64,
    was_idle: bool,
    started: Instant,
    /// When it last answered.
    answered: Instant,
    /// Its share of the limit of all programs.
    _permit: Option<OwnedSemaphorePermit>,
    /// Names the program in messages. Its command may have secrets.
    processor: Arc<str>,
    settings: Settings,
}

impl Program {
    pub(super) fn start(
        number: u64,
        permit: Option<OwnedSemaphorePermit>,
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
        tracing::debug!(%processor, %segment, pid = child.id(), "started a handler program");
        Ok(Self {
            number,
            child,
            stdin,
            group,
            stdout: BufReader::new(stdout.expect("stdout is piped")),
            stderr: Stderr::forward(stderr, processor.clone(), segment, settings.line_bytes_max),
            asked: 0,
            was_idle: false,
            started: Instant::now(),
            answered: Instant::now(),
            _permit: permit,
            processor: processor.clone(),
            settings,
        })
    }

    /// Returns whether it is idle for the first time.
    pub(super) fn is_fresh(&mut self) -> bool {
        !std::mem::replace(&mut self.was_idle, true)
    }

    /// Returns how long it has been idle.
    pub(super) fn idle_time(&self) -> Duration {
        self.answered.elapsed()
    }

    /// Returns how long ago it was started.
    pub(super) fn age(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Passes events to it, and waits for its verdicts. Returns those on the first events, and why there is none on the
    /// next one. After that fault it cannot be used again.
    ///
    /// A program that handles several events at the same time answers in any order. Each event that it had read and not
    /// answered may be the cause of the fault, which is the verdict on it.
    pub(super) async fn ask(&mut self, deliveries: &[Delivery]) -> (Vec<Verdict>, Option<Fault>) {
        let (mut requests, mut begins) = (String::new(), Vec::with_capacity(deliveries.len()));
        let first = self.asked + 1;
        let allowed = deliveries[0].timing.allowed.unwrap_or(self.settings.answer_wait);
        for (number, delivery) in (first..).zip(deliveries) {
            begins.push(requests.len());
            requests += &request(number, delivery, allowed);
            self.asked = number;
        }
        let at_once = self.settings.concurrency > 1;
        let mut unanswered: Vec<u64> = (first..=self.asked).collect();
        let (written, mut verdicts) = (AtomicUsize::new(0), vec![None; deliveries.len()]);
        let mut stdin = self.stdin.take();
        let fault = {
            let writing = async {
                // If it stops reading, its output and exit status show why.
                while let Some(stdin) = stdin.as_mut()
                    && let Ok(more @ 1..) = stdin.write(&requests.as_bytes()[written.load(Relaxed)..]).await
                {
                    written.fetch_add(more, Relaxed);
                }
                std::future::pending::<()>().await;
            };
            let mut deadlines = vec![Instant::now() + allowed; deliveries.len()];
            let answering = async {
                while !unanswered.is_empty() {
                    let asked = if at_once { &unanswered[..] } else { &unanswered[..1] };
                    let until = asked.iter().map(|number| deadlines[(number - first) as usize]).min()?;
                    let (number, said) = match self.answer(asked, until, allowed).await {
                        Ok(said) => said,
                        Err(fault) => return Some(fault),
                    };
                    let nth = (number - first) as usize;
                    let Delivery { emitted, stored, .. } = &deliveries[nth];
                    verdicts[nth] = Some(match said {
                        Said::Extend(time) => {
                            deadlines[nth] = deadlines[nth].max(Instant::now() + time);
                            continue;
                        }
                        Said::Verdict(verdict) => verdict,
                        Said::Emitted(output) => emitted.timers.verdict(stored.position, output),
                    });
                    unanswered.retain(|asked| *asked != number);
                    if let Some(next) = deadlines.get_mut(nth + 1).filter(|_| !at_once) {
                        *next = Instant::now() + allowed;
                    }
                }
                None
            };
            tokio::select! {
                biased;
                () = writing => None,
                fault = answering => fault,
            }
        };
        self.stdin = stdin;
        let Some(why) = fault else { return (verdicts.into_iter().flatten().collect(), None) };
        // It may have left a part of an earlier event unread, such as the end of its line.
        let bytes_read = written.load(Relaxed).saturating_sub(self.unread());
        let read = begins.iter().filter(|begin| **begin < bytes_read).count();
        let answered = verdicts.iter().take_while(|verdict| verdict.is_some()).count();
        let why = match why {
            NoAnswer::Ended(printed) => self.how_it_ended(&printed).await,
            NoAnswer::Other(why) => why,
        };
        if read <= answered {
            verdicts.truncate(answered);
            let fault = Fault::Unread(self.describe(&format!("{why}; it had not read the event")));
            return (verdicts.into_iter().flatten().collect(), Some(fault));
        }
        let why = self.describe(&why);
        verdicts.truncate(if at_once { read } else { answered });
        if verdicts.iter().filter(|verdict| verdict.is_none()).count() > 1 {
            deliveries[0].timing.lose();
        }
        let verdicts = verdicts.into_iter().map(|verdict| verdict.unwrap_or_else(|| Verdict::retry(&*why))).collect();
        (verdicts, Some(Fault::Read(why)))
    }

    /// Waits until this time for its answer to one of these deliveries.
    async fn answer(&mut self, asked: &[u64], until: Instant, allowed: Duration) -> Result<(u64, Said), NoAnswer> {
        let (mut printed, answer_bytes_max) = (Vec::new(), self.settings.answer_bytes_max);
        let Self { stdout, child, .. } = self;
        // Its child processes may hold its pipes open after it has exited.
        let answer_or_exit = async {
            tokio::select! {
                biased;
                answered = line(stdout, &mut printed, answer_bytes_max) => Some(answered),
                _ = child.wait() => None,
            }
        };
        let answered = match timeout_at(until, answer_or_exit).await {
            Ok(Some(answered)) => Ok(answered),
            Ok(None) => Ok(rest(&mut self.stdout, printed, answer_bytes_max).await),
            Err(late) => Err(late),
        };
        Err(NoAnswer::Other(match answered {
            Ok(Ok(Line::Whole(line))) => match answer::read(&line, asked) {
                Ok(answer) => {
                    self.answered = Instant::now();
                    return Ok(answer);
                }
                Err(why) => why,
            },
            Ok(Ok(Line::TooLong(start))) => {
                let max = self.settings.answer_bytes_max;
                format!("printed a line of more than {max} bytes (answer_bytes_max): {}", shown(&start))
            }
            Ok(Ok(Line::End(rest))) => return Err(NoAnswer::Ended(rest)),
            Ok(Err(error)) => format!("could not be read from: {error}"),
            Err(_) => format!(
                "did not answer within {allowed:?}, its deadline, and was killed: does it flush its output after each \
                 answer?"
            ),
        }))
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
    pub(super) async fn end(mut self) {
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
    pub(super) async fn kill(mut self) {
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
    /// Kills it if its delivery is cancelled. The runtime reaps it.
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
