//! Uploads, with checksums if the server takes them.
//!
//! Servers refuse a checksum in different words, and some blame the signature. So the evidence is an experiment: the
//! same upload is refused twice with its checksum, and accepted without.

use std::{
    io::{self, ErrorKind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use object_store::{ObjectStore, PutOptions, path::Path};

use crate::request::in_time;

/// The codes of an upload that was damaged on its way. That is what checksums are for.
const DAMAGED: [&str; 5] =
    ["BadDigest", "IncompleteBody", "RequestTimeout", "XAmzContentChecksumMismatch", "XAmzContentSHA256Mismatch"];

pub(crate) struct Uploads {
    store: Arc<dyn ObjectStore>,
    /// The same without checksums, unless the user has decided.
    fallback: Option<Arc<dyn ObjectStore>>,
    has_taken_checksum: AtomicBool,
    uses_fallback: AtomicBool,
}

impl Uploads {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, fallback: Option<Arc<dyn ObjectStore>>) -> Self {
        Self { store, fallback, has_taken_checksum: false.into(), uses_fallback: false.into() }
    }

    pub(crate) async fn put(&self, path: &Path, bytes: Bytes, options: PutOptions) -> io::Result<()> {
        let put = |store| put(store, path, &bytes, &options);
        let Some(fallback) = self.fallback.as_deref() else { return put(&*self.store).await.map_err(with_switch) };
        if self.has_taken_checksum.load(Relaxed) {
            return put(&*self.store).await;
        }
        if self.uses_fallback.load(Relaxed) {
            match put(fallback).await {
                // The bucket may require checksums by now.
                Err(error) if is_refusal(&error) => {}
                done => return done,
            }
        }
        let mut checked = put(&*self.store).await;
        if checked.as_ref().is_err_and(is_refusal) {
            checked = put(&*self.store).await;
        }
        let refusal = match checked {
            Err(error) if is_refusal(&error) => error.to_string(),
            done => return done.inspect(|()| self.has_taken_checksum.store(true, Relaxed)),
        };
        put(fallback).await.map_err(|error| match error.to_string() {
            cause if cause == refusal => error,
            cause => io::Error::new(error.kind(), format!("{cause} (with a checksum: {refusal})")),
        })?;
        if !self.uses_fallback.swap(true, Relaxed) {
            tracing::warn!(why = refusal, "the bucket refuses checksums; uploading without them");
        }
        Ok(())
    }
}

async fn put(store: &dyn ObjectStore, path: &Path, bytes: &Bytes, options: &PutOptions) -> io::Result<()> {
    in_time(bytes.len() as u64, store.put_opts(path, bytes.clone().into(), options.clone())).await.map(drop)
}

/// Returns whether the server may object to the presence or absence of a checksum.
fn is_refusal(error: &io::Error) -> bool {
    let cause = error.to_string();
    let is_invalid = matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported);
    (is_invalid || cause.starts_with("SignatureDoesNotMatch")) && !DAMAGED.iter().any(|code| cause.starts_with(code))
}

fn with_switch(error: io::Error) -> io::Error {
    if !is_refusal(&error) {
        return error;
    }
    let hint = "if checksums are the cause, unset AWS_REQUEST_CHECKSUM_CALCULATION and AWS_CHECKSUM_ALGORITHM";
    io::Error::new(error.kind(), format!("{error}; {hint}"))
}
