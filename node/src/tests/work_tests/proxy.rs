//! A proxy between a worker and a node, whose connections a test can hold or cut.

use super::*;

/// Less than what a worker gets with an event, and more than with anything else.
pub(super) const EVENT_BYTES: usize = 100;

/// What happens to the bytes of a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wire {
    Open,
    /// The node gets nothing more, and still sends.
    Held,
    /// The node has lost the worker, and the worker does not notice.
    Severed,
    Closed,
}

/// A port that passes connections on to a node.
pub(super) struct Proxy {
    pub(super) url: String,
    /// The state of each connection.
    pub(super) wires: Arc<Mutex<Vec<watch::Sender<Wire>>>>,
    /// The number of bytes that workers got.
    pub(super) passed: Arc<AtomicUsize>,
}

pub(super) async fn carry(
    worker: TcpStream,
    node: TcpStream,
    mut state: watch::Receiver<Wire>,
    passed: Arc<AtomicUsize>,
) {
    let ((mut from_worker, mut to_worker), (mut from_node, mut to_node)) = (worker.into_split(), node.into_split());
    let mut is_open = state.clone();
    let answers = async move {
        let mut bytes = [0; 4096];
        while let Ok(count @ 1..) = from_worker.read(&mut bytes).await {
            let is_open = is_open.wait_for(|wire| *wire == Wire::Open).await.is_ok();
            if !is_open || to_node.write_all(&bytes[..count]).await.is_err() {
                return;
            }
        }
    };
    let tasks = async {
        let mut bytes = [0; 4096];
        while let Ok(count @ 1..) = from_node.read(&mut bytes).await {
            if to_worker.write_all(&bytes[..count]).await.is_err() {
                return;
            }
            passed.fetch_add(count, SeqCst);
        }
    };
    tokio::select! {
        () = answers => return,
        () = tasks => return,
        _ = state.wait_for(|wire| matches!(wire, Wire::Severed | Wire::Closed)) => {}
    }
    drop(from_node);
    let _ = state.wait_for(|wire| *wire == Wire::Closed).await;
}

impl Proxy {
    /// Changes the present connections.
    pub(super) fn set(&self, wire: Wire) {
        self.wires.lock().iter().for_each(|known| {
            known.send_replace(wire);
        });
    }

    pub(super) fn work(&self, processor: Processor) -> (JoinHandle<Result<(), ApiError>>, CancellationToken) {
        let (cluster, stop) = (Node::connect(&self.url).unwrap(), CancellationToken::new());
        let until = stop.clone();
        (
            tokio::spawn(async move {
                let worked = cluster.work_with_shutdown(processor, until.cancelled()).await;
                worked.map_err(|error| error.cause().downcast_ref::<ApiError>().unwrap().clone())
            }),
            stop,
        )
    }
}
