//! Appends through the engine: their ids, their metrics, and their errors as clients get them.

mod former_source;
mod other_trace;

use std::collections::BTreeMap;

use evener_core::{
    append::{Appended, Request},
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

impl Engine {
    /// Answers an append, whose events get their ids here if they have none.
    pub(super) async fn append(&self, request: &Request) -> Answer {
        if request.events.iter().all(|event| event.given_id.is_some()) {
            return self.append_identified(request).await;
        }
        let identified = Box::pin(async {
            let mut request = request.clone();
            request.events.iter_mut().for_each(cloudevent::identify);
            self.append_identified(&request).await
        });
        identified.await
    }

    /// Appends events that Evener itself reports, which have their ids.
    pub(super) async fn append_own(&self, request: &Request) -> Answer {
        self.answer_append(Instant::now(), request, self.cluster().append(request).await)
    }

    /// Returns whether an append needs none of the checks that [`Self::start_append`] leaves out.
    #[doc(hidden)]
    pub fn can_start_append(&self, request: &Request) -> bool {
        !is_reserved(request.context) && !self.may_have_former_source(request) && !self.has_early_stubs(request)
    }

    /// Returns whether an append has stubs, which some members may still take for events.
    fn has_early_stubs(&self, request: &Request<impl EventContent>) -> bool {
        request.events.iter().any(EventContent::is_erased) && self.cluster().state().level < FeatureLevel::ERASURE
    }

    /// Answers appends that have arrived together, and whose events have their ids.
    pub(crate) async fn append_all(&self, requests: &[Request<impl EventContent + Clone>]) -> Vec<Answer> {
        self.cluster().together(join_all(requests.iter().map(|request| self.append_identified(request)))).await
    }

    /// Answers an append that began at `begun`, and whose events have their ids, without keeping it meanwhile. A copy
    /// is returned with an error, to be repeated.
    #[doc(hidden)]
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

    async fn append_identified(&self, request: &Request<impl EventContent + Clone>) -> Answer {
        self.check_appendable(request.context)?;
        cloudevent::check_has_events(request)?;
        if self.has_early_stubs(request) {
            Box::pin(self.check_can_erase()).await?;
        }
        let begun = Instant::now();
        if self.may_have_former_source(request) {
            return Box::pin(async move {
                match self.with_stored_source(request.owned()).await {
                    Ok(request) => self.append_checked(begun, &request).await,
                    Err(error) => self.answer_append(begun, request, Err(error)),
                }
            })
            .await;
        }
        self.append_checked(begun, request).await
    }

    pub(super) fn check_appendable(&self, context: ContextId) -> Result<(), ApiError> {
        if !is_reserved(context) {
            return Ok(());
        }
        self.metrics().refused.inc();
        let name = if context == ContextId::SYSTEM { "system" } else { evener_core::timer::record::CONTEXT };
        Err(ApiError::new(&codes::SYSTEM_CONTEXT, format!("only Evener appends to the context `{name}`")))
    }

    async fn append_checked(&self, begun: Instant, request: &Request<impl EventContent + Clone>) -> Answer {
        let answer = match self.cluster().append(request).await {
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

const fn is_reserved(context: ContextId) -> bool {
    matches!(context, ContextId::SYSTEM | ContextId::TIMERS)
}

/// Returns the source and id that the sender gave to each event.
#[doc(hidden)]
pub fn given_ids<E: EventContent>(events: &[E]) -> BTreeMap<Uuid, (String, String)> {
    let named = |event: &E| Some((event.id(), (event.source().to_owned(), event.given_id()?.into())));
    events.iter().filter_map(named).collect()
}
