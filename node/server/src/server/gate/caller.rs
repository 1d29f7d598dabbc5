//! The handle of one request on the node. Each method checks the token again, so a stream ends with its token.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use evener_api::internal::{AnyReply, AnyRequest, Pending, Service, Verb, mismatch};
use evener_cluster::tenant::{PoolPermit, work_for};
use evener_core::{
    access::principal::Principal,
    common::{ContextId, Limits, Position, fairness::Tenant},
    events::{
        EventContent, ReadVersion,
        append::{self, Appended},
    },
    processor::version::{full_name, split},
    state::Scope,
};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::{Gate, audit, guard::Pass, needs::Rights, visible};
use crate::{
    api::{Ask, Consistency, DrainNode, Processor, Read, Role, UndrainNode, ask},
    codes,
    engine::{AppendOptions, Declarations, Engine},
    error::ApiError,
    metrics::Metrics,
    process::health::Check,
    runners::remote::{Abilities, Connection, WORKERS_MAX},
    server::body::{Budget, StreamKind},
    wire,
};

/// Who has sent a request, apart from how that was proved.
pub(super) enum Identity {
    /// A plaintext client of a node that serves those. It may do everything except manage access.
    Trusted,
    /// The holder of a token.
    Token(Pass),
    /// A client on a public path, with the reason why it may do nothing else.
    Stranger(ApiError),
}

/// The sender of a request, and all that a route may use.
#[derive(Clone)]
pub(crate) struct Caller(Arc<Inner>);

struct Inner {
    gate: Arc<Gate>,
    identity: Identity,
    address: Option<IpAddr>,
    /// Whether the next message is the one that the request itself was counted for.
    is_prepaid: AtomicBool,
}

type Answer<T> = Result<T, ApiError>;

impl Caller {
    pub(super) fn new(gate: Arc<Gate>, identity: Identity, address: Option<IpAddr>) -> Self {
        Self(Arc::new(Inner { gate, identity, address, is_prepaid: AtomicBool::new(true) }))
    }

    /// Sends a request, and returns its typed reply.
    pub(crate) async fn get<A: Ask>(&self, request: A) -> Answer<A::Reply> {
        request.send(self).await
    }

