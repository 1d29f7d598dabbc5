//! What a former owner has sent arrives late. The same node owns the segment again, in the same session, so only the
//! epoch tells the two apart.

use std::time::Duration;

use evener_cluster::Cluster;
use evener_core::{
    command::{
        Advance, Change, Command, DeadLetterMove, Emit, HandOver, Handled, Operate, Outcome, Progress, RefusalReason,
        SequenceLease, TokenMove,
    },
    common::{Epoch, NodeId, SegmentId},
    events::{Event, append::Append},
    state::State,
};
use tokio::time::{sleep, timeout};

use super::{FaultInjector, voters::Voters};
use crate::{exactly_once::LEDGER, handlers::VERSIONS, sim_cluster::poll};

const SEGMENT: SegmentId = SegmentId(0);
/// How long a move or a loan is waited for.
const WAIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(1);
/// The time in which a claim reaches the database.
const CLAIM_DELAY: Duration = Duration::from_millis(400);

impl FaultInjector {
    pub(super) async fn stale_owner(&mut self, voters: &Voters) -> Option<()> {
        let (leader, follower) = (voters.leader.process()?.cluster, self.rng.pick(&voters.followers));
        let (node, handlers) = (follower.process()?.cluster.me(), self.cluster.handler_context.clone());
        let former = self.move_to(&leader, VERSIONS[0], node).await?;
        self.move_to(&leader, VERSIONS[0], leader.me()).await?;
        self.move_to(&leader, VERSIONS[0], node).await?;
        let event = Event { id: self.rng.uuid(), kind: "late".into(), ..Event::default() };
        let reports = reports_of_owner(&leader.state(), node, former, event)?;
        futures::future::join_all(reports.map(|report| self.deliver(&leader, report))).await;

        let burst = self.cluster.load.burst();
        let report = timeout(2 * WAIT, poll(10 * POLL, || report_of_borrower(&leader.state()))).await.ok()?;
        self.cluster.monitor.check_new(&leader, &voters.leader.disk());
        self.deliver(&leader, report).await;

        self.move_to(&leader, LEDGER, leader.me()).await?;
        *handlers.database.claim_delay.lock() = CLAIM_DELAY;
        let moved = self.move_to(&leader, LEDGER, node).await;
        sleep(CLAIM_DELAY * 3 / 4).await;
        *handlers.database.claim_delay.lock() = Duration::ZERO;
        drop(burst);
        handlers.interrupt(node);
        follower.freezer.freeze(2 * self.cluster.config.lease).await;
        moved.map(drop)
    }

    /// Moves a segment, and returns its epoch on that node.
    async fn move_to(&mut self, leader: &Cluster, name: &str, to: NodeId) -> Option<Epoch> {
        let change = Change::Move(name.into(), SEGMENT, to);
        let operate = Operate { operation: self.rng.uuid(), principal: None, reason: None, change };
        leader.propose(Command::Operate(operate)).await.ok()?;
        let claim = || Some(leader.state().processor(name)?.segments.get(&SEGMENT)?.claim.clone());
        Some(timeout(WAIT, poll(POLL, || claim().filter(|it| it.owner == Some(to)))).await.ok()?.epoch)
    }

    async fn deliver(&self, leader: &Cluster, report: Command) {
        match leader.propose(report.clone()).await {
            Ok(Outcome::Refused(RefusalReason::Fenced)) => {}
            Ok(Outcome::Advanced(stale)) if stale.iter().any(|it| it.reason == RefusalReason::Fenced) => {}
            outcome => self.report("P4", format!("the late {report:?} is not fenced: {outcome:?}")),
        }
    }
}

fn reports_of_owner(state: &State, node: NodeId, epoch: Epoch, event: Event) -> Option<[Command; 3]> {
    let (owned, session, segment) = (state.processor(VERSIONS[0])?, state.sessions.get(&node)?.session, SEGMENT);
    let (processor, next, head) =
        (owned.id, owned.segments[&segment].token.low(), state.head(owned.definition.context));
    let tokens = vec![TokenMove { segment, epoch, next }];
    let items = vec![Progress { processor, scanned: None, tokens, dead_letters: Vec::new() }];
    let handled = Handled::InOrder { segment, epoch, position: next, after: next, next: next.next() };
    let append = Append { checked_to: head, events: vec![event], ..Append::default() };
    Some([
        Command::Advance(Advance { node, session, as_of: owned.changed, items }),
        Command::Emit(Emit { node, session, processor, handled, append }),
        Command::HandOver(HandOver {
            node,
            session,
            processor,
            segment,
            epoch,
            next,
            to: None,
            dead_letters: Vec::new(),
        }),
    ])
}

/// Returns what a node that has a loan would report under an earlier one.
fn report_of_borrower(state: &State) -> Option<Command> {
    let processor = state.processor(VERSIONS[0])?;
    let (sequence, position, loan) =
        processor.set_aside.iter().find_map(|(key, it)| Some((key.clone(), it.first().position, it.loan?)))?;
    let (&segment, record) = processor.segment_of(sequence.hash())?;
    let lease = SequenceLease::Loan { epoch: Epoch(loan.epoch.0 - 1), segment, claim: record.claim.epoch };
    let dead_letters = vec![DeadLetterMove::Done { lease, sequence, position, skipped: false }];
    let items = vec![Progress { processor: processor.id, scanned: None, tokens: Vec::new(), dead_letters }];
    let session = state.sessions.get(&loan.node)?.session;
    Some(Command::Advance(Advance { node: loan.node, session, as_of: processor.changed, items }))
}
