//! Answers the requests for the streams and the event types of a context.

use evener_api::internal::{Answer, timers::context_of};
use evener_core::command::{NotFound, RefusalReason};
use evener_store::index::{Listed, Listing};

use super::read;
use crate::{
    api::{ListStreams, ListTypes, ListedStream, ListedType, NAMES_PAGE, NAMES_PAGE_MAX, StreamPage, TypePage},
    codes,
    engine::local::Engine,
    error::ApiError,
};

impl Answer<ListStreams> for Engine {
    async fn answer(&self, request: &ListStreams) -> Result<StreamPage, ApiError> {
        let ListStreams { context, prefix, after, limit, .. } = request;
        let (names, next) = self.names(Listed::Streams, [context, prefix, after], *limit).await?;
        let streams = names.into_iter().map(|(stream, revision)| ListedStream { stream, revision });
        Ok(StreamPage { streams: streams.collect(), next })
    }
}

impl Answer<ListTypes> for Engine {
    async fn answer(&self, request: &ListTypes) -> Result<TypePage, ApiError> {
        let ListTypes { context, prefix, after, limit, .. } = request;
        let (names, next) = self.names(Listed::Types, [context, prefix, after], *limit).await?;
        let types = names.into_iter().map(|(kind, count)| ListedType { kind, count });
        Ok(TypePage { types: types.collect(), next })
    }
}

impl Engine {
    /// Returns a page of names, and the last of them if more follow.
    async fn names(
        &self,
        listed: Listed,
        [context, prefix, after]: [&Option<String>; 3],
        limit: Option<u64>,
    ) -> Result<(Vec<(String, u64)>, Option<String>), ApiError> {
        let name = context.as_deref().unwrap_or("default");
        let (context, limit) = (context_of(context.as_ref()), limit.unwrap_or(NAMES_PAGE));
        if !(1..=NAMES_PAGE_MAX).contains(&limit) {
            let why = format!("`limit` is {limit}, and a page has from 1 to {NAMES_PAGE_MAX} names (names_page_max)");
            return Err(ApiError::new(&codes::BAD_QUERY, why).hint("pass the `next` of each page as `after`"));
        }
        read::fresh_data(self).await?;
        let sources = self.cluster().with_state(|state, _| {
            let known = state.listed_context(context)?;
            let sources = known.merges.iter().filter(|source| !state.is_deleted(source));
            Some(Vec::from_iter(sources.map(|source| state.context_name(source.context))).join(", "))
        });
        let unknown =
            || ApiError::from(RefusalReason::NotFound(NotFound::Context(context))).doing(format!("context {name}"));
        let sources = sources.ok_or_else(unknown)?;
        if !sources.is_empty() {
            let error = ApiError::new(&codes::BAD_QUERY, "a merged context has no streams and types of its own");
            return Err(error.hint(format!("list those of its sources: {sources}")));
        }
        let (prefix, after, limit) = (prefix.clone().unwrap_or_default(), after.clone(), limit as usize);
        let listing = Listing { context, listed, prefix, after, limit: limit + 1 };
        let mut names = self.cluster().list_names(&listing).await.map_err(|error| self.api_error(error))?;
        let next = (names.len() > limit).then(|| names[limit - 1].0.clone());
        names.truncate(limit);
        Ok((names, next))
    }
}
