//! Running handlers without being a member of the cluster.

use std::{mem, sync::Arc, time::Duration};

use evener_api::internal::{named_contexts, own_deadline, own_release};
use evener_core::processor::{Definition, Handler};
use futures::future::{BoxFuture, try_join_all};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Node, stop_signal};
use crate::{
    api::{self, Change, What, ask},
    client::worker::{Identity, Work, batches, handle_events},
    codes,
    error::ApiError,
    handler::{self, Processor, Ready},
    model::{definition::differs_for_workers, sequencing::functions},
};

/// The wait between attempts to reach the first node.
const SERVER_WAIT: Duration = Duration::from_secs(1);

impl Node {
    /// Handles the events of a processor in this program as a worker, which is a client of the cluster and not one of
    /// its nodes: the same code as in a node, with the same guarantees. Returns on Ctrl-C or SIGTERM, once running
    /// handlers have ended. These signals then no longer end the process, so a program that does anything beside this,
    /// such as serving requests, calls [`work_with_shutdown`](Self::work_with_shutdown).
    ///
    /// The processor is created if it does not exist. If no node can be reached, this waits for one. One address is
    /// enough, such as a load balancer's: the segments move to the nodes that have workers, and each connection gets
    /// an equal share. If a worker disconnects, its unanswered events count as failed, and so does an event whose
    /// [deadline](Processor::deadline) passes. The status calls the worker `HOST:PID`, or what `EVENER_WORKER` says.
    ///
    /// If its token comes from a file and is revoked or expires, it waits for a new token in that file.
    ///
    /// As in a node, a changed [`retry`](Processor::retry), [`on_error`](Processor::on_error) or deadline replaces
    /// that of an existing processor. Otherwise an operator's edit holds.
    ///
    /// What handlers write through a `Checkpoint` takes effect exactly once here, too: even if the program is killed
    /// after it has committed and before a node learns of it, or is cut off and commits later. A replay hook runs in
    /// one of the workers.
    ///
    /// If the processor has a function that names sequences ([`Processor::sequence_by`]), each node sends all events of
    /// the processor to a worker, to ask for their names, and handles nothing while none is connected.
    ///
    /// ```no_run
    /// use evener::prelude::*;
    ///
    /// async fn print(event: Raw) {
    ///     println!("{} at {}", event.event.kind, event.position);
    /// }
    ///
    /// # async fn example() -> Result {
    /// let cluster = Node::connect("http://node-1:4750,http://node-2:4750,http://node-3:4750")?;
    /// cluster.work(Processor::new("printer").on_any(print)).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// If this is a node of the cluster, which takes its processors when it is built, or if the cluster refuses it.
    pub async fn work(&self, processor: impl Ready) -> handler::Result {
        self.work_before(processor.ready(), stop_signal()).await
    }

    /// Handles events as [`work`](Self::work) does, until `shutdown` completes and running handlers have ended. It
    /// leaves signals to the program.
    ///
    /// # Errors
    /// The same as [`work`](Self::work).
    pub async fn work_with_shutdown(
        &self,
        processor: impl Ready,
        shutdown: impl Future<Output = ()>,
    ) -> handler::Result {
        self.work_before(processor.ready(), futures::FutureExt::map(shutdown, Ok)).await
    }

