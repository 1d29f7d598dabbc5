//! The progress sender: the progress of all processors is sent together, in as few commands as the size limit allows.
//! An error in the progress of one processor does not affect the others.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evener_cluster::{Class, Error, ErrorReason};
use evener_core::{
    command::{Advance, Command, Emission, Emit, Outcome, Progress, RefusalReason, Stale, WorkerChange, commands_of},
    common::{ContextId, LogIndex, ProcessorId, SegmentId, SessionId},
    events::append::Append,
};
use futures::{
    FutureExt,
    future::{BoxFuture, join, join_all},
};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::support::{
    coordinator_message::{CoordinatorMessage, SendError, SendResult},
    status_row::StatusRow,
    task::Tasks,
};
use crate::{delivery::NodeServices, text::describe};

/// The maximum bytes of a command with the progress of several processors: as many as the proposer batches into an
/// entry. The progress of a single processor may be larger and still fits an entry.
const ADVANCE_BYTES_MAX: usize = 256 << 10;
/// The maximum number of processors in one command.
const ADVANCE_ITEMS_MAX: usize = 1_024;
/// How long routine progress waits for that of the other processors in the same slot.
const GATHER_WAIT: Duration = Duration::from_millis(1);

/// See the [module](self).
pub(super) struct ProgressSender;

/// Progress that a coordinator wants to send.
pub(super) struct PendingProgress {
    /// The log index up to which claims are known; later claims are not affected.
    pub as_of: LogIndex,
    /// The progress.
    pub progress: Progress,
    /// Events that handlers emitted.
    pub emissions: Vec<Emission>,
    /// Whether it may wait a moment.
    pub is_routine: bool,
    /// The coordinator that receives the result.
    pub from: ActorRef<CoordinatorMessage>,
}

/// The outcome of a command.
type ProposeResult = Result<Outcome, Error>;

/// Proposes these items as one command.
type Propose = dyn Fn(Vec<Progress>) -> BoxFuture<'static, ProposeResult> + Send + Sync;

/// The messages of the progress sender.
pub(crate) enum Message {
    /// A coordinator sends progress.
    Send(PendingProgress),
    /// The proposals under way were answered, or the wait for more progress is over.
    Answered,
}

/// The state of the running progress sender.
pub(crate) struct State {
    services: Arc<NodeServices>,
    waiting: Vec<PendingProgress>,
    is_sending: bool,
    tasks: Tasks,
    row: StatusRow,
}

impl Actor for ProgressSender {
    type Msg = Message;
    type State = State;
    type Arguments = Arc<NodeServices>;

    async fn pre_start(&self, me: ActorRef<Message>, services: Arc<NodeServices>) -> Result<State, ActorProcessingErr> {
        let row = StatusRow::new(&services.board, "progress-sender", "progress-sender", Some("node"), services.wall());
        Ok(State { services, waiting: Vec::new(), is_sending: false, tasks: Tasks::new(me.get_cell()), row })
    }

    async fn handle(
        &self,
        me: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Send(pending) => {
                if pending.is_routine && !std::mem::replace(&mut state.is_sending, true) {
                    me.send_after(GATHER_WAIT, || Message::Answered);
                }
                state.waiting.push(pending);
            }
            Message::Answered => state.is_sending = false,
        }
        if !state.is_sending && !state.waiting.is_empty() {
            state.is_sending = true;
            state.tasks.spawn(send(state.services.clone(), std::mem::take(&mut state.waiting), me));
        }
        let phase = if state.is_sending { "sending" } else { "idle" };
        state.row.set_phase(state.services.wall(), phase, state.waiting.len() as u64, None);
        Ok(())
    }
}

/// Proposes the pending progress and answers each coordinator once it is applied on this node.
async fn send(services: Arc<NodeServices>, waiting: Vec<PendingProgress>, me: ActorRef<Message>) {
    let session = *services.session().borrow();
    let Some(session) = session else {
        return answer(waiting.into_iter().map(|pending| (pending.from, Err(SendError::Unknown))), &me);
    };
    // If a processor has not changed since `as_of`, its claims are the same, so `as_of` may be the current index and
    // its progress is sent with the others.
    let mut groups = BTreeMap::<LogIndex, Vec<(Progress, ActorRef<CoordinatorMessage>)>>::new();
    let mut emitted = Vec::new();
    services.look(|state, index| {
        for PendingProgress { as_of, progress, emissions, from, .. } in waiting {
            let processor = state.processors.get(&progress.processor);
            if !emissions.is_empty() {
                emitted.push((state.emits_to(progress.processor), progress.processor, emissions));
            }
            let unchanged = processor.is_some_and(|processor| processor.changed <= as_of);
            groups.entry(if unchanged { index } else { as_of }).or_default().push((progress, from));
        }
    });
    let node = services.me();
    let results = groups.into_iter().map(|(as_of, group)| {
        let services = services.clone();
        let propose = move |items| -> BoxFuture<'static, ProposeResult> {
            let services = services.clone();
            async move { with_receipts(&services, Advance { node, session, as_of, items }).await }.boxed()
        };
        let (items, from): (Vec<_>, Vec<_>) = group.into_iter().unzip();
        let from = items.iter().map(|item| item.processor).zip(from).collect::<Vec<_>>();
        async move {
            let results = from.into_iter().zip(advance(&propose, items).await);
            results.map(|((processor, from), result)| (processor, from, result)).collect::<Vec<_>>()
        }
    });
    let emitted = emitted.into_iter().map(|(context, processor, emissions)| {
        let services = services.clone();
        async move { (processor, emit(&services, session, context, processor, emissions).await) }
    });
    let (results, emitted) = join(join_all(results), join_all(emitted)).await;
    let mut emitted: BTreeMap<ProcessorId, SendResult> = emitted.into_iter().collect();
    let results = results.into_iter().flatten().map(|(processor, from, result)| match emitted.remove(&processor) {
        Some(emitted) => (from, both(result, emitted)),
        None => (from, result),
    });
    answer(results, &me);
}

