//! The control stream of one instance of an application.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tonic::Status;
use uuid::Uuid;

use crate::{
    bounds::shortened,
    proto::{
        InstructionResult,
        control::{ClientIdentification, PlatformOutboundInstruction, platform_outbound_instruction::Request},
    },
};

/// How long an instruction may take. A processor first finishes the events that it is handling.
const RESULT_WAIT: Duration = Duration::from_secs(60);

type Outbound = mpsc::Sender<Result<PlatformOutboundInstruction, Status>>;

/// See the [module](self).
pub(crate) struct Instance {
    /// The id of the stream. During a reconnect, two streams have the same client id.
    pub(super) id: Uuid,
    pub(super) context: String,
    pub(super) client: ClientIdentification,
    /// Weak, so that a pending instruction does not keep the call open.
    outbound: mpsc::WeakSender<Result<PlatformOutboundInstruction, Status>>,
    pending: Mutex<HashMap<String, oneshot::Sender<InstructionResult>>>,
}

impl Instance {
    pub(crate) fn new(context: &str, client: ClientIdentification, outbound: &Outbound) -> Self {
        let (client_id, component_name) = (shortened(&client.client_id), shortened(&client.component_name));
        let client = ClientIdentification { client_id, component_name, ..ClientIdentification::default() };
        let (id, outbound) = (Uuid::new_v4(), outbound.downgrade());
        Self { id, context: context.into(), client, outbound, pending: Mutex::default() }
    }

    /// Sends an instruction, and waits for its result.
    pub(super) async fn instruct(&self, request: Request) -> Result<(), String> {
        let (id, (sender, result), client) = (Uuid::new_v4().to_string(), oneshot::channel(), &self.client.client_id);
        self.pending.lock().insert(id.clone(), sender);
        let message = PlatformOutboundInstruction { request: Some(request), instruction_id: id.clone() };
        let asking = async {
            self.outbound.upgrade()?.send(Ok(message)).await.ok()?;
            result.await.ok()
        };
        let result = timeout(RESULT_WAIT, asking).await;
        self.pending.lock().remove(&id);
        match result {
            Ok(Some(result)) if result.success => Ok(()),
            // The cause may quote events, and everyone who observes the cluster sees operations.
            Ok(Some(InstructionResult { error, .. })) => {
                tracing::warn!(?client, cause = ?error.unwrap_or_default().message, "an instruction failed");
                Err(format!("instance {client} failed to carry out the instruction"))
            }
            Ok(None) | Err(_) => Err(format!("instance {client} did not answer; it may have made the change")),
        }
    }

    pub(crate) fn on_result(&self, result: InstructionResult) {
        if let Some(waiting) = self.pending.lock().remove(&result.instruction_id) {
            let _ = waiting.send(result);
        }
    }

    /// Fails the pending instructions.
    pub(super) fn close(&self) {
        self.pending.lock().clear();
    }
}
