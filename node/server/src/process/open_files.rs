//! The limit on open files of this process, which include connections of clients and peers, and chunks of the log.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// A node may run out of files below this: 512 connections of peers, 128 files of the log, and clients.
const OPEN_FILES_LOW: u64 = 4_096;
/// Maximum number of open connections: twice that of tails, so that one token's streams cannot take them all.
pub(crate) const CONNECTIONS_MAX: usize = 8_192;

/// Returns [`CONNECTIONS_MAX`], or half of the files that this process may open if that is less: the log needs the
/// others.
#[must_use]
pub(crate) fn connections_max() -> usize {
    let files = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
    files.map_or(CONNECTIONS_MAX, |files| CONNECTIONS_MAX.min(files / 2))
}

/// Raises the soft limit to the hard limit, since the default of a shell is often 1,024. Returns a warning if the
/// result is still low.
pub(crate) fn raise() -> Option<String> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = current != maximum && setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok();
    warning_if_low(if raised { maximum } else { current })
}

fn warning_if_low(files: Option<u64>) -> Option<String> {
    // `None` means unlimited.
    let files = files.filter(|files| *files < OPEN_FILES_LOW)?;
    Some(format!(
        "this process may open {files} files, but under load a node needs {OPEN_FILES_LOW} for connections and the \
         log: raise the limit with LimitNOFILE= in its service unit, or with `ulimit -n` before starting it"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_raised_and_a_low_one_is_reported() {
        raise();
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        assert_eq!(current, maximum);
        assert_eq!((warning_if_low(None), warning_if_low(Some(OPEN_FILES_LOW))), (None, None));
        assert!(
            warning_if_low(Some(1_024)).is_some_and(|text| text.contains("1024 files") && text.contains("ulimit -n"))
        );
    }
}
