//! Answers requests from the cluster's log, the replicated state as applied on this node, and the status that actors
//! publish.

use evener_api::internal::{Answer, AnyReply, AnyRequest, HISTORY_OPERATIONS_MAX, Pending, ReadEvents, Service};
use evener_core::{
    common::Limits,
    events::append::{self, Appended},
};
use futures::future::join_all;
use tokio::{runtime::Handle, time::timeout};

use super::{
    applications, change,
    cluster::{node_status, usage},
    events::read,
    local::{ANSWER_WAIT, Engine, OfProcessors, peers, quotes},
    processors::{busiest, database, dead_letters, lag},
    status::operations,
    storage::{backup, snapshots},
};
use crate::{
    api::{self, Change, Erased, Operation, Page, ask},
    delivery::loads::LoadQuestion,
    error::{ApiError, Class},
    event::PackedEvents,
};

impl Engine {
    /// Answers other members that ask for this node's status. The status is encoded on `threads`, not on those of the
    /// cluster, which must renew sessions and leadership in time.
    pub fn answer_members(&self, threads: Handle) {
        let engine = self.downgrade();
        self.cluster().provide_status(Box::new(move |question| {
            let engine = engine.clone();
            let written = threads.spawn(async move {
                let engine = engine.upgrade()?;
                if question.is_empty() {
                    Some(peers::write(node_status::report(&engine)))
                } else if let Ok(question) = serde_json::from_slice::<LoadQuestion>(&question) {
                    let answer =
                        question.answer(engine.cluster(), &engine.metrics().activity, &engine.monitor().remote);
                    serde_json::to_vec(&answer).ok().map(Into::into)
                } else if let Some(answer) = super::status::actors::answer_member(&engine, &question) {
                    Some(answer)
                } else if let Some(answer) = super::change::tables::answer_member(&engine, &question) {
                    Some(answer)
                } else if let Some(answer) = super::processors::handled::answer_member(&engine, &question).await {
                    Some(answer)
                } else {
                    database::answer(&engine, &question).await
                }
            });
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

    /// Collects what the owners of segments report about one processor, or about all.
    pub(super) async fn reported_by_owners(&self, of: Option<&str>) -> OfProcessors {
        let reported = self.status_of(|state, node| {
            let processors = state.processors.values();
            let mut meant =
                processors.filter(|processor| of.is_none_or(|name| state.id_of(name) == Some(processor.id)));
            meant.any(|processor| {
                // An ejected node owns nothing, and knows why.
                state.troubles.get(&processor.id).is_some_and(|troubles| troubles.nodes.contains_key(&node))
                    || processor.segments.values().any(|record| record.claim.owner == Some(node))
            })
        });
        let reported = reported.await;
        let wanted = node_status::segments_wanted(&self.cluster().state(), self.board());
        let here = (self.cluster().status().name, self.board().stalls(), wanted);
        let there = |peers::Report { status, .. }: &peers::Report| {
            (status.node.clone(), status.standstills.clone(), status.segments_wanted.clone())
        };
        let blockers = reported
            .values()
            .flat_map(|report| report.details.blockers.clone())
            .chain(self.board().blockers())
            .collect();
        let own = usage::own(self, of);
        let mut of = OfProcessors { blockers, ..OfProcessors::default() };
        for (id, places) in reported.values().flat_map(|report| report.details.usage.clone()).chain(own) {
            of.usage.entry(id).or_default().push(places);
        }
        let details = reported.values().map(|it| (&it.status.node, it.details.suspicions.clone()));
        for (node, suspicions) in details.chain([(&here.0, self.board().suspicions())]) {
            of.suspicions.extend(suspicions.into_iter().map(|suspicion| (node.clone(), suspicion)));
        }
        for (node, stalls, wanted) in reported.values().map(AsRef::as_ref).map(there).chain([here]) {
            of.stalls.extend(stalls);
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

impl Service for Engine {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        if !quotes::is_diagnosis(request.verb()) {
            return request.answer(self);
        }
        Box::pin(async {
            let mut reply = request.answer(self).await?;
            if self.is_cut_off() {
                quotes::hide(&mut reply);
            }
            Ok(reply)
        })
    }

    fn append<'r>(&'r self, request: &'r append::Request) -> Pending<'r, Appended> {
        Box::pin(self.append(request, None))
    }

    fn check_current(&self) -> Result<(), ApiError> {
        read::check_follows_log(self)
    }

    fn limits_in_force(&self) -> Limits {
        self.cluster().state().limits
    }
}

impl Answer<ask::Append> for Engine {
    async fn answer(&self, request: &ask::Append) -> Result<Appended, ApiError> {
        self.append(&request.0, None).await
    }
}

impl Answer<ask::AppendMany> for Engine {
    async fn answer(&self, requests: &ask::AppendMany) -> Result<Vec<Result<Appended, ApiError>>, ApiError> {
        Ok(self.cluster().together(join_all(requests.0.iter().map(|request| self.append(request, None)))).await)
    }
}

impl Answer<ReadEvents> for Engine {
    async fn answer(&self, request: &ReadEvents) -> Result<Page<PackedEvents>, ApiError> {
        let ReadEvents { ref read, is_tail, erased, size, confirms, .. } = *request;
        let page = if is_tail { read::tail(self, read, size).await? } else { read::read(self, read, size).await? };
        confirms
            .map_or(Ok(()), |version| self.cluster().check_read_version(version))
            .map_err(|error| self.api_error(error))?;
        if erased == Erased::Stubs { Ok(page) } else { request.select(page) }
    }
}

impl Answer<ask::SaveSnapshot> for Engine {
    async fn answer(&self, request: &ask::SaveSnapshot) -> Result<api::SavedSnapshot, ApiError> {
        snapshots::save(self, request.0.clone()).await
    }
}

impl Answer<ask::Tracked> for Engine {
    async fn answer(&self, ask::Tracked(context, source): &ask::Tracked) -> Result<api::Tracked, ApiError> {
        read::tracked(self, *context, source.clone()).await
    }
}

impl Answer<ask::Processors> for Engine {
    async fn answer(&self, _: &ask::Processors) -> Result<Vec<api::Processor>, ApiError> {
        let reported = self.reported_by_owners(None).await;
        let mut all = lag::processors(self, &reported).await;
        all.extend(applications::processors(self).await.into_iter().map(|(_, shown)| shown));
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }
}

impl Answer<ask::Processor> for Engine {
    async fn answer(&self, ask::Processor(name): &ask::Processor) -> Result<Box<api::Processor>, ApiError> {
        if let Some((_, mut found)) = applications::processor(self, name).await {
            found.history = applications::history(self, name).await;
            found.history.truncate(HISTORY_OPERATIONS_MAX);
            return Ok(Box::new(found));
        }
        // This is how clients wait for a processor.
        self.cluster().await_progress();
        let reported = self.reported_by_owners(Some(name)).await;
        self.found(|| lag::find(self, name)).await?;
        let (id, fence, awaited) = {
            let state = self.cluster().state();
            let known = state.processor(name).ok_or_else(|| lag::unknown(name))?;
            (known.id, database::fence(&state, known.id), state.awaited_from(known))
        };
        let mut found = lag::processor(self, name, &reported, true).await?;
        if let Some(from) = awaited {
            lag::show_behind(
                &mut found,
                from,
                api::SegmentState::Running,
                Some("its added events are still to be delivered"),
            );
        }
        database::show(&mut found, &database::confirm(self, id, fence).await);
        read::indexed(self).await?;
        found.history = operations::history(self, name);
        Ok(found)
    }
}

impl Answer<ask::Busiest> for Engine {
    async fn answer(&self, ask::Busiest(name): &ask::Busiest) -> Result<Vec<api::BusySequence>, ApiError> {
        read::fresh_data(self).await?;
        busiest::list(self, name).await
    }
}

impl Answer<ask::DeadLetters> for Engine {
    async fn answer(&self, request: &ask::DeadLetters) -> Result<Vec<api::DeadLetter>, ApiError> {
        let ask::DeadLetters(name, sequence) = request;
        // The whole list is a diagnosis, whereas one sequence is requested for its data.
        if sequence.is_none() && self.is_cut_off() {
            let mut all = dead_letters::list(self, name, None)?;
            all.iter_mut().for_each(quotes::dead_letter);
            return Ok(all);
        }
        read::fresh_data(self).await?;
        self.conceal_sequences(name, dead_letters::list(self, name, sequence.as_deref())?).await
    }
}

impl Answer<ask::Contexts> for Engine {
    async fn answer(&self, _: &ask::Contexts) -> Result<Vec<api::Context>, ApiError> {
        Ok(node_status::contexts(&self.cluster().state()))
    }
}

impl Answer<ask::Status> for Engine {
    async fn answer(&self, _: &ask::Status) -> Result<Box<api::Status>, ApiError> {
        Ok(Box::new(api::Status { security: self.security(), ..node_status::status(self) }))
    }
}

impl Answer<ask::ClusterStatus> for Engine {
    async fn answer(&self, _: &ask::ClusterStatus) -> Result<Box<api::Cluster>, ApiError> {
        Ok(Box::new(super::status::overview::cluster(self).await))
    }
}

impl Answer<ask::Operations> for Engine {
    async fn answer(&self, ask::Operations(filter): &ask::Operations) -> Result<Vec<Operation>, ApiError> {
        operations::check(filter)?;
        if let Some(all) = applications::operations(self, filter).await {
            return Ok(all);
        }
        self.found(|| operations::list(self, filter)).await
    }
}

impl Answer<ask::Operation> for Engine {
    async fn answer(&self, &ask::Operation(id): &ask::Operation) -> Result<Operation, ApiError> {
        match self.found(|| operations::one(self, id)).await {
            Ok(found) => Ok(found),
            Err(unknown) => applications::operation(self, id).await.ok_or(unknown),
        }
    }
}

impl Answer<ask::Backup> for Engine {
    async fn answer(&self, request: &ask::Backup) -> Result<api::BackupPart, ApiError> {
        backup::part(self, request.0).await
    }
}

impl Answer<Change> for Engine {
    async fn answer(&self, request: &Change) -> Result<api::ChangeReport, ApiError> {
        if applications::is_for_application(self, request) {
            return Box::pin(applications::change(self, request.clone())).await.map(Into::into);
        }
        change::change(self, request).await
    }
}
