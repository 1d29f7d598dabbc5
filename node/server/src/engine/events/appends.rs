//! Appends through the engine: their ids, their metrics, and their errors as clients get them.

mod former_source;
mod other_trace;

use std::collections::BTreeMap;

use evener_api::internal::former_types;
use evener_core::{
    common::{ContextId, FeatureLevel},
    events::{
        EventContent, ReadVersion,
        append::{Appended, Request},
        conceal::is_concealed,
    },
};
use futures::future::join_all;
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    cloudevent::{self, Identified},
    codes,
    engine::local::Engine,
    error::ApiError,
};

type Answer = Result<Appended, ApiError>;

/// The options of an append that its request has no field for.
#[derive(Clone, Copy, Default)]
pub struct AppendOptions {
    /// The load that it confirms.
    pub read_version: Option<ReadVersion>,
    /// Whether it may have no events, and only record the position of a source. Only UmaDB's protocol allows that.
    pub may_be_empty: bool,
}

impl From<Option<ReadVersion>> for AppendOptions {
    fn from(read_version: Option<ReadVersion>) -> Self {
        Self { read_version, ..Self::default() }
    }
}

/// What a valid append needs before the cluster gets it.
#[derive(Default, PartialEq, Eq)]
pub(in crate::engine) struct Needs {
    /// It has concealed tags, which some members may not match yet.
    concealment_level: bool,
    /// Its events may be stored under a former source.
    stored_source: bool,
    /// Its events name former types.
    renames: bool,
}

impl Engine {
    /// Answers an append, whose events get their ids here if they have none.
    pub async fn append(
        &self,
        request: &Request<impl EventContent + Clone>,
        options: impl Into<AppendOptions>,
    ) -> Answer {
        let (options, has_ids) = (options.into(), request.events.iter().all(|event| event.given_id().is_some()));
        if has_ids && self.is_ready(request, &options) {
            return self.submit(Instant::now(), options.read_version.as_ref(), request).await;
        }
        // Boxed, so that the usual append has a small future.
        let prepared = Box::pin(async {
            let mut owned = request.owned();
            if !has_ids {
                owned.events.iter_mut().for_each(cloudevent::identify);
            }
            let needs = self.admit(&owned, &options)?;
            if needs.concealment_level {
                self.wait_for_level(FeatureLevel::SAFE_DEFAULTS, "knows no hashes of erased tags").await?;
            }
            let begun = Instant::now();
            if needs.renames {
                let recorded = self.cluster().record_renames(owned.context, former_types::take(&mut owned.events));
                if let Err(error) = recorded.await {
                    return self.conclude(begun, &owned, Err(error));
                }
            }
            if needs.stored_source {
                owned = match self.with_stored_source(owned.clone()).await {
                    Ok(request) => request,
                    Err(error) => return self.conclude(begun, &owned, Err(error)),
                };
            }
            self.submit(begun, options.read_version.as_ref(), &owned).await
        });
        prepared.await
    }

    /// Appends events that Evener itself reports, which have their ids.
    pub(in crate::engine) async fn append_own(&self, request: &Request) -> Answer {
        self.conclude(Instant::now(), request, self.cluster().append(request).await)
    }

    /// Returns whether an append passes all checks as it is, so that [`Self::start_append`] may take it.
    pub fn is_ready(&self, request: &Request<impl EventContent>, options: &AppendOptions) -> bool {
        self.check(request, options).is_ok_and(|needs| needs == Needs::default())
    }

    /// Makes all checks that precede those of the cluster.
    fn check(&self, request: &Request<impl EventContent>, options: &AppendOptions) -> Result<Needs, ApiError> {
        check_context(request.context)?;
        if !options.may_be_empty {
            cloudevent::check_has_events(request)?;
        }
        let mut items = request.conditions.iter().flat_map(|condition| &condition.criteria.0);
        let has_concealed = request.events.iter().any(|event| event.tags().any(is_concealed))
            || items.any(|item| item.tags.iter().any(is_concealed));
        Ok(Needs {
            concealment_level: has_concealed && self.cluster().state().level < FeatureLevel::SAFE_DEFAULTS,
            stored_source: self.may_have_former_source(request),
            renames: request.events.iter().any(former_types::is_in),
        })
    }