    /// Returns whether this handle runs [workers](Self::work), and each of them is connected to a node that has
    /// accepted it. It makes no request, so a readiness probe can call it at any rate.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        let mut workers = self.0.workers.lock();
        workers.retain(|worker| worker.strong_count() > 0);
        !workers.is_empty() && workers.iter().all(|worker| worker.upgrade().is_some_and(|it| it.is_connected()))
    }

    async fn work_before(
        &self,
        processor: Processor,
        end: impl Future<Output = std::io::Result<()>>,
    ) -> handler::Result {
        let stop = CancellationToken::new();
        let working = self.work_until(processor, stop.clone());
        tokio::pin!(working);
        tokio::select! {
            ended = &mut working => return Ok(ended?),
            signal = end => signal?,
        }
        stop.cancel();
        Ok(working.await?)
    }

    /// Handles events as [`Self::work`] does, until `stop` is cancelled. Boxed, so that the gRPC client is compiled
    /// here and not in every program.
    #[inline(never)]
    #[doc(hidden)]
    pub fn work_until(&self, processor: Processor, stop: CancellationToken) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(self.define_and_work(processor, stop))
    }

    async fn define_and_work(&self, processor: Processor, stop: CancellationToken) -> Result<(), ApiError> {
        let Some(client) = &self.0.client else {
            let message =
                "this node runs the processors that its program gave it: add this one when you build the node";
            return Err(ApiError::new(&codes::INVALID_CHANGE, message));
        };
        let refused = |error: String| ApiError::new(&codes::INVALID_CHANGE, error);
        let mut contexts: Vec<_> = named_contexts(&processor).to_vec();
        let (emits, deadline) = (processor.emits(), own_deadline(&processor));
        let release = own_release(&processor).unwrap_or_default();
        let is_never_automatic = processor.is_never_automatic();
        let (mut request, runner) = processor.into_parts().map_err(|error| refused(error.to_string()))?;
        runner.read_from(&self.0.service);
        let name = request.definition.name.clone();
        let functions = functions(&request.definition.sequencing);
        let batches = batches(&*runner, &request.definition.sequencing);
        let emit_to = runner.emit_to();
        contexts.extend(emit_to.clone().map(|name| (name, Vec::new())));
        let mut identity = Identity::new(&request, deadline, emit_to.as_deref());
        identity.release = release;
        let identity = Arc::new(identity);
        self.0.workers.lock().push(Arc::downgrade(&identity));
        let work = Work { processor: name.as_str().into(), runner, functions, batches, emits, identity };
        let Some(known) = stop.run_until_cancelled(self.known_processor(&name)).await else { return Ok(()) };
        let known = known?;
        // The cluster refuses workers for other processors.
        if let Some(known) = known.as_ref().filter(|known| known.definition["remote"] == true) {
            check_compatible(known, &request.definition)?;
        }
        if known.is_none() {
            for (name, merges) in contexts {
                let context = self.context(&name);
                match if merges.is_empty() { context.create().await } else { context.merge(merges).await } {
                    // An operator may have created it. If not, creating the processor fails.
                    Err(error) if error.is(&codes::FORBIDDEN) => {}
                    created => drop(created?),
                }
            }
            request.definition.handler = Handler::Remote;
            request.is_automatic &= !is_never_automatic;
            match self.get(Change { deadline, emit_to, ..Change::new(What::Create(Box::new(request))) }).await {
                // Another worker has created it meanwhile.
                Err(error) if error.is(&codes::EXISTS) => {}
                Err(error) => return Err(error),
                Ok(_) => tracing::info!(processor = name, "created the processor"),
            }
        }
        let servers = client.servers();
        let handling = servers.iter().map(|server| handle_events(client, server, work.clone(), stop.clone()));
        try_join_all(handling).await.map(drop)
    }

    /// Returns a processor, if it exists. Waits for the first node that can be reached: this program may have been
    /// started before the cluster.
    async fn known_processor(&self, name: &str) -> Result<Option<Box<api::Processor>>, ApiError> {
        let mut is_waiting = false;
        loop {
            match self.get(ask::Processor(name.to_owned())).await {
                Ok(known) => return Ok(Some(known)),
                Err(error) if error.is(&codes::UNKNOWN_PROCESSOR) => return Ok(None),
                Err(error) if error.is(&codes::NO_SERVER) => {
                    if !mem::replace(&mut is_waiting, true) {
                        tracing::warn!(processor = name, "waiting for a node of the cluster: {}", error.message);
                        if !tracing::dispatcher::has_been_set() {
                            // Otherwise a program without a log would wait for a wrong address in silence.
                            eprintln!("{name} waits for a node of the cluster: {}", error.message);
                        }
                    }
                    sleep(SERVER_WAIT).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Checks that a worker with the definition `own` can handle the events of an existing processor.
fn check_compatible(known: &api::Processor, own: &Definition) -> Result<(), ApiError> {
    let Some(differs) = differs_for_workers(&known.definition, own) else { return Ok(()) };
    let hint = "change the handlers, or the processor with `evener processor edit`; or give the processor of this \
                program another version";
    Err(ApiError::new(&codes::EXISTS, format!("processor {} {differs}", own.name)).hint(hint))
}
