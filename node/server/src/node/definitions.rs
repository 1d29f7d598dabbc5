//! The definitions of the processors that a node's program has, as it writes them to the log.

use std::time::Duration;

use evener_api::internal::{RETRY_TIME, Retry};
use evener_cluster::Cluster;
use evener_core::processor::Definition;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::{
    api::{Ask, Change, OperationState, What},
    codes,
    engine::Engine,
    error::ApiError,
    model::{definition::differences, start::CreateRequest},
};

/// How often a node looks whether the events that its processors get have to change.
const LOOK: Duration = Duration::from_secs(1);

/// See the [module](self).
pub(super) struct Definitions {
    pub engine: Engine,
    pub cluster: Cluster,
    /// Each has the context to which it emits, if it names one.
    pub requests: Vec<(CreateRequest, Option<String>)>,
    /// Drawn by the process: the ids of its operations follow from it.
    pub random_id: Uuid,
}

impl Definitions {
    /// Creates the processors, and the contexts that they need, unless they exist. Waits for a majority without a
    /// timeout.
    ///
    /// # Errors
    /// If the cluster refuses one.
    pub(super) async fn create(&self, name: &str, contexts: Vec<(String, Vec<String>)>) -> Result<(), ApiError> {
        let targets =
            Vec::from_iter(self.requests.iter().filter_map(|(_, target)| Some((target.clone()?, Vec::new()))));
        for (context, merges) in contexts.into_iter().chain(targets) {
            let what = if merges.is_empty() {
                What::CreateContext(context.clone())
            } else {
                What::MergeContexts(context.clone(), merges, Some(true))
            };
            create(&self.engine, &format!("context {context}"), what, None, self.random_id).await?;
        }
        for (request, emit_to) in &self.requests {
            warn_of_differences(&self.cluster, name, &request.definition);
            let processor = format!("processor {}", request.definition.name);
            create(&self.engine, &processor, What::Create(Box::new(request.clone())), emit_to.clone(), self.random_id)
                .await?;
        }
        Ok(())
    }

    /// Applies the definitions of this node's processors again whenever that changes which events they get: once all
    /// nodes run the same program, events that only earlier programs handled are left out. Runs forever.
    pub(super) async fn keep_criteria(self) {
        let Self { engine, cluster, requests, random_id } = self;
        for turn in 0..=u64::MAX {
            sleep(LOOK).await;
            for (request, emit_to) in &requests {
                let name = &request.definition.name;
                let differs = {
                    let state = cluster.state();
                    let wanted = state.criteria_with(&request.definition);
                    state.defined(name).is_some_and(|known| known.definition.criteria != wanted)
                };
                if !differs {
                    continue;
                }
                let (processor, what) = (format!("processor {name}"), What::Create(Box::new(request.clone())));
                let operation = Uuid::new_v5(&random_id, &turn.to_le_bytes());
                if let Err(error) = create(&engine, &processor, what, emit_to.clone(), operation).await {
                    tracing::warn!(processor = name, %error, "failed to change which events a processor gets");
                }
            }
        }
    }
}

/// Creates an embedded processor, or its context, in the log. Waits for a majority without a timeout.
async fn create(
    engine: &Engine,
    name: &str,
    what: What,
    emit_to: Option<String>,
    random_id: Uuid,
) -> Result<(), ApiError> {
    let reason = Some("a node that runs it has started".to_owned());
    let change = Change { operation: Uuid::new_v5(&random_id, name.as_bytes()), reason, emit_to, ..Change::new(what) };
    loop {
        match Retry::new(Instant::now(), RETRY_TIME).run(|| change.clone().send(engine)).await.map(|it| it.outcome) {
            Ok(done) if done.state != OperationState::Refused => return Ok(()),
            Ok(refused) => {
                let why = refused.why.unwrap_or_else(|| "it was refused".to_owned());
                return Err(ApiError::new(&codes::INVALID_CHANGE, format!("failed to create {name}: {why}")));
            }

            Err(error) if error.may_repeat() => {
                tracing::warn!(creating = name, "waiting for a majority of the cluster: {error}");
            }
            Err(error) => return Err(error.doing(format!("failed to create {name}"))),
        }
    }
}

/// Logs how the definition of an existing processor differs from that in the code, which applies from now on.
fn warn_of_differences(cluster: &Cluster, node: &str, wanted: &Definition) {
    let known = cluster.state().defined(&wanted.name).map(|processor| processor.definition.clone());
    let Definition { on_error, backoff, .. } = cluster.state().redefined(wanted);
    let wanted = &Definition { on_error, backoff, ..wanted.clone() };
    let differences = known.map(|known| differences(&known, wanted)).unwrap_or_default();
    if !differences.is_empty() {
        let hint = "a new handler gets the events from now on: for earlier ones, give the processor another version or \
                    reset it";
        let (processor, differences) = (&wanted.name, differences.join("; "));
        tracing::warn!(
            node,
            processor,
            differences,
            hint,
            "the program of this node changes the definition of a processor"
        );
    }
}
