//! A small log in memory that answers requests like a node.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use evener_api::internal::{AnyReply, AnyRequest, Pending, ReadEvents, Service};
use evener_core::{
    common::{ContextId, Position, Revision, Timestamp},
    events::{
        Event,
        append::{Appended, Refusal},
    },
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    api::{Change, Operation, OperationState, Page, Processor, Read, What, ask},
    codes,
    error::ApiError,
    event::Stored,
};

/// Answers like a node from a list of events, with two events per page.
#[derive(Default)]
pub(crate) struct Small {
    pub log: Mutex<Vec<Stored>>,
    pub changes: Mutex<Vec<Change>>,
    pub trouble: Mutex<Vec<ApiError>>,
    /// Whether tails never end.
    pub quiet: AtomicBool,
    /// The number of pages fetched.
    pages: AtomicUsize,
    /// The number of batches of appends.
    pub batches: AtomicUsize,
    /// Appends wait while a test holds it.
    pub gate: tokio::sync::Mutex<()>,
    /// Notified of appends.
    appended: Notify,
}

impl Small {
    /// Returns the number of events.
    pub(crate) fn events(&self) -> usize {
        self.log.lock().len()
    }

    /// Returns the number of pages fetched.
    pub(in crate::server) fn pages(&self) -> usize {
        self.pages.load(Relaxed)
    }

    pub(crate) fn append(&self, events: &[Event]) -> Result<Appended, ApiError> {
        if let Some(trouble) = self.trouble.lock().pop() {
            return Err(trouble);
        }
        let mut log = self.log.lock();
        let head = Position(log.len() as u64);
        let known = |event: &Event| log.iter().find(|stored| stored.event.id == event.id).map(|s| s.position);
        if let Some(first) = known(&events[0]) {
            return Ok(Appended { first, next: Position(first.0 + events.len() as u64), repeated: true });
        }
        if let Some(position) = events.iter().find_map(known) {
            return Err(Refusal::Duplicate { stored: vec![(events[1].id, position)], other: vec![] }.into());
        }
        for event in events {
            let position = Position(log.len() as u64);
            let revision = event.stream.as_ref().map(|_| Revision(0));
            log.push(Stored { position, revision, recorded: Timestamp(1_000), event: event.clone() });
        }
        self.appended.notify_waiters();
        Ok(Appended { first: head, next: Position(log.len() as u64), repeated: false })
    }

    fn page(&self, read: &Read) -> Page {
        self.pages.fetch_add(1, Relaxed);
        let log = self.log.lock();
        let to = read.to.unwrap_or(Position(log.len() as u64)).min(Position(log.len() as u64));
        let wanted = log.iter().filter(|stored| (read.from..to).contains(&stored.position));
        let mut wanted: Vec<_> = wanted.filter(|stored| read.criteria.matches_event(&stored.event)).cloned().collect();
        if read.backwards {
            wanted.reverse();
        }
        let limit = read.limit.unwrap_or(u64::MAX).min(2) as usize;
        let end = wanted.len() <= limit;
        wanted.truncate(limit);
        let next = match (end, wanted.last()) {
            (false, Some(last)) if read.backwards => last.position,
            (false, Some(last)) => last.position.next(),
            _ if read.backwards => read.from,
            _ => to.max(read.from),
        };
        Page { snapshot: None, events: wanted, next, marker: to, to, end }
    }
}

impl Service for Small {
    fn serve<'r>(&'r self, request: &'r AnyRequest) -> Pending<'r, AnyReply> {
        Box::pin(async move {
            match request.clone() {
                AnyRequest::Append(ask::Append(append)) => {
                    drop(self.gate.lock().await);
                    self.append(&append.events).map(AnyReply::Append)
                }
                AnyRequest::AppendMany(ask::AppendMany(appends)) => {
                    self.batches.fetch_add(1, Relaxed);
                    drop(self.gate.lock().await);
                    Ok(AnyReply::AppendMany(appends.iter().map(|append| self.append(&append.events)).collect()))
                }
                AnyRequest::Read(ReadEvents { read, is_tail: false, .. }) if read.context != ContextId::DEFAULT => {
                    Err(ApiError::new(&codes::UNKNOWN_CONTEXT, "it is not in this test"))
                }
                AnyRequest::Read(ReadEvents { read, is_tail: false, .. }) => {
                    Ok(AnyReply::Read(self.page(&read).pack()))
                }
                AnyRequest::Read(_) if self.quiet.load(Relaxed) => std::future::pending().await,
                AnyRequest::Read(ReadEvents { read, .. }) => {
                    loop {
                        let appended = self.appended.notified();
                        if self.events() as u64 > read.from.0 {
                            break;
                        }
                        appended.await;
                    }
                    Ok(AnyReply::Read(Page { end: false, ..self.page(&read) }.pack()))
                }
                AnyRequest::Processors(_) => Ok(AnyReply::Processors(vec![])),
                AnyRequest::Contexts(_) => Ok(AnyReply::Contexts(vec![])),
                AnyRequest::DeadLetters(_) => Ok(AnyReply::DeadLetters(vec![])),
                AnyRequest::Busiest(_) => Ok(AnyReply::Busiest(vec![])),
                AnyRequest::Change(change) => {
                    let operation = change.operation;
                    if matches!(change.what, What::Pause(_)) {
                        let error = ApiError::new(&codes::UNKNOWN_PROCESSOR, "there is no processor p");
                        return Err(error.operation(operation));
                    }
                    let dry_run = change.dry_run;
                    self.changes.lock().push(change);
                    let state = OperationState::Done;
                    Ok(AnyReply::Change(
                        Operation {
                            operation,
                            state,
                            why: None,
                            changed: Some(1),
                            events: None,
                            dry_run,
                            note: Default::default(),
                        }
                        .into(),
                    ))
                }
                AnyRequest::Processor(ask::Processor(name)) if name == "remote" => {
                    let definition = serde_json::json!({"remote": true});
                    Ok(AnyReply::Processor(Processor { name, version: 1, definition, ..Processor::default() }.into()))
                }
                AnyRequest::Processor(_)
                | AnyRequest::SaveSnapshot(_)
                | AnyRequest::Tracked(_)
                | AnyRequest::Status(_)
                | AnyRequest::ClusterStatus(_)
                | AnyRequest::Operations(_)
                | AnyRequest::Operation(_)
                | AnyRequest::Backup(_) => Err(ApiError::new(&codes::UNKNOWN_OPERATION, "it is not in this test")),
                other => Err(ApiError::new(
                    &codes::NO_SUCH_ROUTE,
                    format!("`{}` needs a cluster", other.verb().entry().words),
                )),
            }
        })
    }
}

pub(crate) fn http_client() -> reqwest::Client {
    #[allow(deprecated, reason = "ring is the only back end")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    reqwest::Client::builder().tls_certs_only([]).build().unwrap()
}