    /// Answers appends that have arrived together.
    pub(crate) async fn append_all(
        &self,
        appends: &[(Request<impl EventContent + Clone>, AppendOptions)],
    ) -> Vec<Answer> {
        if let [(only, options)] = appends {
            return vec![self.append(only, *options).await];
        }
        self.cluster().together(join_all(appends.iter().map(|(request, options)| self.append(request, *options)))).await
    }

    /// Answers an append that began at `begun`, and whose events have their ids, without keeping it meanwhile. A copy
    /// is returned with an error, to be repeated.
    pub fn start_append(
        &self,
        begun: Instant,
        request: &Request<Identified<'_>>,
    ) -> impl Future<Output = Result<Appended, Box<(Request, ApiError)>>> + use<'_> {
        let started = self.cluster().start_append(request);
        async move {
            match started.await {
                Ok(appended) => Ok(self.counted(begun, appended)),
                Err(unfinished) => {
                    let answer = match Box::pin(self.cluster().finish_append(&unfinished)).await {
                        Ok(appended) => Ok(appended),
                        Err(error) => Box::pin(self.unless_other_trace(&unfinished.request, error)).await,
                    };
                    let answer = self.conclude(begun, &unfinished.request, answer);
                    answer.map_err(|error| Box::new((unfinished.request, error)))
                }
            }
        }
    }

    /// Checks an append, and counts its refusal.
    pub(in crate::engine) fn admit(
        &self,
        request: &Request<impl EventContent>,
        options: &AppendOptions,
    ) -> Result<Needs, ApiError> {
        self.check(request, options).inspect_err(|_| _ = self.metrics().refused.inc())
    }

    /// Passes an admitted append to the cluster.
    async fn submit(
        &self,
        begun: Instant,
        read_version: Option<&ReadVersion>,
        request: &Request<impl EventContent + Clone>,
    ) -> Answer {
        let answer = match self.cluster().append_on(read_version, request).await {
            Ok(appended) => Ok(appended),
            Err(error) => Box::pin(self.unless_other_trace(request, error)).await,
        };
        self.conclude(begun, request, answer)
    }

    /// Counts the answer of the cluster in the metrics, and returns it as clients get it.
    pub(in crate::engine) fn conclude(
        &self,
        begun: Instant,
        request: &Request<impl EventContent>,
        answer: Result<Appended, evener_cluster::Error>,
    ) -> Answer {
        answer.map(|appended| self.counted(begun, appended)).map_err(|error| {
            self.metrics().append_time.observe(begun.elapsed().as_secs_f64());
            self.metrics().refused.inc();
            self.api_error(error).named(&given_ids(&request.events))
        })
    }

    fn counted(&self, begun: Instant, appended: Appended) -> Appended {
        self.metrics().append_time.observe(begun.elapsed().as_secs_f64());
        if !appended.repeated {
            self.metrics().appended.inc_by(appended.next.0 - appended.first.0);
        }
        appended
    }
}

fn check_context(context: ContextId) -> Result<(), ApiError> {
    let name = match context {
        ContextId::SYSTEM => "system",
        ContextId::TIMERS => evener_core::events::timer::record::CONTEXT,
        _ => return Ok(()),
    };
    Err(ApiError::new(&codes::SYSTEM_CONTEXT, format!("only Evener appends to the context `{name}`")))
}

/// Returns the source and id that the sender gave to each event.
pub fn given_ids<E: EventContent>(events: &[E]) -> BTreeMap<Uuid, (String, String)> {
    let named = |event: &E| Some((event.id(), (event.source().to_owned(), event.given_id()?.into())));
    events.iter().filter_map(named).collect()
}
