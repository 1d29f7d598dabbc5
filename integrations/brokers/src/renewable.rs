//! A setting from files that may be replaced while a bridge runs, such as a certificate or a password.

use std::{path::Path, sync::Arc};

use evener::error::ApiError;
use parking_lot::Mutex;

/// Reads the files. It gets the value in use, unless this is the first time.
type Read<T> = dyn Fn(Option<&T>) -> Result<T, ApiError> + Send + Sync;

#[derive(Clone)]
pub(crate) struct Renewable<T> {
    read: Option<Arc<Read<T>>>,
    /// The last usable value, and why the files are unusable since.
    latest: Arc<Mutex<(T, Option<String>)>>,
}

impl<T: Clone> Renewable<T> {
    pub(crate) fn fixed(value: T) -> Self {
        Self { read: None, latest: Arc::new(Mutex::new((value, None))) }
    }

    pub(crate) fn new(
        files: impl IntoIterator<Item = impl AsRef<Path>>,
        read: impl Fn(Option<&T>) -> Result<T, ApiError> + Send + Sync + 'static,
    ) -> Result<Self, ApiError> {
        let first = Self::fixed(read(None)?);
        // A pipe can be read only once.
        let are_regular = files.into_iter().all(|path| path.as_ref().is_file());
        Ok(if are_regular { Self { read: Some(Arc::new(read)), ..first } } else { first })
    }

    /// Reads the files for a new connection. While they are missing or half-written, the previous value stays in use.
    pub(crate) fn current(&self) -> T {
        let (value, problem) = &mut *self.latest.lock();
        match self.read.as_ref().map(|read| read(Some(value))) {
            Some(Ok(renewed)) => (*value, *problem) = (renewed, None),
            Some(Err(error)) if problem.as_ref() != Some(&error.message) => {
                tracing::warn!(why = error.message, "keeping the previous content of a file");
                *problem = Some(error.message);
            }
            _ => {}
        }
        value.clone()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_regular_files_are_read_again() {
        let is_reread = |path| super::Renewable::new([path], |previous| Ok(previous.is_some())).unwrap().current();
        assert_eq!(["Cargo.toml", "/dev/null"].map(is_reread), [true, false]);
    }
}
