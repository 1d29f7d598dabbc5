//! A server that records OTLP spans, and acts as a webhook whose first request fails.

use std::sync::Arc;

use axum::{
    Router,
    body::Bytes,
    http::{HeaderMap, StatusCode},
    routing::post,
};
use evener_tests::test_cluster::{TIMEOUT, pause};
use opentelemetry_proto::tonic::{collector::trace::v1::ExportTraceServiceRequest, trace::v1::Span};
use parking_lot::Mutex;
use prost::Message;

pub(crate) struct Receiver {
    pub url: String,
    pub spans: Mutex<Vec<Span>>,
    pub hooks: Mutex<Vec<HeaderMap>>,
}

impl Receiver {
    pub(crate) async fn start() -> Arc<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let receiver = Arc::new(Self { url, spans: Mutex::default(), hooks: Mutex::default() });
        let (of_spans, of_hooks) = (receiver.clone(), receiver.clone());
        let export = move |body: Bytes| async move {
            for resource in ExportTraceServiceRequest::decode(body).unwrap().resource_spans {
                of_spans.spans.lock().extend(resource.scope_spans.into_iter().flat_map(|scope| scope.spans));
            }
        };
        let hook = move |headers: HeaderMap| async move {
            let mut hooks = of_hooks.hooks.lock();
            hooks.push(headers);
            (if hooks.len() == 1 { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK }, "private")
        };
        let router = Router::new().route("/v1/traces", post(export)).route("/hook", post(hook));
        tokio::spawn(async move { axum::serve(listener, router).await });
        receiver
    }

    /// Returns the variables of a process that exports to it.
    pub(crate) fn variables(&self) -> [(&str, &str); 2] {
        [("OTEL_EXPORTER_OTLP_ENDPOINT", &self.url), ("OTEL_BSP_SCHEDULE_DELAY", "20")]
    }

    /// Waits for `N` spans of this name whose parent has this `traceparent`, which is empty for a root.
    pub(crate) async fn children<const N: usize>(&self, parent: &str, name: &str) -> [Span; N] {
        let is_wanted = |span: &&Span| span.name == name && traceparent(span, &span.parent_span_id) == parent;
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let found: Vec<_> = self.spans.lock().iter().filter(is_wanted).cloned().collect();
            if let Ok(found) = found.try_into() {
                return found;
            }
            assert!(deadline.elapsed().is_zero(), "no {N} of {name} under {parent}: {:?}", self.spans.lock());
            pause().await;
        }
    }
}

/// Returns the `traceparent` of a span.
pub(crate) fn id(span: &Span) -> String {
    traceparent(span, &span.span_id)
}

fn traceparent(of_trace: &Span, span_id: &[u8]) -> String {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    if span_id.is_empty() { String::new() } else { format!("00-{}-{}-01", hex(&of_trace.trace_id), hex(span_id)) }
}
