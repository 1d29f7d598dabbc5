//! Writes the results of this program to the tables, one transaction after the other, and keeps the segments evenly
//! distributed over the programs.

use std::{slice, sync::Arc, time::Duration};

use evener_core::{
    balance::plan,
    command::{Advance, Assign, Command, Emission, Emit, HandOver, Handled, Outcome, Progress, RefusalReason, Stale},
    common::{Epoch, LogIndex, NodeId, Position, SegmentId, SessionId},
    coordinator::{Hook, Input},
    events::append::{Append, Appended},
    processor::replay::Committed,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, MissedTickBehavior, interval, sleep},
};

use super::{
    emitted::{Caused, append_new},
    message::{Message, Messages},
    refused::RefusedEvents,
    table::{BEYOND, Change, Table},
};
use crate::{
    codes,
    error::ApiError,
    stores::database::{backend::Access, events::failure, rows},
};

/// The wait after a transaction that failed.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A request of the driver.
pub(super) enum Request {
    /// Move tokens, set events aside, and append emitted events.
    Send { as_of: LogIndex, progress: Progress, emissions: Vec<Emission> },
    /// Pass a claim on.
    HandOver { segment: SegmentId, epoch: Epoch, next: Position, to: Option<NodeId> },
    /// Record that a hook of a replay has run, with the result if it is a survey.
    HookDone(Hook, Committed),
    /// End the session: others take the segments over at once.
    Leave(oneshot::Sender<()>),
}

/// Registers this program, and gives it its part of the segments. Returns its number.
pub(super) async fn join(table: &Table, lease: Duration) -> Result<(NodeId, Instant), ApiError> {
    let mut change = table.begin().await?;
    let sent = Instant::now();
    let program = change.state.issued.node.next();
    (change.state.issued.node, change.state.issued.session) = (program, SessionId(program.0));
    change.transaction.register(&table.definition, program, lease).await?;
    change.state.sessions.insert(program, rows::session(&table.definition.name, program));
    balance(change).await?;
    Ok((program, sent))
}

/// Ends the sessions of lost programs, distributes the segments, and commits.
async fn balance(mut change: Change<'_>) -> Result<(), ApiError> {
    let processor = change.table.family();
    for NodeId(program) in change.transaction.expired(processor).await? {
        tracing::info!(processor, program, "a program has not renewed its lease; reassigning its segments");
        change.apply(Command::Expire(NodeId(program), SessionId(program)));
    }
    change.state.continue_resets(change.index);
    let moves = plan(&change.state.balance_view(change.state.recorded));
    if !moves.is_empty() {
        let generation = change.state.generation;
        change.apply(Command::Assign(Assign { generation, moves }));
    }
    change.commit().await
}

/// Serves the requests of one session.
pub(super) struct Sender {
    pub table: Arc<Table>,
    pub me: NodeId,
    pub messages: Messages,
    /// The transaction whose state the driver knows.
    pub sent_state: Option<(LogIndex, i64)>,
    /// The emitted events that the database refused.
    pub refused: Arc<RefusedEvents>,
    /// Whether each emission is appended and checked separately, since the database has refused a whole transaction.
    pub checks_each: bool,
}

