//! The runners of processors: functions of this program, programs that it starts, workers, or webhooks.

use std::{collections::BTreeMap, sync::Arc};

use evener_core::{
    common::ProcessorId,
    processor::{Definition, Handler},
};

use super::{NodeServices, Settings};
use crate::{
    handler::Runner,
    runners::{
        exec::{self, ExecRunner},
        webhook::{ReadOriginal, WebhookRunner},
    },
};

/// Makes the runners of this node.
pub(crate) struct Runners {
    /// The functions of this program, by the name of their processor.
    pub embedded: BTreeMap<String, Arc<dyn Runner>>,
    /// The configuration of the others.
    pub settings: Settings,
}

impl Runners {
    /// Returns whether this node has the handler of a processor.
    pub(crate) fn has(&self, definition: &Definition) -> bool {
        match definition.handler {
            Handler::Exec(_) | Handler::Webhook(_) | Handler::WebhookBatch(..) | Handler::Remote => true,
            Handler::Embedded => self.embedded.contains_key(&definition.name),
        }
    }

    /// Returns the runner of a processor's handler; none if this node does not have the handler.
    pub(crate) fn runner(
        &self,
        services: &Arc<NodeServices>,
        id: ProcessorId,
        definition: &Definition,
    ) -> Option<Arc<dyn Runner>> {
        let name = definition.name.as_str();
        Some(match &definition.handler {
            Handler::Embedded => self.embedded.get(name)?.clone(),
            Handler::Exec(command) => {
                let concurrency = definition.concurrency as usize;
                let settings = exec::Settings { concurrency, ..self.settings.programs };
                Arc::new(ExecRunner::new(name, command.as_str(), services.name(), settings))
            }
            Handler::Webhook(_) | Handler::WebhookBatch(..) => {
                let cluster = services.look(|state, _| state.cluster);
                let target = definition.handler.webhook()?;
                let (concurrency, settings) = (definition.concurrency, self.settings.webhooks.clone());
                let (services, context) = (services.clone(), definition.context);
                let original: ReadOriginal = Box::new(move |position| {
                    let services = services.clone();
                    Box::pin(async move { services.event(context, position).await })
                });
                Arc::new(WebhookRunner::new((cluster, id), target, concurrency, settings, original))
            }
            Handler::Remote => {
                let Settings { remote, programs, .. } = &self.settings;
                let node = services.clone();
                let needed = move |kind: &str| node.look(|state, _| state.type_named_by(id, kind));
                Arc::new(remote.runner(name, services.name(), programs.answer_wait, Box::new(needed)))
            }
        })
    }
}