    /// Runs the valid and permitted ones of these appends together, and returns the answer to each.
    pub(crate) async fn append_all<E: EventContent + Clone>(
        &self,
        mut parsed: Vec<Answer<(append::Request<E>, AppendOptions)>>,
    ) -> Answer<Vec<Answer<Appended>>> {
        let all = |rights: &Rights<'_>| parsed.iter().flatten().try_for_each(|(request, _)| rights.append(request));
        if !parsed.iter().any(Result::is_ok) || self.check(Role::Append, all).is_err() {
            // An error that names the context says more.
            let any = |rights: &Rights<'_>| {
                rights.need(&[Role::Append], Scope::Anything).or_else(|error| all(rights).and(Err(error)))
            };
            self.permit(Role::Append, any).await?;
            for append in &mut parsed {
                if let Ok((request, _)) = append
                    && let Err(error) = self.check(Role::Append, |rights| rights.append(request))
                {
                    *append = Err(self.denied(error));
                }
            }
        }
        let refused: Vec<_> = parsed.iter().map(|append| append.as_ref().err().cloned().map(Box::new)).collect();
        let appends: Vec<_> = parsed.into_iter().flatten().collect();
        let answers = match (self.engine(), &appends[..]) {
            (Some(engine), _) => work_for(self.tenant(), Box::pin(engine.append_all(&appends))).await,
            (None, _) if appends.iter().any(|(_, options)| options.read_version.is_some()) => {
                return Err(ApiError::new(&codes::NOT_READY, "this node is starting"));
            }
            (None, [(only, _)]) => vec![Ok(self.node().append(&only.owned()).await?)],
            (None, all) => ask::AppendMany(all.iter().map(|(it, _)| it.owned()).collect()).send(self.node()).await?,
        };
        let mut answers = answers.into_iter();
        refused
            .into_iter()
            .map(|error| error.map(|it| Err(*it)).or_else(|| answers.next()).ok_or_else(mismatch))
            .collect()
    }

    /// Returns the read version of a local read that begins after this call, unless that has to be linearizable.
    pub(crate) async fn read_version(&self) -> Option<ReadVersion> {
        self.engine()?.cluster().read_version().await
    }

    /// Returns the head of a context as far as this node has applied the log, if it may append there.
    pub(crate) fn applied_head(&self, context: ContextId) -> Option<Position> {
        self.head(context).filter(|_| self.has(Role::Append, Scope::Context(context)))
    }

    /// Does work for a long read among the searches, and not on a thread that serves requests.
    pub(crate) async fn apart<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Answer<T> {
        let Some(engine) = self.engine() else { return Ok(work()) };
        let done = engine.cluster().short_search(evener_cluster::SearchPhase::Continue, |_| work());
        work_for(self.tenant(), done).await.map_err(|error| engine.api_error(error))
    }

    /// Returns the processor that a worker offers itself for, with the name that it was created with. A plain name
    /// is that of version 1 here, whichever version is in place: a worker has the handlers of one version.
    pub(crate) async fn offered(&self, processor: &str) -> Answer<(String, Box<Processor>)> {
        self.permit(Role::Process, |rights| rights.processor(&[Role::Process], processor)).await?;
        let found = self.confirmed(|| ask::Processor(processor.to_owned()).send(self.node())).await?;
        let (base, version) = split(processor);
        let found = match found {
            found if found.version == version => found,
            present => ask::Processor(format!("{base}@{version}")).send(self.node()).await.map_err(|_| {
                let message = format!("processor {base} has no version {version}, but version {}", present.version);
                let hint = "if that version was deleted, stop this worker; otherwise declare the worker's version";
                ApiError::new(&codes::INVALID_CHANGE, message).hint(hint)
            })?,
        };
        if found.definition["remote"] != true {
            let message = format!("the events of processor {processor} are not handled by workers");
            return Err(ApiError::new(&codes::INVALID_CHANGE, message)
                .hint("create one with `evener processor create NAME --remote`"));
        }
        Ok((full_name(base, version), found))
    }

    /// Returns a processor that it may see.
    pub(crate) async fn find_processor(&self, name: &str) -> Answer<Box<Processor>> {
        self.confirmed(|| self.get(ask::Processor(name.to_owned()))).await
    }

    /// Finds a processor. A node that is behind does not know the latest ones. It can tell once a leader has confirmed
    /// its state, and until then the worker tries again.
    async fn confirmed<F: Future<Output = Answer<Box<Processor>>>>(&self, find: impl Fn() -> F) -> F::Output {
        match find().await {
            Err(error) if error.is(&codes::UNKNOWN_PROCESSOR) => {
                ask::Read(Read { limit: Some(0), ..Read::default() }).send(self.node()).await?;
                find().await
            }
            found => found,
        }
    }

    /// Connects a worker to a processor that it has [offered](Self::offered) itself for.
    pub(crate) fn work(&self, processor: &str, credits: u32, abilities: Abilities) -> Answer<Connection> {
        self.may_work(processor)?;
        let abilities = Abilities { address: self.0.address, ..abilities };
        self.0.gate.remote.connect(processor, credits, abilities).ok_or_else(|| {
            let message = format!("{WORKERS_MAX} workers of processor {processor} are already connected");
            ApiError::new(&codes::OVERLOADED, message).retry_after(Duration::from_secs(1))
        })
    }

    /// Checks that it may still get a processor's events: the name may belong to another processor by now.
    pub(crate) fn may_work(&self, processor: &str) -> Answer<()> {
        self.check(Role::Process, |rights| rights.need(&[Role::Process], Scope::Processor(processor)))
    }

    /// Returns what records the declarations of a processor's workers, if it may be one.
    pub(crate) fn declaring(&self, processor: &str) -> Answer<Declarations<'_>> {
        self.may_work(processor)?;
        self.engine().map(Declarations).ok_or_else(|| ApiError::not_yet("work"))
    }

    /// Checks that it may emit events for a processor.
    pub(crate) fn may_emit(&self, processor: &str) -> Answer<()> {
        self.check(Role::Process, |rights| rights.emit(processor)).map_err(|error| self.denied(error))
    }

    /// Waits until its token is no longer accepted.
    pub(crate) async fn ended(&self) -> ApiError {
        match self.pass() {
            Some(pass) => pass.ended().await,
            None => std::future::pending().await,
        }
    }

    /// Checks that it has a role in some context, before a route commits resources to it.
    pub(crate) fn require(&self, role: Role) -> Answer<()> {
        self.check(Role::Observe, |rights| rights.need(&[role], Scope::Anything)).map_err(|error| self.denied(error))
    }

    /// Checks that it has a role in a whole context, and not only for one processor there.
    pub(crate) fn require_in(&self, role: Role, context: ContextId) -> Answer<()> {
        let scopes = [Scope::Context(context), Scope::Processor("")];
        let rule = |rights: &Rights<'_>| scopes.into_iter().try_for_each(|scope| rights.need(&[role], scope));
        self.check(role, rule).map_err(|error| self.denied(error))
    }

    /// Checks that it has some role in a context, and that the context exists.
    pub(crate) async fn find_context(&self, context: ContextId) -> Answer<()> {
        let roles = [Role::Read, Role::Append, Role::Process, Role::Observe, Role::Operate];
        self.permit(Role::Read, |rights| rights.need(&roles, Scope::Context(context))).await?;
        let (from, limit) = (self.head(context).unwrap_or_default(), Some(0));
        let find = |consistency| ask::Read(Read { context, from, limit, consistency, ..Read::default() });
        if find(Consistency::Local).send(self.node()).await.is_err() {
            find(Consistency::Linearizable).send(self.node()).await?;
        }
        Ok(())
    }

    /// Returns whether it has a role in a scope.
    pub(crate) fn has(&self, role: Role, scope: Scope<'_>) -> bool {
        self.check(role, |rights| rights.need(&[role], scope)).is_ok()
    }

    /// Returns the name of its token.
    pub(crate) fn principal(&self) -> Option<&str> {
        self.pass().map(|pass| pass.token.name.as_str())
    }

    /// Returns the latest round of erasures.
    pub(crate) fn erasure_round(&self) -> Option<evener_core::common::LogIndex> {
        Some(self.engine()?.cluster().with_state(|state, _| state.storage.round))
    }

    /// Waits until that is another one.
    pub(crate) fn next_erasure(
        &self,
        round: Option<evener_core::common::LogIndex>,
    ) -> impl Future<Output = ()> + use<> {
        let (caller, changes) = (self.clone(), self.engine().map(|engine| engine.cluster().changes()));
        async move {
            let Some(mut changes) = changes else { return std::future::pending().await };
            while caller.erasure_round() == round {
                if changes.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        }
    }

    /// Returns whether this node may have missed an erasure.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.engine().is_some_and(Engine::is_cut_off)
    }

    /// Returns the health checks; without the role `observe`, only whether each passes.
    pub(crate) fn health(&self) -> Vec<Check> {
        let mut checks = (self.0.gate.health)();
        if !self.has(Role::Observe, Scope::Cluster) {
            for check in &mut checks {
                (check.trouble, check.note) = (check.trouble.as_ref().map(|_| "not ready".into()), None);
            }
        } else if !self.has(Role::Admin, Scope::Cluster) {
            // This note quotes handlers.
            let notes = checks.iter_mut().filter(|check| check.name == "processors").flat_map(|check| &mut check.note);
            notes.for_each(|note| *note = "a processor needs attention; see `evener processor list`".into());
        }
        checks
    }

    /// Returns the metrics, which cover all contexts.
    pub(crate) fn metrics(&self) -> Answer<&Metrics> {
        let checked = self.check(Role::Observe, |rights| rights.need(&[Role::Observe], Scope::Cluster));
        self.engine().into_iter().for_each(Engine::measure_reads);
        checked.map(|()| &self.0.gate.metrics).map_err(|error| self.denied(error))
    }

    /// Returns the memory budget that all requests share.
    pub(crate) fn budget(&self) -> &Budget {
        &self.0.gate.budget
    }

    /// Takes a permit for a stream.
    pub(in crate::server) fn stream(&self, kind: StreamKind) -> Answer<PoolPermit> {
        self.budget().stream(self.tenant(), kind)
    }

    /// Returns the token that is cancelled when the node stops serving clients.
    pub(crate) fn stop(&self) -> &CancellationToken {
        &self.0.gate.stop
    }

    fn tenant(&self) -> Tenant {
        Tenant::of_client(self.principal())
    }

    fn node(&self) -> &dyn Service {
        &*self.0.gate.service
    }

    /// Returns the engine, unless the node is still starting.
    fn engine(&self) -> Option<&Engine> {
        self.0.gate.cell.engine()
    }

    fn head(&self, context: ContextId) -> Option<Position> {
        Some(self.engine()?.cluster().events().head(context))
    }

    fn pass(&self) -> Option<&Pass> {
        if let Identity::Token(pass) = &self.0.identity { Some(pass) } else { None }
    }

    /// Applies a rule to its rights. `role` decides how recent the state must be.
    fn check(&self, role: Role, rule: impl FnOnce(&Rights<'_>) -> Answer<()>) -> Answer<()> {
        match &self.0.identity {
            Identity::Trusted => Ok(()),
            Identity::Token(pass) => pass.check(role, |state, token| rule(&Rights { state, token })),
            Identity::Stranger(error) => Err(error.clone()),
        }
    }

    /// Applies a rule, and again after catching up if it fails for lack of the latest state.
    async fn permit(&self, role: Role, rule: impl Fn(&Rights<'_>) -> Answer<()>) -> Answer<()> {
        let mut checked = self.check(role, &rule);
        if let (Err(error), Some(pass)) = (&checked, self.pass())
            && (error.may_repeat() || error.is(&codes::UNKNOWN_PROCESSOR))
        {
            checked = Box::pin(pass.guard.confirm()).await.and_then(|()| self.check(role, &rule));
        }
        checked.map_err(|error| self.denied(error))
    }

    /// Applies a rule to the latest state, for a change: it is not checked again when it is applied.
    async fn permit_now(&self, role: Role, rule: impl Fn(&Rights<'_>) -> Answer<()>) -> Answer<()> {
        if let Some(pass) = self.pass() {
            pass.guard.confirm().await?;
        }
        self.check(role, rule).map_err(|error| self.denied(error))
    }

    fn denied(&self, error: ApiError) -> ApiError {
        match self.pass() {
            Some(pass) => pass.guard.denials.count(self.0.address, self.principal(), error),
            None => error,
        }
    }

    /// Counts the messages of a batch or stream against the rate of its token. The request has paid for the first.
    pub(in crate::server) fn charge(&self, messages: usize) -> Answer<()> {
        let Some(pass) = self.pass() else { return Ok(()) };
        let unpaid = (messages as u32).saturating_sub(self.0.is_prepaid.swap(false, Relaxed).into());
        pass.charge(unpaid, unpaid < messages as u32)
    }

    /// Returns whether this node's state is recent enough to show texts that may quote events.
    fn may_quote(&self) -> bool {
        self.pass().is_some_and(|pass| pass.guard.is_current(Role::Read))
    }

    /// Refuses a plaintext client the verbs that manage access: a token or an invitation would outlast the time in
    /// which the node is open to everyone.
    fn check_secure(&self, verb: Verb) -> Answer<()> {
        let is_open = verb.role() != Role::Admin
            || matches!(
                verb,
                Verb::Join
                    | Verb::Leave
                    | Verb::Erase
                    | Verb::Erasures
                    | Verb::Retain
                    | Verb::ConfirmExpiry
                    | Verb::ResetTime
                    | Verb::AdoptArchive
                    | Verb::RepairArchive
                    | Verb::AbandonObject
            );
        if is_open || !matches!(self.0.identity, Identity::Trusted) {
            return Ok(());
        }
        Err(ApiError::new(&codes::NEEDS_TLS, format!("`{}` needs a secure connection", verb.entry().words)))
    }

    /// Answers a request that is not a change.
    async fn answer(&self, request: &AnyRequest) -> Answer<AnyReply> {
        let verb = request.verb();
        self.check_secure(verb)?;
        self.permit(verb.role(), |rights| rights.request(request)).await?;
        if let (Verb::Backup, Some(pass)) = (verb, self.pass()) {
            Box::pin(pass.audit_backup(self.0.address)).await;
        }
        let mut reply = tokio::select! {
            biased;
            reply = work_for(self.tenant(), self.node().serve(request)) => reply?,
            error = self.ended(), if matches!(request, AnyRequest::Read(_)) => return Err(error),
        };
        // A read is checked again, since its context or processor may have changed meanwhile.
        if verb.role() != Role::Append {
            let may_quote = self.may_quote();
            self.check(verb.role(), |rights| {
                rights.request(request).and_then(|()| visible::filter(rights, may_quote, request, &mut reply))
            })?;
        }
        Ok(reply)
    }

    async fn change(&self, mut request: AnyRequest) -> Answer<AnyReply> {
        let (verb, principal) = (request.verb(), self.principal().map(str::to_owned));
        let mut permitted = self.check_secure(verb);
        if permitted.is_ok() {
            permitted = self.permit_now(verb.role(), |rights| rights.request(&request)).await;
        }
        match &mut request {
            AnyRequest::Change(change) => {
                change.principal = principal.map(Principal);
                permitted = permitted.map_err(|error| error.operation(change.operation));
            }
            AnyRequest::Erase(erase) => {
                erase.principal = principal;
                // The audit events and the erasure get the same id.
                erase.operation.get_or_insert_with(uuid::Uuid::new_v4);
            }
            AnyRequest::DrainNode(DrainNode { operation, principal: requester, .. })
            | AnyRequest::UndrainNode(UndrainNode { operation, principal: requester, .. }) => {
                *requester = principal;
                let id = *operation.get_or_insert_with(uuid::Uuid::new_v4);
                permitted = permitted.map_err(|error| error.operation(id));
            }
            _ => {}
        }
        let (fields, caller) = (wire::fields_of(&request), self.clone());
        let has_effect = ["dry_run", "has_more_parts"].iter().all(|name| fields[name] != true);
        let make = async move {
            match caller.node().serve(&request).await {
                // Its message describes another caller's change.
                Err(error) if error.is(&codes::OTHER_CHANGE) && !caller.has(Role::Admin, Scope::Cluster) => {
                    Err(ApiError { message: codes::OTHER_CHANGE.title.into(), ..error })
                }
                answer => answer,
            }
        };
        self.audited(verb, has_effect.then_some(fields), permitted, make).await
    }

    /// Makes a change if it is permitted. A secure node records it beforehand, so that a crash leaves no change without
    /// a trace, and records the outcome even if the client has gone.
    async fn audited<T: Send + 'static>(
        &self,
        verb: Verb,
        fields: Option<Value>,
        permitted: Answer<()>,
        make: impl Future<Output = Answer<T>> + Send + 'static,
    ) -> Answer<T> {
        let guard =
            self.0.gate.guard.as_ref().filter(|guard| permitted.is_ok() || guard.denials.has_room(self.principal()));
        let (Some(guard), Some(Value::Object(fields))) = (guard, fields) else {
            permitted?;
            return make.await;
        };
        let (engine, record) = (guard.engine()?.clone(), audit::record(verb, fields, self.principal(), self.0.address));
        let task = tokio::spawn(async move {
            let answer = async {
                permitted?;
                engine.audit("change-requested", record.clone()).await;
                make.await
            };
            let answer = answer.await;
            engine.audit("change-answered", audit::with_outcome(record, answer.as_ref().err())).await;
            answer
        });
        task.await.unwrap_or_else(|_| Err(ApiError::new(&codes::OUTCOME_UNKNOWN, "this node is stopping")))
    }
}

impl Service for Caller {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        if request.verb().entry().is_change() {
            Box::pin(self.change(request.clone()))
        } else {
            Box::pin(self.answer(request))
        }
    }

    fn append<'r>(&'r self, request: &'r append::Request) -> Pending<'r, Appended> {
        Box::pin(async move {
            self.append_all(vec![Ok((request.clone(), AppendOptions::default()))]).await?.pop().ok_or_else(mismatch)?
        })
    }

    fn check_current(&self) -> Result<(), ApiError> {
        self.node().check_current()
    }

    fn limits_in_force(&self) -> Limits {
        self.node().limits_in_force()
    }
}
