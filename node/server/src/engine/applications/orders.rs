//! Carries an operator's instruction to the host. The node that has received it lists it in its status and notifies the
//! members; the host fetches it from there, and lists the outcome in its own status.

use std::{sync::Arc, time::Duration};

use evener_core::common::NodeId;
use futures::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use uuid::Uuid;

use super::status::reports;
use crate::{
    api::{Operation, OperationFilter, OperationState},
    codes,
    engine::{
        gateway::{Order, context_of},
        local::{ANSWER_WAIT, Engine, WeakEngine},
    },
    error::ApiError,
};

/// The most operations that a host remembers.
const OPERATIONS_MAX: usize = 64;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Sends an order, and waits briefly for its outcome.
pub(super) async fn send(engine: &Engine, order: Order) -> Result<Operation, ApiError> {
    let (host, id, order) = (order.host, order.operation.operation, Arc::new(order));
    if host == engine.cluster().me() {
        carry_out(engine, &order);
    } else {
        let mut orders = engine.gateway().orders.lock();
        orders.retain(|it| it.strong_count() > 0);
        orders.push(Arc::downgrade(&order));
    }
    let deadline = Instant::now() + ANSWER_WAIT;
    loop {
        match (outcome(engine, host, id).await, Instant::now() >= deadline) {
            (Some(known), is_late) if is_late || known.state != OperationState::Waiting => return Ok(known),
            (Some(_), _) => {}
            (None, false) => engine.cluster().await_progress(),
            (None, true) => {
                let why = "the node that the application is connected to has not confirmed the change";
                return Err(ApiError::new(&codes::OUTCOME_UNKNOWN, why));
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns an operation as a host has it now.
pub(super) async fn outcome(engine: &Engine, host: NodeId, id: Uuid) -> Option<Operation> {
    let is_meant = |it: &&Operation| it.operation == id;
    if host == engine.cluster().me() {
        return engine.gateway().operations.lock().iter().find(is_meant).cloned();
    }
    engine.fresh_status(host).await?.details.gateway.operations.iter().find(is_meant).cloned()
}

/// Returns the operation with this id, if a host remembers it.
pub(in crate::engine) async fn operation(engine: &Engine, id: Uuid) -> Option<Operation> {
    let hosts = reports(engine).await.into_iter().filter(|(_, report)| report.address.is_some());
    join_all(hosts.map(|(host, _)| outcome(engine, host, id))).await.into_iter().flatten().next()
}

/// Returns the operations on a processor, newest first.
pub(in crate::engine) async fn history(engine: &Engine, name: &str) -> Vec<Operation> {
    let all = reports(engine).await.into_iter().flat_map(|(_, report)| report.operations.into_iter().rev());
    all.filter(|it| it.note.as_ref().is_some_and(|note| note.subject.processor.as_deref() == Some(name))).collect()
}

/// Returns the operations that match a filter, if it names an application's processor.
pub(in crate::engine) async fn operations(engine: &Engine, filter: &OperationFilter) -> Option<Vec<Operation>> {
    let name = filter.processor.as_ref().filter(|_| filter.node.is_none())?;
    context_of(&engine.cluster().state(), name)?;
    let mut all = history(engine, name).await;
    // The name may be that of a deleted processor in the log.
    all.first()?;
    if let Some(before) = filter.before {
        all = all.split_off(all.iter().position(|it| it.operation == before)? + 1);
    }
    all.retain(|it| filter.kind.is_none() || filter.kind.as_ref() == it.note.as_ref().map(|note| &note.kind));
    all.truncate(filter.limit.map_or(OPERATIONS_MAX, |limit| limit as usize));
    Some(all)
}

/// Fetches the orders for this node whenever a member gives notice.
pub(super) async fn fetch(engine: WeakEngine, mut notices: watch::Receiver<Option<Instant>>) {
    while notices.changed().await.is_ok()
        && let Some(engine) = engine.upgrade()
    {
        if engine.gateway().own.get().is_none_or(|(_, gateway)| gateway.processors().is_empty()) {
            continue;
        }
        let me = engine.cluster().me();
        let others: Vec<_> = engine.cluster().state().sessions.keys().copied().filter(|node| *node != me).collect();
        for report in join_all(others.into_iter().map(|node| engine.fresh_status(node))).await.into_iter().flatten() {
            let orders = report.details.gateway.orders.iter();
            orders.filter(|order| order.host == me).for_each(|order| carry_out(&engine, order));
        }
    }
}

/// Starts to carry out an order, unless its operation is known.
fn carry_out(engine: &Engine, order: &Order) {
    let (Order { processor, instruction, operation, .. }, id) = (order.clone(), order.operation.operation);
    let Some((_, gateway)) = engine.gateway().own.get().cloned() else { return };
    let mut operations = engine.gateway().operations.lock();
    if operations.iter().any(|known| known.operation == id) {
        return;
    }
    if operations.len() == OPERATIONS_MAX {
        operations.pop_front();
    }
    let reason = operation.note.as_ref().and_then(|note| note.reason.as_deref());
    tracing::info!(processor, ?instruction, reason, operation = %id, "instructing an application");
    operations.push_back(operation);
    let engine = engine.downgrade();
    tokio::spawn(async move {
        let failure = gateway.instruct(&processor, instruction).await.err();
        let Some(engine) = engine.upgrade() else { return };
        if let Some(known) = engine.gateway().operations.lock().iter_mut().find(|known| known.operation == id) {
            known.state = if failure.is_some() { OperationState::Refused } else { OperationState::Done };
            (known.changed, known.why) = (failure.is_none().then_some(1), failure);
        }
    });
}
