//! The streams and the event types of a context, fetched a page at a time.

use futures::{StreamExt, TryStreamExt, stream, stream::BoxStream};

use super::{ContextHandle, DEFAULT, Node};
use crate::{
    api::{ListStreams, ListTypes, ListedStream, ListedType, NAMES_PAGE_MAX},
    error::ApiError,
};

impl Node {
    /// Lists the streams whose names begin with a prefix, with their revisions, in the order of their bytes.
    ///
    /// ```
    /// use evener::prelude::*;
    /// use futures::TryStreamExt;
    ///
    /// # async fn example(node: Node) -> Result {
    /// let mut orders = node.streams("order-");
    /// while let Some(order) = orders.try_next().await? {
    ///     println!("{} is at revision {}", order.stream, order.revision);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn streams(&self, prefix: impl Into<String>) -> BoxStream<'static, Result<ListedStream, ApiError>> {
        self.context(DEFAULT).streams(prefix)
    }

    /// Lists the event types that begin with a prefix, with their counts, as [`Self::streams`] does.
    pub fn types(&self, prefix: impl Into<String>) -> BoxStream<'static, Result<ListedType, ApiError>> {
        self.context(DEFAULT).types(prefix)
    }
}

/// Returns the items of all pages of a request, which are in this field.
macro_rules! paged {
    ($context:ident, $prefix:ident, $request:ty, $items:ident) => {{
        let (node, mut first) = ($context.node.clone(), <$request>::default());
        (first.context, first.prefix) = (Some($context.name.clone()), Some($prefix.into()));
        first.limit = Some(NAMES_PAGE_MAX);
        let pages = stream::try_unfold((node, Some(first)), |(node, request)| async move {
            let Some(mut request) = request else { return Ok::<_, ApiError>(None) };
            let page = node.get(request.clone()).await?;
            request.after = page.next;
            let next = request.after.is_some().then_some(request);
            Ok(Some((stream::iter(page.$items).map(Ok), (node, next))))
        });
        pages.try_flatten().boxed()
    }};
}

impl ContextHandle {
    /// Lists streams as [`Node::streams`] does.
    pub fn streams(&self, prefix: impl Into<String>) -> BoxStream<'static, Result<ListedStream, ApiError>> {
        paged!(self, prefix, ListStreams, streams)
    }

    /// Lists event types as [`Node::types`] does.
    pub fn types(&self, prefix: impl Into<String>) -> BoxStream<'static, Result<ListedType, ApiError>> {
        paged!(self, prefix, ListTypes, types)
    }
}
