//! The bounded queues for requests that read much of the log or the index.

pub(crate) mod file_requests;
pub(crate) mod searches;
pub(crate) mod work_queue;
