//! Segments of remote processors follow their workers.

use std::boxed::Box;

use super::{Log, OnError, definition};
use crate::{
    balance::plan,
    command::{Change, Command, Outcome, RefusalReason},
    id::{NodeId, SessionId},
    processor::{Definition, Handler},
};

#[test]
fn p7_segments_are_shared_by_the_workers_of_the_nodes() {
    let mut log = Log::of(3);
    let remote = Definition { handler: Handler::Remote, segments: 12, ..definition(OnError::SetAside) };
    log.change(Change::Create(Box::new(remote)));
    let id = log.processor().id;
    for (node, workers, shares) in [(2, 1, [0, 12, 0]), (3, 3, [0, 3, 9]), (2, 0, [0, 0, 12]), (3, 0, [4, 4, 4])] {
        assert_eq!(log.apply(Command::Announce(NodeId(node), log.session(node).unwrap(), id, workers)), Outcome::Done);
        let moves = plan(&log.state.balance_view(log.state.recorded));
        assert_eq!([1, 2, 3].map(|node| moves.iter().filter(|it| it.to == NodeId(node)).count()), shares);
    }
    let stale = log.apply(Command::Announce(NodeId(1), SessionId(99), id, 1));
    assert_eq!((stale, log.state.workers(id).count()), (Outcome::Refused(RefusalReason::Fenced), 0));
}
