//! A store that is replaced between two pages of one read.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use evener::{
    ContextId, Criteria, Node, Position, codes,
    error::ApiError,
    stores::{
        EventStore, Page, Read,
        append::{Appended, Request},
        copy,
    },
};
use futures::future::BoxFuture;

use super::event;

const EVENTS: u64 = 600;

/// Two stores of equal length. The second answers from the second page on.
struct Replaced([Node; 2], AtomicBool);

impl EventStore for Replaced {
    fn read(&self, read: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        self.1.fetch_or((1..EVENTS - 1).contains(&read.from.0), SeqCst);
        EventStore::read(&self.0[usize::from(self.1.load(SeqCst))], read)
    }

    fn append(&self, _: Request) -> BoxFuture<'_, Result<Appended, ApiError>> {
        unreachable!("it is only read")
    }

    fn tail(&self, _: Read) -> BoxFuture<'_, Result<Page, ApiError>> {
        unreachable!("it is only read")
    }

    fn head(&self, _: ContextId) -> BoxFuture<'_, Result<Position, ApiError>> {
        unreachable!("it is only read")
    }

    fn tracked(&self, _: ContextId, _: String) -> BoxFuture<'_, Result<Option<u64>, ApiError>> {
        unreachable!("it is only read")
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_or_copy_never_joins_pages_of_two_histories() {
    let filled = async |first: u128| {
        let node = Node::ephemeral().start().await.unwrap();
        node.append_raw((first..first + u128::from(EVENTS)).map(event)).await.unwrap();
        node
    };
    let nodes = [filled(0).await, filled(1_000).await];
    let source = || Replaced(nodes.clone(), AtomicBool::new(false));
    assert!(Node::on(source()).read(Criteria::ANY).await.is_err_and(|error| error.is(&codes::HISTORY_CHANGED)));
    assert!(copy(&source(), Read::default(), &nodes[0]).await.unwrap_err().is(&codes::HISTORY_CHANGED));
}
