//! Appends through the engine: their ids, their metrics, and their errors as clients get them.

mod former_source;
mod other_trace;

use std::collections::BTreeMap;

use evener_core::{
    append::{Appended, Request},
    basis::Basis,
    event::EventContent,
    id::{ContextId, FeatureLevel},
};
use futures::future::join_all;
use tokio::time::Instant;
use uuid::Uuid;

use super::local::Engine;
use crate::{
    cloudevent::{self, Identified},
    codes,
    error::ApiError,
};

type Answer = Result<Appended, ApiError>;

/// The options of an append that its request has no field for.
#[derive(Clone, Copy, Default)]
pub(crate) struct AppendOptions {
    /// The load that it confirms.
    pub basis: Option<Basis>,
    /// Whether it may have no events, and only record the position of a source. Only UmaDB's protocol allows that.
    pub may_be_empty: bool,
}

/// What a valid append needs before the cluster gets it.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Needs {
    /// It has stubs, which some members may still take for events.
    erasure_level: bool,
    /// Its events may be stored under a former source.
    stored_source: bool,
}

impl Engine {
    /// Answers an append, whose events get their ids here if they have none.
    pub(super) async fn append(&self, request: &Request) -> Answer {
        self.append_on(None, request).await
    }

    /// Answers the append of a decision.
    pub async fn append_on(&self, basis: Option<Basis>, request: &Request) -> Answer {
        self.append_with(request, &AppendOptions { basis, ..AppendOptions::default() }).await
    }

    async fn append_with(&self, request: &Request<impl EventContent + Clone>, options: &AppendOptions) -> Answer {
        if request.events.iter().all(|event| event.given_id().is_some()) {
            return self.append_identified(request, options).await;
        }
        let identified = Box::pin(async {
            let mut request = request.owned();
            request.events.iter_mut().for_each(cloudevent::identify);
            self.append_identified(&request, options).await
        });
        identified.await
    }

    /// Appends events that Evener itself reports, which have their ids.
    pub(super) async fn append_own(&self, request: &Request) -> Answer {
        self.answer_append(Instant::now(), request, self.cluster().append(request).await)
    }

    /// Returns whether an append passes all checks as it is, so that [`Self::start_append`] may take it.
    pub fn can_start_append(&self, request: &Request) -> bool {
        self.check(request, &AppendOptions::default()).is_ok_and(|needs| needs == Needs::default())
    }

    /// Makes all checks that precede those of the cluster.
    fn check(&self, request: &Request<impl EventContent>, options: &AppendOptions) -> Result<Needs, ApiError> {
        check_context(request.context)?;
        if !options.may_be_empty {
            cloudevent::check_has_events(request)?;
        }
        let has_stubs = request.events.iter().any(EventContent::is_erased);
        Ok(Needs {
            erasure_level: has_stubs && self.cluster().state().level < FeatureLevel::ERASURE,
            stored_source: self.may_have_former_source(request),
        })
    }

    /// Answers appends that have arrived together.
    pub(crate) async fn append_all(
        &self,
        appends: &[(Request<impl EventContent + Clone>, AppendOptions)],
    ) -> Vec<Answer> {
        if let [(only, options)] = appends {
            return vec![self.append_with(only, options).await];
        }
        self.cluster()
            .together(join_all(appends.iter().map(|(request, options)| self.append_with(request, options))))
            .await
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
                    let answer = self.answer_append(begun, &unfinished.request, answer);
                    answer.map_err(|error| Box::new((unfinished.request, error)))
                }
            }
        }
    }

    async fn append_identified(&self, request: &Request<impl EventContent + Clone>, options: &AppendOptions) -> Answer {
        let (needs, basis) = (self.admit(request, options)?, options.basis.as_ref());
        if needs.erasure_level {
            Box::pin(self.check_can_erase()).await?;
        }
        let begun = Instant::now();
        if needs.stored_source {
            return Box::pin(async move {
                match self.with_stored_source(request.owned()).await {
                    Ok(request) => self.append_checked(begun, basis, &request).await,
                    Err(error) => self.answer_append(begun, request, Err(error)),
                }
            })
            .await;
        }
        self.append_checked(begun, basis, request).await
    }

    /// Checks an append, and counts its refusal.
    pub(super) fn admit(
        &self,
        request: &Request<impl EventContent>,
        options: &AppendOptions,
    ) -> Result<Needs, ApiError> {
        self.check(request, options).inspect_err(|_| _ = self.metrics().refused.inc())
    }

    async fn append_checked(
        &self,
        begun: Instant,
        basis: Option<&Basis>,
        request: &Request<impl EventContent + Clone>,
    ) -> Answer {
        let answer = match self.cluster().append_on(basis, request).await {
            Ok(appended) => Ok(appended),
            Err(error) => Box::pin(self.unless_other_trace(request, error)).await,
        };
        self.answer_append(begun, request, answer)
    }

    /// Counts the answer of the cluster in the metrics, and returns it as clients get it.
    pub(super) fn answer_append(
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
        ContextId::TIMERS => evener_core::timer::record::CONTEXT,
        _ => return Ok(()),
    };
    Err(ApiError::new(&codes::SYSTEM_CONTEXT, format!("only Evener appends to the context `{name}`")))
}

/// Returns the source and id that the sender gave to each event.
pub fn given_ids<E: EventContent>(events: &[E]) -> BTreeMap<Uuid, (String, String)> {
    let named = |event: &E| Some((event.id(), (event.source().to_owned(), event.given_id()?.into())));
    events.iter().filter_map(named).collect()
}