/// Proposes progress in one entry with the receipts of its databases, so that no token passes an event without one.
async fn with_receipts(services: &NodeServices, advance: Advance) -> ProposeResult {
    let unsent = |item: &Progress| (item.processor, services.board.database(item.processor).receipts.lock().clone());
    let all: Vec<_> = advance.items.iter().map(unsent).filter(|(_, receipts)| !receipts.is_empty()).collect();
    let receipts = all.iter().map(|(id, it)| WorkerChange::Receipts(*id, it.clone()));
    let commands: Vec<_> = receipts.map(Command::Workers).chain([Command::Advance(advance)]).collect();
    let outcome = services.propose_together(&commands).await?;
    for (id, stored) in &all {
        services.board.database(*id).receipts.lock().remove(stored);
    }
    Ok(outcome)
}

/// Returns the result of what was sent in two parts: only if both were processed, nothing is sent again.
fn both(one: SendResult, other: SendResult) -> SendResult {
    match (one, other) {
        (Ok(stale), Ok(more)) => Ok([stale, more].concat()),
        (Err(SendError::Refused(cause)), _) | (_, Err(SendError::Refused(cause))) => Err(SendError::Refused(cause)),
        _ => Err(SendError::Unknown),
    }
}

/// Proposes the events that the handlers of one processor emitted.
async fn emit(
    services: &NodeServices,
    session: SessionId,
    context: ContextId,
    processor: ProcessorId,
    emissions: Vec<Emission>,
) -> SendResult {
    let (node, mut segments, mut emits) = (services.me(), Vec::new(), Vec::new());
    let Ok(emissions) = crate::delivery::emitter::sift(services, processor, emissions).await else {
        return Err(SendError::Unknown);
    };
    for Emission { handled, output } in emissions {
        segments.push(handled.segment());
        let append = Append { events: output.events, ..Append::default() };
        emits.push((Emit { node, session, processor, handled, append }, output.timers));
    }
    match services.emit(context, emits).await {
        Ok(outcomes) => emits_result(processor, &segments, &outcomes),
        Err(Error { why: Some(why), .. }) if matches!(*why, RefusalReason::Limit(_)) => {
            Err(SendError::Refused(describe::refusal_reason(&why)))
        }
        Err(error)
            if error.class == Class::Invalid
                || matches!(
                    error.reason,
                    Some(ErrorReason::DiskReserve | ErrorReason::Damaged | ErrorReason::Clocks)
                ) =>
        {
            let cause = error.refusal.as_deref().map_or(error.message, describe::refusal);
            Err(SendError::Refused(cause))
        }
        Err(_) => Err(SendError::Unknown),
    }
}

/// Returns the result of emitted events. A former owner's are stale; whatever else was not stored is sent again.
fn emits_result(processor: ProcessorId, segments: &[Option<SegmentId>], outcomes: &[Outcome]) -> SendResult {
    let mut stale = Vec::new();
    for (segment, outcome) in segments.iter().zip(outcomes) {
        match outcome {
            Outcome::Appended(_) => {}
            Outcome::Refused(reason @ RefusalReason::Fenced) => {
                stale.push(Stale { processor, segment: *segment, reason: reason.clone() });
            }
            _ => return Err(SendError::Unknown),
        }
    }
    Ok(stale)
}

/// Proposes items in commands of a bounded size, and returns the result of each. The items of a refused command are
/// sent one by one, so that only the invalid one is refused.
async fn advance(propose: &Propose, items: Vec<Progress>) -> Vec<SendResult> {
    let sizes: Vec<usize> = items.iter().map(Progress::bytes).collect();
    let mut results = Vec::new();
    for range in commands_of(&sizes, ADVANCE_BYTES_MAX, ADVANCE_ITEMS_MAX) {
        let items = items[range].to_vec();
        results.push(async move {
            match propose(items.clone()).await {
                Err(error) if error.class == Class::Invalid && items.len() > 1 => {
                    let alone = items.into_iter().map(|item| propose(vec![item]));
                    join_all(alone).await.into_iter().map(result_of).collect()
                }
                outcome => results_of(&items, outcome),
            }
        });
    }
    join_all(results).await.into_iter().flatten().collect()
}

