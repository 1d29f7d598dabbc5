//! A leader with two followers whose answers a test controls.

mod memory;

use std::{
    future::pending,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use evener_core::common::{ClusterId, ContextId};
use evener_store::disk::{DiskImage, FaultyDisk};
use futures::{FutureExt, future::BoxFuture, stream::BoxStream};
use openraft::{entry::RaftEntry, raft::VoteResponse};
use tokio::{sync::Notify, time::sleep};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::*;
use crate::raft::network::Answers;

/// Followers that accept everything.
#[derive(Default)]
struct Followers {
    /// Whether they have stopped answering. Their answers to entries still arrive, each when it is released.
    are_gone: AtomicBool,
    released: [Notify; 2],
}

impl Followers {
    async fn answer(self: Arc<Self>, to: NodeId, call: Call, body: Bytes) -> io::Result<Bytes> {
        if call != Call::Append {
            let vote = VoteRequest::<Types>::from_bytes(body).unwrap().vote;
            return Ok(VoteResponse::<Types>::new(vote, None, true).to_bytes());
        }
        let request = AppendEntriesRequest::<Types>::from_bytes(body).unwrap();
        match (self.are_gone.load(Relaxed), request.entries.is_empty()) {
            (true, true) => pending().await,
            (true, false) => self.released[to.0 as usize - 2].notified().await,
            (false, _) => {}
        }
        Ok(Appended::Ok(request.entries.last().map(RaftEntry::log_id).or(request.prev_log_id)).to_bytes())
    }
}

impl Peers for Followers {
    fn request(
        self: Arc<Self>,
        to: NodeId,
        _: ConnectionClass,
        call: Call,
        body: Bytes,
    ) -> BoxFuture<'static, io::Result<Bytes>> {
        Box::pin(self.answer(to, call, body))
    }

    fn stream(
        self: Arc<Self>,
        to: NodeId,
        _: ConnectionClass,
        call: Call,
        bodies: BoxStream<'static, Bytes>,
    ) -> Answers {
        Box::pin(async move { Ok(bodies.map(move |body| self.clone().answer(to, call, body)).buffered(8).boxed()) })
    }
}

async fn started() -> (Consensus, Arc<Followers>) {
    let scheduler = Arc::new(|job: Box<dyn FnOnce() + Send>| drop(tokio::spawn(async move { job() })));
    let disk = Arc::new(FaultyDisk::new(DiskImage::default(), scheduler));
    let opened = AppliedState::open(disk, Default::default(), Default::default(), ClusterId::default(), |_| Ok(()));
    let ((state, journal, _), followers) = (opened.unwrap(), Arc::new(Followers::default()));
    let leader = Consensus::start(NodeId(1), &Settings::default(), 1, journal, state, followers.clone(), Guard::open())
        .await
        .unwrap();
    (leader, followers)
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_look_at_the_state_logs_no_error() {
    struct Errors(Arc<AtomicBool>);
    impl<S: tracing::Subscriber> Layer<S> for Errors {
        fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
            self.0.fetch_or(*event.metadata().level() == tracing::Level::ERROR, Relaxed);
        }
    }
    let has_logged = Arc::new(AtomicBool::new(false));
    let _log = tracing::subscriber::set_default(tracing_subscriber::registry().with(Errors(has_logged.clone())));
    let (node, _) = started().await;
    assert_eq!(node.resume(Duration::ZERO).now_or_never(), None);
    node.resume(Duration::ZERO).await;
    assert!(!has_logged.load(Relaxed));
}

#[tokio::test(start_paused = true)]
async fn p2_answers_from_before_a_read_do_not_confirm_that_its_node_still_leads() {
    let (leader, followers) = started().await;
    let members: BTreeMap<_, _> = (1..=3).map(|node| (node, RaftMember::default())).collect();
    leader.raft.initialize(members).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    leader.read_index().await.unwrap();

    followers.are_gone.store(true, Relaxed);
    let receipt = leader.submit(Payload { context: ContextId::DEFAULT, count: 0, bytes: Bytes::new() }).await.unwrap();
    let release = async {
        for follower in &followers.released {
            sleep(Duration::from_millis(5)).await;
            follower.notify_one();
        }
    };
    let (read, ()) = tokio::join!(sleep(Duration::from_millis(2)).then(|()| leader.read_index()), release);
    receipt.applied().await.unwrap();
    assert!(read.is_err(), "the followers may have another leader: {read:?}");
}
