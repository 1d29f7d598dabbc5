//! The interface to object storage, for the archive and for backups. The crate `evener-s3` implements it; see
//! `NodeBuilder::object_storage`.

pub use evener_store::archive::{Bucket, Reply};
