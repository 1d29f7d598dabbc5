//! Answers requests from the cluster's log, the replicated state as applied on this node, and the status that actors
//! publish.

use evener_core::{
    append::{self, Appended},
    id::{ContextId, Position},
    limits::Limits,
};
use futures::future::{BoxFuture, FutureExt, join_all};
use tokio::{runtime::Handle, time::timeout};

use super::{
    applications, backup, busiest, change, lag, letters,
    local::{ANSWER_WAIT, Engine, OfProcessors},
    node_status, operations, peers, read, snapshots,
};
use crate::{
    api::{
        Answers, BorrowedEvent, ClusterReport, Erased, HISTORY_OPERATIONS_MAX, JsonRequest, Page, PageSize, Reply,
        Request, StatusReport, mismatch,
    },
    error::{ApiError, Class},
    event::PackedEvents,
    literal::Literal,
};

impl Engine {
    /// Answers other members that ask for this node's status. The status is encoded on `threads`, not on those of the
    /// cluster, which must renew sessions and leadership in time.
    pub fn answer_members(&self, threads: Handle) {
        let engine = self.downgrade();
        self.cluster().provide_status(Box::new(move || {
            let engine = engine.clone();
            let written = threads.spawn(async move { Some(peers::write(node_status::report(&engine.upgrade()?))) });
            Box::pin(async move { written.await.ok().flatten() })
        }));
        let engine = self.downgrade();
        self.cluster().provide_other_readers(Box::new(move || {
            let engine = engine.upgrade();
            Box::pin(async move {
                let Some(engine) = engine else { return Vec::new() };
                super::applications::readers(&engine).await
            })
        }));
    }

    /// Answers one request.
    pub async fn call(&self, request: Request) -> Result<Reply, ApiError> {
        match request {
            Request::Append(request) => self.append(&request).await.map(Reply::Appended),
            Request::AppendMany(requests) => self.append_many(&requests).await,
            Request::Read(request) => {
                Erased::Fail.apply(read::read(self, &request, PageSize::SMALL).await?.unpack()?).map(Reply::Page)
            }
            Request::Tail(request) => {
                Erased::Skip.apply(read::tail(self, &request, PageSize::SMALL).await?.unpack()?).map(Reply::Page)
            }
            Request::SaveSnapshot(request) => snapshots::save(self, request).await.map(Reply::SavedSnapshot),
            Request::Tracked(context, source) => read::tracked(self, context, source).await.map(Reply::Tracked),
            Request::Processors => {
                let reported = self.reported_by_owners(None).await;
                let mut all = lag::processors(self, &reported).await;
                all.extend(applications::processors(self).await.into_iter().map(|(_, shown)| shown));
                all.sort_by(|a, b| a.name.cmp(&b.name));
                Ok(Reply::Processors(all))
            }
            Request::Processor(name) => {
                if let Some((_, mut found)) = applications::processor(self, &name).await {
                    found.history = applications::history(self, &name).await;
                    found.history.truncate(HISTORY_OPERATIONS_MAX);
                    return Ok(Reply::Processor(Box::new(found)));
                }
                // This is how clients wait for a processor.
                self.cluster().await_progress();
                let reported = self.reported_by_owners(Some(&name)).await;
                self.found(|| lag::find(self, &name)).await?;
                let mut found = lag::processor(self, &name, &reported).await?;
                found.history = operations::history(self, &name);
                Ok(Reply::Processor(found))
            }
            Request::Busiest(name) => busiest::list(self, &name).await.map(Reply::Busiest),
            Request::DeadLetters(name, sequence) => {
                self.found(|| letters::list(self, &name, sequence.as_deref())).await.map(Reply::DeadLetters)
            }
            Request::Contexts => Ok(Reply::Contexts(node_status::contexts(&self.cluster().state()))),
            Request::Status => Ok(Reply::Status(Box::new(node_status::status(self)))),
            Request::ClusterStatus => Ok(Reply::Cluster(Box::new(node_status::cluster(self).await.status))),
            Request::Operations(filter) => {
                operations::check(&filter)?;
                if let Some(all) = applications::operations(self, &filter).await {
                    return Ok(Reply::Operations(all));
                }
                self.found(|| operations::list(self, &filter)).await.map(Reply::Operations)
            }
            Request::Operation(id) => match self.found(|| operations::one(self, id)).await {
                Ok(found) => Ok(Reply::Operation(found)),
                Err(unknown) => applications::operation(self, id).await.map(Reply::Operation).ok_or(unknown),
            },
            Request::Backup(request) => backup::part(self, request).await.map(Reply::Backup),
            Request::Change(request) if applications::is_for_application(self, &request) => {
                Box::pin(applications::change(self, request)).await.map(Reply::Operation)
            }
            Request::Change(request) => change::change(self, request).await.map(Reply::Operation),
        }
    }

