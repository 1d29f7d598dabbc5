//! Arguments that name a bucket.

use std::path::Path;

use evener::{error::ApiError, internal::Archive};
#[cfg(feature = "s3")]
pub(super) use evener_s3::open;

#[cfg(not(feature = "s3"))]
pub(super) fn open(_: &str) -> Result<std::sync::Arc<dyn evener::object_storage::Bucket>, ApiError> {
    let error = ApiError::new(&evener::codes::USAGE, "this program was built without support for S3");
    Err(error.hint("install it with `cargo install --locked --path node/cli --features s3`"))
}

/// Returns the text of a path that is meant as a URL. A mistyped one must not become a local directory.
pub(super) fn url(path: &Path) -> Option<&str> {
    path.to_str().filter(|text| text.contains("://") || text.starts_with("s3:"))
}

/// The archive of a stopped node.
#[derive(Debug, clap::Args)]
pub(super) struct ArchiveArg {
    /// The cluster's archive, as s3://BUCKET/PREFIX, if the directory is that of a node with archived chunks
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
}

impl ArchiveArg {
    pub(super) fn open(&self) -> Result<Archive, ApiError> {
        Ok(Archive::new(self.archive.as_deref().map(open).transpose()?, 0))
    }
}
