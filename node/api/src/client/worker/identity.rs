//! What all connections of one worker share: its name, its declaration, and the sequences that it handles.

use std::{collections::BTreeSet, fs, sync::Arc, time::Duration};

use evener_core::processor::declaration::types_of;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use crate::{
    handler::SequenceLocks,
    model::{
        deadline,
        definition::Fields,
        emit_to,
        start::{CreateRequest, Start},
    },
    wire::protobuf::generated::evener::Accepted,
};

/// What all connections of one worker share.
pub struct Identity {
    pub(super) name: String,
    pub(super) instance: u32,
    /// The label of its release; empty if it has none.
    pub release: String,
    /// Shared with each connection that a node has accepted.
    connections: Arc<()>,
    /// The types that it handles; none if it handles all.
    pub(super) types: Vec<String>,
    pub(super) locks: SequenceLocks,
    /// Empty once a node has accepted it.
    declaration: Mutex<String>,
    logged: Mutex<BTreeSet<String>>,
}

impl Identity {
    /// Returns a new worker of this processor. The order of its events is not declared, since the caller compares it;
    /// nor are defaults, except for those of the failure policy.
    #[must_use]
    pub fn new(request: &CreateRequest, deadline: Option<Duration>, emit_to: Option<&str>) -> Self {
        let Fields { context, segments, start, stubs, promote, retry, on_error, .. } = Fields::from(request);
        let mut declaration: Map<String, Value> =
            deadline::field(deadline).into_iter().chain(emit_to::field(emit_to)).collect();
        declaration.extend([
            ("context".into(), json!(context)),
            ("segments".into(), json!(segments)),
            ("start".into(), json!(start.filter(|start| *start != Start::Beginning))),
            ("stubs".into(), json!(stubs.then_some(true))),
            ("criteria".into(), json!(request.definition.criteria)),
            ("promote".into(), json!(promote)),
            ("retry".into(), json!(retry)),
            ("on_error".into(), json!(on_error)),
        ]);
        let name = std::env::var("EVENER_WORKER").ok().filter(|name| !name.is_empty());
        Self {
            name: name.unwrap_or_else(|| format!("{}:{}", host(), std::process::id())),
            instance: rand::random_range(1..=u32::MAX),
            release: String::new(),
            connections: Arc::default(),
            types: types_of(&request.definition.criteria).into_iter().collect(),
            locks: SequenceLocks::default(),
            declaration: Mutex::new(Value::from(declaration).to_string()),
            logged: Mutex::default(),
        }
    }

    pub(super) fn declaration(&self) -> String {
        self.declaration.lock().clone()
    }

    /// Returns whether a node has accepted the worker, and is still connected.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        Arc::strong_count(&self.connections) > 1
    }

    /// Logs what a node says about the declaration, each note once. The connection counts until the result is dropped.
    pub(super) fn accepted(&self, processor: &str, accepted: Accepted) -> Arc<()> {
        self.declaration.lock().clear();
        for note in accepted.notes.into_iter().filter(|note| self.logged.lock().insert(note.clone())) {
            if tracing::dispatcher::has_been_set() {
                tracing::warn!(processor, "{note}");
            } else {
                eprintln!("{note}");
            }
        }
        self.connections.clone()
    }
}

fn host() -> String {
    let variable = || ["HOSTNAME", "COMPUTERNAME"].into_iter().find_map(|name| std::env::var(name).ok());
    let host = fs::read_to_string("/proc/sys/kernel/hostname").ok().or_else(variable);
    host.map_or_else(|| "localhost".to_owned(), |host| host.trim().to_owned())
}