    async fn append_many(&self, requests: &[append::Request]) -> Result<Reply, ApiError> {
        let answers = requests.iter().map(|request| self.append(request));
        Ok(Reply::Many(self.cluster().together(join_all(answers)).await))
    }

    /// Collects what the owners of segments report about one processor, or about all.
    pub(super) async fn reported_by_owners(&self, of: Option<&str>) -> OfProcessors {
        let reported = self.status_of(|state, node| {
            let processors = state.processors.values();
            let mut meant =
                processors.filter(|processor| of.is_none_or(|name| state.id_of(name) == Some(processor.id)));
            meant.any(|processor| processor.segments.values().any(|share| share.claim.owner == Some(node)))
        });
        let reported = reported.await;
        let wanted = node_status::segments_wanted(&self.cluster().state(), self.board());
        let here = (self.cluster().status().name, self.board().standstills(), wanted);
        let there = |peers::Report { status, .. }: &peers::Report| {
            (status.node.clone(), status.standstills.clone(), status.segments_wanted.clone())
        };
        let mut of = OfProcessors::default();
        for (node, standstills, wanted) in reported.values().map(AsRef::as_ref).map(there).chain([here]) {
            of.standstills.extend(standstills);
            of.segments_wanted.extend(wanted.into_iter().map(|wanted| (node.clone(), wanted)));
        }
        of
    }

    /// Runs `look` on the applied state and, if it finds nothing, once more after a barrier: the missing item may be in
    /// a part of the log that this node has not applied yet.
    async fn found<T>(&self, look: impl Fn() -> Result<T, ApiError>) -> Result<T, ApiError> {
        let missing = match look() {
            Err(error) if error.class == Class::Invalid => error,
            answer => return answer,
        };
        match timeout(ANSWER_WAIT, self.cluster().barrier()).await {
            Ok(Ok(_)) => look(),
            // No leader can confirm it; this node reports that it does not exist.
            Ok(Err(_)) | Err(_) => Err(missing),
        }
    }
}

impl Answers for Engine {
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Reply, ApiError>> {
        Box::pin(self.call(request))
    }

    fn call_json<'r>(&'r self, request: &'r JsonRequest) -> BoxFuture<'r, Result<serde_json::Value, ApiError>> {
        Box::pin(request.answer(self))
    }

    fn append<'r>(&'r self, request: &'r append::Request) -> BoxFuture<'r, Result<Appended, ApiError>> {
        Box::pin(self.append(request))
    }

    fn track<'r>(&'r self, request: &'r append::Request) -> BoxFuture<'r, Result<Appended, ApiError>> {
        Box::pin(async { self.cluster().append(request).await.map_err(|error| self.api_error(error)) })
    }

    fn applied_head(&self, context: ContextId) -> Option<Position> {
        Some(self.cluster().events().head(context))
    }

    fn append_borrowed<'r>(
        &'r self,
        requests: &'r [append::Request<BorrowedEvent<'r>>],
    ) -> BoxFuture<'r, Result<Reply, ApiError>> {
        Box::pin(self.append_all(requests).map(|answers| Ok(Reply::Many(answers))))
    }

    fn call_ref<'r>(&'r self, request: &'r Request) -> BoxFuture<'r, Result<Reply, ApiError>> {
        match request {
            Request::Append(request) => Box::pin(async { self.append(request).await.map(Reply::Appended) }),
            Request::AppendMany(requests) => Box::pin(self.append_many(requests)),
            other => Box::pin(self.call(other.clone())),
        }
    }

    fn packed_page<'r>(
        &'r self,
        request: &'r Request,
        size: PageSize,
    ) -> BoxFuture<'r, Result<Page<PackedEvents>, ApiError>> {
        match request {
            Request::Read(request) => Box::pin(read::read(self, request, size)),
            Request::Tail(request) => Box::pin(read::tail(self, request, size)),
            _ => Box::pin(async { Err(mismatch()) }),
        }
    }

    fn status_report(&self) -> BoxFuture<'_, Result<StatusReport, ApiError>> {
        Box::pin(async {
            Ok(Literal::<StatusReport> { status: node_status::status(self), security: self.security() }.build())
        })
    }

    fn cluster_report(&self) -> BoxFuture<'_, Result<ClusterReport, ApiError>> {
        Box::pin(node_status::cluster(self).map(Ok))
    }

    fn check_follows_log(&self) -> Result<(), ApiError> {
        read::check_follows_log(self)
    }

    fn has_histories(&self) -> bool {
        read::has_histories(self)
    }

    fn limits(&self) -> Limits {
        self.cluster().state().limits
    }
}
