//! Attaches the state of a process manager to its deliveries, so that a worker need not read it. It is read as the
//! worker would read it, with its token's rights and rate.

use std::{collections::BTreeMap, time::Duration};

use evener_core::common::LogIndex;
use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesOrdered,
};
use prost::Message;
use tokio::time::timeout;

use super::read_pages;
use crate::{
    server::Caller,
    wire::protobuf::generated::evener::{
        Consistency, Delivery, DropStates, ReadRequest, ReadResponse, WorkResponse, work_response::Response,
    },
};

/// The most bytes of an attached state: `own_state_bytes_max`.
const STATE_BYTES_MAX: usize = 128 << 10;
/// The most messages that wait for their states, or for those of earlier messages.
const WAITING_MAX: usize = 64;
/// The longest time by which a read delays the messages behind it.
const READ_WAIT: Duration = Duration::from_millis(500);

/// The messages for one worker, in order.
pub(super) struct OwnStates {
    caller: Caller,
    /// The name of the snapshot of each component that wants states.
    snapshots: BTreeMap<String, String>,
    waiting: FuturesOrdered<BoxFuture<'static, (Option<LogIndex>, WorkResponse)>>,
    /// The latest round of erasures that the worker knows of.
    round: Option<LogIndex>,
    erased: BoxFuture<'static, ()>,
}

impl OwnStates {
    pub(super) fn new(caller: Caller, snapshots: BTreeMap<String, String>) -> Self {
        let round = caller.erasure_round();
        let erased =
            if snapshots.is_empty() { std::future::pending().boxed() } else { caller.next_erasure(round).boxed() };
        Self { caller, snapshots, waiting: FuturesOrdered::new(), round, erased }
    }

    pub(super) fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX
    }

    /// Takes a message, and returns it if it need not wait.
    pub(super) fn pass(&mut self, mut message: WorkResponse) -> Option<WorkResponse> {
        let requests: Vec<_> = match self.snapshots.is_empty() {
            true => Vec::new(),
            false => deliveries(&mut message).iter().map(|delivery| self.request(delivery)).collect(),
        };
        if requests.iter().all(Option::is_none) && self.waiting.is_empty() {
            return Some(message);
        }
        let (caller, round) = (self.caller.clone(), self.round);
        self.waiting.push_back(Box::pin(async move {
            let states = requests.into_iter().map(|request| async { read(&caller, request?).await });
            let states = join_all(states).await;
            deliveries(&mut message).iter_mut().zip(states).for_each(|(delivery, state)| delivery.own_state = state);
            (round, message)
        }));
        None
    }

    /// Returns the next queued message, or `DropStates` after an erasure. Cancelling the future loses no message.
    pub(super) async fn next(&mut self) -> WorkResponse {
        tokio::select! {
            biased;
            () = &mut self.erased => {
                self.round = self.caller.erasure_round();
                self.erased = self.caller.next_erasure(self.round).boxed();
                WorkResponse { response: Some(Response::DropStates(DropStates {})) }
            }
            Some((round, mut message)) = self.waiting.next() => {
                for delivery in deliveries(&mut message) {
                    delivery.own_state.take_if(|_| round != self.round);
                }
                message
            }
        }
    }

    fn request(&self, delivery: &Delivery) -> Option<ReadRequest> {
        let snapshot = self.snapshots.get(&delivery.component).filter(|_| !delivery.replaying)?;
        Some(ReadRequest {
            from: delivery.own_from?,
            to: delivery.own_to,
            stream: Some(delivery.own_stream.clone()),
            context: delivery.own_context.clone(),
            snapshot: Some(snapshot.clone()).filter(|name| !name.is_empty()),
            // This node has applied all that was emitted for the earlier events of the sequence.
            consistency: Consistency::Local.into(),
            ..ReadRequest::default()
        })
    }
}

fn deliveries(message: &mut WorkResponse) -> &mut [Delivery] {
    match &mut message.response {
        Some(Response::Delivery(delivery)) => std::slice::from_mut(delivery),
        Some(Response::Run(run)) => &mut run.deliveries,
        _ => &mut [],
    }
}

/// Returns a whole state. After a failure the worker reads for itself, and gets the error.
async fn read(caller: &Caller, request: ReadRequest) -> Option<ReadResponse> {
    caller.charge(1).ok()?;
    let page = timeout(READ_WAIT, read_pages::first(caller, request)).await.ok()?.ok()?;
    Some(page.page).filter(|it| page.last && it.encoded_len() <= STATE_BYTES_MAX)
}