/// Returns the result of each item of a command.
fn results_of(items: &[Progress], outcome: ProposeResult) -> Vec<SendResult> {
    let all = result_of(outcome);
    let of = |item: &Progress| {
        let mine =
            |stale: &Vec<Stale>| stale.iter().filter(|stale| stale.processor == item.processor).cloned().collect();
        all.as_ref().map(mine).map_err(SendError::clone)
    };
    items.iter().map(of).collect()
}

fn result_of(outcome: ProposeResult) -> SendResult {
    match outcome {
        Ok(Outcome::Advanced(stale)) => Ok(stale),
        Err(error) if error.class == Class::Invalid => Err(SendError::Refused(error.message)),
        Ok(_) | Err(_) => Err(SendError::Unknown),
    }
}

fn answer(answers: impl Iterator<Item = (ActorRef<CoordinatorMessage>, SendResult)>, me: &ActorRef<Message>) {
    for (from, answer) in answers {
        let _ = from.cast(CoordinatorMessage::ProgressAnswered(answer));
    }
    let _ = me.cast(Message::Answered);
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use evener_core::{
        command::{DeadLetterMove, RefusalReason},
        common::{ComponentId, Epoch, Position, ProcessorId, SegmentId},
        processor::dead_letter::SequenceKey,
    };

    use futures::future::ready;

    use super::*;

    fn item(processor: u32, name_bytes: usize) -> Progress {
        let sequence = SequenceKey { component: ComponentId(0), name: "x".repeat(name_bytes) };
        let (segment, epoch, position) = (SegmentId(0), Epoch(1), Position(0));
        let dead_letters = vec![DeadLetterMove::Skipped { segment, epoch, sequence, position }];
        Progress { processor: ProcessorId(processor), scanned: None, tokens: Vec::new(), dead_letters }
    }

    fn processors(items: &[Progress]) -> Vec<u32> {
        items.iter().map(|item| item.processor.0).collect()
    }

    #[tokio::test]
    async fn p10_progress_of_many_processors_is_split_by_size() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let results = seen.clone();
        let propose = move |items: Vec<Progress>| {
            let bytes: usize = items.iter().map(Progress::bytes).sum();
            assert!(bytes <= ADVANCE_BYTES_MAX || items.len() == 1, "{bytes} bytes");
            results.lock().unwrap().push(processors(&items));
            let stale = items.iter().map(|item| Stale {
                processor: item.processor,
                segment: None,
                reason: RefusalReason::Fenced,
            });
            ready(Ok(Outcome::Advanced(stale.collect()))).boxed()
        };
        let items = [100_000, 100_000, 100_000, 500_000, 10].into_iter().zip(1..).map(|(bytes, id)| item(id, bytes));
        let results = advance(&propose, items.collect()).await;
        assert_eq!(*seen.lock().unwrap(), [vec![1, 2], vec![3], vec![4], vec![5]]);
        for (id, results) in (1..).zip(results) {
            let stale = results.unwrap();
            assert_eq!((stale.len(), stale[0].processor), (1, ProcessorId(id)), "each sender gets its own result");
        }
    }

    #[test]
    fn emitted_events_that_may_not_be_stored_are_sent_again() {
        let appended = |repeated| {
            Outcome::Appended(evener_core::events::append::Appended { first: Position(0), next: Position(1), repeated })
        };
        let (processor, segments) = (ProcessorId(1), [Some(SegmentId(0)), Some(SegmentId(1))]);
        let result = |outcomes: [Outcome; 2]| emits_result(processor, &segments, &outcomes);
        assert_eq!(result([appended(false), appended(true)]), Ok(vec![]));
        let stale = Stale { processor, segment: Some(SegmentId(1)), reason: RefusalReason::Fenced };
        assert_eq!(result([appended(false), Outcome::Refused(RefusalReason::Fenced)]), Ok(vec![stale.clone()]));
        assert_eq!(result([appended(false), Outcome::Refused(RefusalReason::Outdated)]), Err(SendError::Unknown));
        assert_eq!(both(Ok(vec![]), Err(SendError::Unknown)), Err(SendError::Unknown));
        assert_eq!(both(Ok(vec![]), Ok(vec![stale.clone()])), Ok(vec![stale]));
    }

    #[tokio::test]
    async fn p10_an_error_of_one_processor_does_not_affect_others() {
        let propose = |items: Vec<Progress>| {
            let wrong = processors(&items).contains(&2);
            let refused = Error::new(Class::Invalid, "too large");
            ready(if wrong { Err(refused) } else { Ok(Outcome::Advanced(Vec::new())) }).boxed()
        };
        let results = advance(&propose, (1..=3).map(|id| item(id, 10)).collect()).await;
        assert_eq!(results, [Ok(vec![]), Err(SendError::Refused("too large".into())), Ok(vec![])]);
        let away = |_| ready(Err(Error::new(Class::Overloaded, "there is no leader"))).boxed();
        assert_eq!(
            advance(&away, vec![item(1, 10)]).await,
            [Err(SendError::Unknown)],
            "the same progress is sent again"
        );
    }
}
