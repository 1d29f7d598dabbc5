//! Appends audit events to the context `system`, with the tag `audit`.

use std::time::Duration;

use evener_core::{
    common::ContextId,
    events::{Event, append},
};
use serde_json::Value;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::system_events::{RETRY_WAIT, event};
use crate::engine::local::Engine;

/// How long a request of a burst waits until its audit event may be appended.
const ROOM_WAIT: Duration = Duration::from_secs(3);

impl Engine {
    /// Logs and appends the event `evener.{kind}.v1`. If that takes long, it continues in the background: an operator
    /// must still be able to repair a cluster that cannot append.
    pub(crate) async fn audit(&self, kind: &str, mut data: Value) {
        data["node"] = self.cluster().status().name.into();
        tracing::info!(target: "evener::audit", %data, "{kind}");
        let Ok(Ok(room)) = timeout(ROOM_WAIT, self.audits().clone().acquire_owned()).await else {
            return tracing::error!(%data, "too many audit events are pending; this one is only logged");
        };
        let (id, now) = (Uuid::new_v4(), self.cluster().wall_time());
        let event = event(self.cluster().id(), id.to_string(), format!("evener.{kind}.v1"), "", now, &data);
        let events = vec![Event { stream: None, key: Some("audit".into()), tags: vec!["audit".into()], ..event }];
        let request = append::Request { context: ContextId::SYSTEM, request: id, events, ..append::Request::default() };
        let engine = self.downgrade();
        let appending = tokio::spawn(async move {
            let _room = room;
            while let Some(engine) = engine.upgrade() {
                match engine.append_own(&request).await {
                    Ok(_) => return,
                    Err(error) if error.may_repeat() => drop(engine),
                    Err(error) => return tracing::error!(%error, %data, "failed to append an audit event"),
                }
                sleep(RETRY_WAIT).await;
            }
        });
        let _ = timeout(RETRY_WAIT, appending).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{local::AUDITS_PENDING_MAX, tests::alone};

    #[tokio::test(start_paused = true)]
    async fn pending_audit_events_are_bounded() {
        let engine = alone().await;
        let full = engine.audits().try_acquire_many(AUDITS_PENDING_MAX as u32).unwrap();
        engine.audit("only-logged", serde_json::json!({})).await;
        drop(full);
        engine.audit("stored", serde_json::json!({})).await;
        assert_eq!(engine.cluster().state().head(ContextId::SYSTEM).0, 1);
    }
}