impl Sender {
    /// Serves requests until the driver ends. `changed` changes when a processor has.
    pub(super) async fn serve(
        mut self,
        mut requests: mpsc::UnboundedReceiver<Request>,
        mut changed: watch::Receiver<()>,
        lease: Duration,
    ) {
        let mut ticks = interval(lease / 3);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                request = requests.recv() => match request {
                    Some(Request::Send { as_of, progress, emissions }) => self.send(as_of, progress, emissions).await,
                    Some(Request::HandOver { segment, epoch, next, to }) => {
                        self.hand_over(segment, epoch, next, to).await;
                    }
                    Some(Request::HookDone(hook, committed)) => self.hook_done(hook, &committed).await,
                    Some(Request::Leave(left)) => {
                        let _ = self.change(Command::Expire(self.me, self.session())).await;
                        let _ = left.send(());
                        return;
                    }
                    None => return,
                },
                Ok(()) = changed.changed() => self.refresh().await,
                _ = ticks.tick() => self.refresh().await,
            }
        }
    }

    const fn session(&self) -> SessionId {
        SessionId(self.me.0)
    }

    /// Reads the present state, with what it takes to keep the segments distributed.
    async fn refresh(&mut self) {
        let balanced = match self.table.begin().await {
            Ok(change) => balance(change).await,
            Err(error) => Err(error),
        };
        if let Err(error) = balanced {
            self.failed(&error).await;
        }
        self.send_state();
    }

    /// Informs the driver of the state, if it does not know it.
    fn send_state(&mut self) {
        let known = self.table.known().borrow().clone();
        if self.sent_state != Some((known.index, known.stamp)) {
            self.sent_state = Some((known.index, known.stamp));
            let _ = self.messages.send(Message::State(known));
        }
    }

    async fn failed(&self, error: &ApiError) {
        tracing::warn!(processor = self.table.definition.name, %error, "failed to write the state of a processor");
        sleep(RETRY_DELAY).await;
    }

    async fn send(&mut self, as_of: LogIndex, progress: Progress, emissions: Vec<Emission>) {
        let answer = match self.try_send(as_of, progress, emissions).await {
            Ok(stale) => Ok(stale),
            Err(error) => {
                self.checks_each |= error.is(&codes::BAD_EVENT);
                self.failed(&error).await;
                // The driver sends it again, based on the present state.
                self.refresh().await;
                Err(())
            }
        };
        self.send_state();
        let _ = self.messages.send(Message::Coordinator(Input::ProgressAnswered(answer)));
    }

    /// Applies progress and emitted events in one transaction.
    async fn try_send(
        &mut self,
        as_of: LogIndex,
        progress: Progress,
        emissions: Vec<Emission>,
    ) -> Result<Vec<Stale>, ApiError> {
        let (node, session) = (self.me, self.session());
        let access = if emissions.is_empty() { Access::Read } else { Access::Append(self.table.definition.context) };
        let mut change = self.table.begin_with(access).await?;
        let advance = Advance { node, session, as_of, items: vec![progress] };
        let Outcome::Advanced(mut stale) = change.apply(Command::Advance(advance)) else {
            // The session has ended, which the driver learns from the state.
            return change.transaction.release().await.map(|()| Vec::new());
        };
        let mut emitted = Vec::new();
        for Emission { handled, output } in emissions {
            if self.refused.contains(handled.position()) {
                stale.extend(self.return_event(&mut change, &handled));
                continue;
            }
            let (segment, position) = (handled.segment(), handled.position());
            let append = Append { checked_to: BEYOND, ..Append::default() };
            match change.apply(Command::Emit(Emit { node, session, processor: self.table.id, handled, append })) {
                Outcome::Appended(Appended { repeated: false, .. }) => emitted.push((position, output.events)),
                Outcome::Appended(_) => {}
                Outcome::Refused(reason @ RefusalReason::Fenced) => {
                    stale.push(Stale { processor: self.table.id, segment, reason });
                }
                other => return Err(failure(format!("emitted events have the outcome {other:?}"))),
            }
        }
        if !emitted.is_empty() {
            self.append(&mut change, &emitted).await?;
        }
        change.commit().await.map(|()| stale)
    }

    async fn append(&self, change: &mut Change<'_>, emitted: &[Caused]) -> Result<(), ApiError> {
        let (context, transaction) = (self.table.definition.context, &mut change.transaction);
        if !self.checks_each {
            return append_new(transaction.events(), context, emitted).await;
        }
        for one in emitted {
            let note = |error: &ApiError| self.refused.insert_if_refused(one.0, error);
            append_new(transaction.events(), context, slice::from_ref(one)).await.inspect_err(note)?;
            transaction.check_constraints().await.inspect_err(note)?;
        }
        Ok(())
    }

    /// Returns an event to its segment, because the database refused what its handler emitted: it is handled once more,
    /// and fails then. The claim is renewed, which ends the work on later events. A dead letter stays where it is.
    fn return_event(&self, change: &mut Change<'_>, handled: &Handled) -> Option<Stale> {
        let Handled::InOrder { segment, epoch, .. } = *handled else { return None };
        let (node, session, processor, dead_letters) = (self.me, self.session(), self.table.id, Vec::new());
        let (next, to) = (Position(0), Some(node));
        change.apply(Command::HandOver(HandOver { node, session, processor, segment, epoch, next, to, dead_letters }));
        Some(Stale { processor, segment: Some(segment), reason: RefusalReason::Fenced })
    }

    async fn hand_over(&mut self, segment: SegmentId, epoch: Epoch, next: Position, to: Option<NodeId>) {
        let (node, session, processor, dead_letters) = (self.me, self.session(), self.table.id, Vec::new());
        let command = Command::HandOver(HandOver { node, session, processor, segment, epoch, next, to, dead_letters });
        let answer = self.change(command).await;
        self.send_state();
        let _ = self.messages.send(Message::Coordinator(Input::HandOverAnswered(segment, answer)));
    }

    async fn hook_done(&mut self, hook: Hook, committed: &Committed) {
        for report in hook.reports(self.me, self.session(), self.table.id, committed) {
            while self.change(report.clone()).await.is_err() {}
        }
        self.send_state();
        let _ = self.messages.send(Message::Coordinator(Input::HookRan(hook, Ok(()))));
    }

    /// Applies a command in a transaction of its own. After a failure, it logs the error and waits.
    async fn change(&self, command: Command) -> Result<(), ()> {
        let changing = async {
            let mut change = self.table.begin().await?;
            change.apply(command);
            change.commit().await
        };
        let Err(error) = changing.await else { return Ok(()) };
        self.failed(&error).await;
        Err(())
    }
}

#[cfg(test)]
#[cfg(feature = "postgres")]
mod tests;
