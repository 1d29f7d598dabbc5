//! Writes the results of this program to the tables, one transaction after the other, and keeps the segments evenly
//! distributed over the programs.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use evener_core::{
    append::{Append, Appended, Refusal, Request as AppendRequest},
    balance::plan,
    command::{Advance, Assign, Command, Emission, Emit, HandOver, Handled, Outcome, Progress, RefusalReason, Stale},
    coordinator::{Hook, Input},
    id::{Epoch, LogIndex, NodeId, Position, SegmentId, SessionId},
    processor::Definition,
    replay::Committed,
};
use sqlx::{Error, PgConnection};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, MissedTickBehavior, interval, sleep},
};

use super::{
    message::{Message, Messages},
    positional_ids,
    refused::RefusedEvents,
    rows,
    table::{BEYOND, Change, Table},
};
use crate::stores::postgres::{
    append,
    connection::{column, is_refusal},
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
pub(super) async fn join(table: &Table, lease: Duration) -> Result<(NodeId, Instant), Error> {
    let mut change = table.begin().await?;
    let sent = Instant::now();
    let program = change.state.issued.node.next();
    (change.state.issued.node, change.state.issued.session) = (program, SessionId(program.0));
    let registered = sqlx::query(
        "INSERT INTO evener_programs (processor, program, since, expires, criteria)
            VALUES ($1, $2, $3, clock_timestamp() + $4 * interval '1 millisecond', $5::json)",
    );
    let Definition { name, criteria, .. } = table.definition();
    // See `rows::DRAINS`.
    let since = LogIndex(0);
    let registered = registered.bind(name).bind(column(program.0)).bind(column(since.0));
    let registered = registered.bind(column(lease.as_millis() as u64));
    let registered = registered.bind(rows::json(criteria)?);
    registered.execute(&mut *change.transaction).await?;
    change.state.sessions.insert(program, rows::session(&table.definition().name, program.0, since, true));
    balance(change).await?;
    Ok((program, sent))
}

/// Ends the sessions of lost programs, distributes the segments, and commits.
async fn balance(mut change: Change<'_>) -> Result<(), Error> {
    let lost = sqlx::query_scalar::<_, i64>(
        "SELECT program FROM evener_programs WHERE expires < clock_timestamp()
            AND processor IN (SELECT name FROM evener_processors WHERE family = $1)",
    );
    let processor = change.table.family();
    for program in lost.bind(processor).fetch_all(&mut *change.transaction).await? {
        tracing::info!(processor, program, "a program has not renewed its lease; reassigning its segments");
        let program = program.cast_unsigned();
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

/// Stores events that a handler emitted, without those that it had emitted before a reset. Checks deferred constraints,
/// too, if `checks_all`.
async fn append_new(connection: &mut PgConnection, mut request: AppendRequest, checks_all: bool) -> Result<(), Error> {
    while !request.events.is_empty() {
        match append::append(connection, request.clone()).await? {
            Ok(_) => break,
            Err(Refusal::Duplicate { stored, other }) => {
                let known: BTreeSet<_> = stored.iter().chain(&other).map(|(id, _)| *id).collect();
                request.events.retain(|event| !known.contains(&event.id));
            }
            Err(refusal) => {
                tracing::error!(?refusal, "events that a handler emitted were not stored");
                break;
            }
        }
    }
    if checks_all {
        sqlx::query("SET CONSTRAINTS ALL IMMEDIATE").execute(connection).await?;
    }
    Ok(())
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
    /// Whether deferred constraints are checked for each append, since one has refused a whole transaction.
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
                        self.leave().await;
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

    async fn failed(&self, error: &Error) {
        tracing::warn!(processor = self.table.definition().name, %error, "failed to write the state of a processor");
        sleep(RETRY_DELAY).await;
    }

    async fn send(&mut self, as_of: LogIndex, progress: Progress, emissions: Vec<Emission>) {
        let answer = match self.try_send(as_of, progress, emissions).await {
            Ok(stale) => Ok(stale),
            Err(error) => {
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
    ) -> Result<Vec<Stale>, Error> {
        let (node, session) = (self.me, self.session());
        let mut change = self.table.begin().await?;
        let advance = Advance { node, session, as_of, items: vec![progress] };
        let Outcome::Advanced(mut stale) = change.apply(Command::Advance(advance)) else {
            // The session has ended, which the driver learns from the state.
            return change.transaction.rollback().await.map(|()| Vec::new());
        };
        let has_older = change.state.sessions.values().any(|session| !session.capabilities.contains_key(rows::DRAINS));
        for Emission { handled, events } in emissions {
            if self.refused.contains(handled.position()) {
                stale.extend(self.return_event(&mut change, &handled));
                continue;
            }
            let (segment, position) = (handled.segment(), handled.position());
            let append = Append { checked_to: BEYOND, ..Append::default() };
            match change.apply(Command::Emit(Emit { node, session, processor: self.table.id, handled, append })) {
                Outcome::Appended(Appended { repeated: false, .. }) => {
                    let context = self.table.definition().context;
                    let events =
                        positional_ids::unrecognized(&mut change.transaction, context, position, events, has_older)
                            .await?;
                    let request = AppendRequest { context, events, ..AppendRequest::default() };
                    let appended = append_new(&mut change.transaction, request, self.checks_each).await;
                    appended.inspect_err(|error| self.refused.insert_if_refused(position, error))?;
                }
                Outcome::Appended(_) => {}
                Outcome::Refused(reason @ RefusalReason::Fenced) => {
                    stale.push(Stale { processor: self.table.id, segment, reason });
                }
                other => return Err(Error::Protocol(format!("emitted events have the outcome {other:?}"))),
            }
        }
        let committed = change.commit().await;
        self.checks_each |= committed.as_ref().is_err_and(is_refusal);
        committed.map(|()| stale)
    }

    /// Returns an event to its segment, because the database refused what its handler emitted: it is handled once more,
    /// and fails then. The claim is renewed, which ends the work on later events. A letter stays where it is.
    fn return_event(&self, change: &mut Change<'_>, handled: &Handled) -> Option<Stale> {
        let Handled::InOrder { segment, epoch, .. } = *handled else { return None };
        let (node, session, processor, letters) = (self.me, self.session(), self.table.id, Vec::new());
        let (next, to) = (Position(0), Some(node));
        change.apply(Command::HandOver(HandOver { node, session, processor, segment, epoch, next, to, letters }));
        Some(Stale { processor, segment: Some(segment), reason: RefusalReason::Fenced })
    }

    async fn hand_over(&mut self, segment: SegmentId, epoch: Epoch, next: Position, to: Option<NodeId>) {
        let (node, session, processor, letters) = (self.me, self.session(), self.table.id, Vec::new());
        let command = Command::HandOver(HandOver { node, session, processor, segment, epoch, next, to, letters });
        let answer = match self.change(command).await {
            Ok(()) => Ok(()),
            Err(error) => {
                self.failed(&error).await;
                Err(())
            }
        };
        self.send_state();
        let _ = self.messages.send(Message::Coordinator(Input::HandOverAnswered(segment, answer)));
    }

    async fn hook_done(&mut self, hook: Hook, committed: &Committed) {
        for report in hook.reports(self.me, self.session(), self.table.id, committed) {
            while let Err(error) = self.change(report.clone()).await {
                self.failed(&error).await;
            }
        }
        self.send_state();
        let _ = self.messages.send(Message::Coordinator(Input::HookRan(hook, Ok(()))));
    }

    async fn leave(&self) {
        if let Err(error) = self.change(Command::Expire(self.me, self.session())).await {
            self.failed(&error).await;
        }
    }

    async fn change(&self, command: Command) -> Result<(), Error> {
        let mut change = self.table.begin().await?;
        change.apply(command);
        change.commit().await
    }
}

#[cfg(test)]
mod tests;
