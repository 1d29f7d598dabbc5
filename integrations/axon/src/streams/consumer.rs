//! The call of one client that has opened a stream.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener::{
    codes,
    integration::ask,
    protocol::{Task, Worker},
};
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::{
    sync::mpsc::Sender,
    task::unconstrained,
    time::{Instant, sleep, sleep_until},
};
use tonic::{Status, Streaming};

use super::{
    lanes::{Effect, Lanes},
    policy::Policy,
};
use crate::{
    bounds::shortened,
    mapping::event::from_stored,
    proto::{
        event::EventWithToken,
        streams::{PersistentStreamEvent, StreamRequest, StreamSignal, stream_request::Request},
    },
    session::Session,
};

/// How long a client that closes its stream may take to finish. The Java connector takes at most two seconds.
const STOP_WAIT: Duration = Duration::from_secs(5);
/// How long no other client gets the events of one that has closed its call without confirming its segments, as the Java
/// connector may do while its handlers finish.
const FINISH_WAIT: Duration = Duration::from_secs(2);
/// How often a client without segments checks that its stream still exists.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// For each call on this node: its processor, its client and its segments.
pub(super) type Assignments = Arc<Mutex<BTreeMap<uuid::Uuid, (String, String, Vec<u32>)>>>;

/// See the [module](self).
pub(super) struct Consumer {
    pub session: Session,
    pub processor: String,
    pub client: String,
    pub policy: Policy,
    pub worker: Worker,
    pub assignments: Assignments,
}

impl Consumer {
    /// Serves the call. It ends without an error only if the client has closed it or the stream is deleted, because a
    /// client does not open it again then.
    pub(super) async fn run(
        mut self,
        inbound: Streaming<StreamRequest>,
        outbound: &Sender<Result<StreamSignal, Status>>,
    ) -> Result<(), Status> {
        let (id, session) = (uuid::Uuid::new_v4(), self.session.clone());
        let mut lingers = false;
        let end = tokio::select! {
            end = self.relay(id, inbound, outbound) => end.map(|is_busy| lingers = is_busy),
            status = session.ended() => Err(status),
            () = outbound.closed() => Ok(()),
        };
        self.assignments.lock().remove(&id);
        if lingers {
            self.worker.stop();
            tokio::spawn(async move {
                sleep(FINISH_WAIT).await;
                drop(self.worker);
            });
        }
        end
    }

    /// Returns whether the client has left with events that it has not acknowledged.
    async fn relay(
        &mut self,
        id: uuid::Uuid,
        mut inbound: Streaming<StreamRequest>,
        outbound: &Sender<Result<StreamSignal, Status>>,
    ) -> Result<bool, Status> {
        let (mut lanes, mut stops_at, mut checks_at) = (Lanes::default(), None, Some(Instant::now() + CHECK_INTERVAL));
        loop {
            while let Some(effect) = lanes.effects.pop_front() {
                match effect {
                    Effect::Send(signal) => drop(outbound.send(Ok(*signal)).await),
                    Effect::Answer(number, outcome) => self.worker.answer(number, outcome),
                    Effect::Leave(number) => self.worker.leave(number),
                    Effect::Stop => {
                        self.worker.stop();
                        stops_at = Some(Instant::now() + STOP_WAIT);
                    }
                }
            }
            tokio::select! {
                biased;
                message = inbound.message() => match message?.map(|message| message.request) {
                    Some(Some(Request::AcknowledgeProgress(it))) => lanes.acknowledge(it.segment, it.position),
                    Some(Some(Request::Requests(it))) => lanes.grant(it.segment, it.requests),
                    Some(Some(Request::Error(it))) => lanes.close(it.segment, &shortened(&it.error)),
                    Some(Some(Request::Open(_)) | None) => {}
                    None => return Ok(lanes.is_busy()),
                },
                task = self.worker.next() => {
                    // The lanes must have a whole row before the client can fail an event of it. Otherwise they would
                    // take the rest for a new row, and send it ahead of the failed event.
                    let mut ready = Some(task);
                    while let Some(task) = ready {
                        let task = task.map_err(|error| self.session.status(error))?;
                        if let Task::Assigned(segments) = &task {
                            checks_at = segments.is_empty().then(Instant::now);
                        }
                        self.take(id, task, &mut lanes);
                        ready = unconstrained(self.worker.next()).now_or_never();
                    }
                }
                () = at(stops_at.into_iter().chain(lanes.deadline()).min()) => {
                    return Err(Status::unavailable("a segment was not closed in time; open the stream again"));
                }
                () = at(checks_at) => {
                    let found = self.session.caller().get(ask::Processor(self.processor.clone())).await;
                    if found.is_err_and(|error| error.is(&codes::UNKNOWN_PROCESSOR)) {
                        return Ok(false);
                    }
                    checks_at = Some(Instant::now() + CHECK_INTERVAL);
                }
            }
        }
    }

    fn take(&self, id: uuid::Uuid, task: Task, lanes: &mut Lanes) {
        match task {
            Task::Assigned(segments) => {
                let segments = Vec::from_iter(segments.iter().map(|segment| segment.0));
                lanes.assign(segments.iter().map(|segment| segment.cast_signed()).collect());
                self.assignments.lock().insert(id, (self.processor.clone(), self.client.clone(), segments));
            }
            Task::Handle { number, segment, event, is_replay, .. } => {
                let token = event.position.0.cast_signed();
                let event = Some(EventWithToken { token, event: Some(from_stored(*event)) });
                lanes.deliver(segment.0.cast_signed(), number, PersistentStreamEvent { event, replay: is_replay });
            }
            Task::Name(number, events) => {
                self.worker.name(number, events.into_iter().map(|event| self.policy.name(event)).collect());
            }
            Task::Cancel(number) => lanes.cancel(number),
            _ => {}
        }
    }
}

async fn at(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}
