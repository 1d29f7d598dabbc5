//! Listing the streams and the types of a context.

use std::{io, time::Duration};

use evener_store::{events::ReadError, index::Listing};
use tokio::time::timeout;

use super::Cluster;
use crate::{
    blocking,
    error::{Class, Error},
    queues::searches::SearchPhase,
};

/// How long a request waits for catalogs that it has to build. They are finished without it.
const BUILD_WAIT: Duration = Duration::from_secs(3);

impl Cluster {
    /// Returns a page of names from this node's index, each with its revision or its count.
    ///
    /// # Errors
    ///
    /// The index cannot be read, or its catalogs are being built.
    pub async fn list_names(&self, listing: &Listing) -> Result<Vec<(String, u64)>, Error> {
        if let Some(page) = self.try_list_names(listing.clone()).await? {
            return Ok(page);
        }
        let index = self.applied_state.index.clone();
        let failed = |error: &io::Error| tracing::warn!(%error, "failed to read the names of streams and types");
        let build = blocking::run(move || index.build_catalogs().inspect_err(failed));
        timeout(BUILD_WAIT, build).await.unwrap_or(Ok(())).map_err(ReadError::from)?;
        let why =
            "this node is reading its log for the names of streams and types, which it does once; try again later";
        let page = self.try_list_names(listing.clone()).await?;
        page.ok_or_else(|| Error::new(Class::Overloaded, why).retry_after(Duration::from_secs(1)))
    }

    async fn try_list_names(&self, listing: Listing) -> Result<Option<Vec<(String, u64)>>, Error> {
        let index = self.applied_state.index.clone();
        Ok(self.search(SearchPhase::Start, move |_| index.list(&listing)).await?.map_err(ReadError::Index)?)
    }
}
